package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

const (
	orderedArgs = "x-group-by=routing-key"
	fairArgs    = "x-group-by=routing-key,x-group-mode=fair"
	limitArgs   = "x-delivery-rate=1000000000,x-max-in-flight=1000000"
)

// workRows measure the work queue features, relative to a plain queue with the same messages.
func workRows() (all []row) {
	keyed := []string{"--persistent", "--confirm", "1000", "--qos", "1000", "--exchange", "work", "--type", "fanout",
		"--routing-keys", "10000"}
	for _, c := range [][3]string{
		{"schedule", "schedule header, nothing waits", "x-schedule-header=eta"},
		{"limits", "rate and concurrency limits", limitArgs},
		{"ordered", "10,000 ordered groups", orderedArgs},
		{"fair", "10,000 fair groups", fairArgs},
		{"ids", "message IDs", "x-id-by=routing-key"},
		{"history", "history stream", "x-history-stream=" + historyStream},
		{"tasks", "history stream with message IDs", "x-id-by=routing-key,x-history-stream=" + historyStream},
	} {
		all = append(all, row{key: "work-" + c[0], title: c[1] + ", relative to a plain queue", fresh: true,
			leveretOnly: true, measure: withHistoryStream(overhead(keyed, "--queue-args", c[2])),
			limits: []limit{{times, 2, itself}}})
	}
	plain := map[*product]*backlogResult{}
	for _, c := range []workBacklog{
		{key: "limits", title: "with limits", args: limitArgs, groups: 10_000},
		{key: "ids", title: "with IDs", args: "x-id-by=routing-key", groups: 10_000_000},
		{key: "countdown", title: "due in the order of publication", args: "x-schedule-header=eta", groups: 10_000, inRuns: true},
		{key: "scheduled", title: "with random due times", args: "x-schedule-header=eta", groups: 10_000},
		{key: "ordered", title: "in 10,000 ordered groups, interleaved", args: orderedArgs, groups: 10_000},
		{key: "ordered-runs", title: "in 10,000 ordered groups, group by group", args: orderedArgs, groups: 10_000, inRuns: true},
		{key: "fair", title: "in 10,000 fair groups, interleaved", args: fairArgs, groups: 10_000},
		{key: "fair-runs", title: "in 10,000 fair groups, group by group", args: fairArgs, groups: 10_000, inRuns: true},
		{key: "100k", title: "in 100,000 ordered groups", args: orderedArgs, groups: 100_000},
		{key: "single", title: "in 10 M ordered groups", args: orderedArgs, groups: 10_000_000},
	} {
		all = append(all, row{key: "work-backlog-" + c.key, title: "backlog of 10 M " + c.title, fresh: true, once: true,
			leveretOnly: true, measure: c.measure(plain),
			limits: []limit{{"drain " + times, 3, itself}, {"read " + times, 3, itself}}})
	}
	return append(all, row{key: "work-blocked", title: "a message behind 10 M of a blocked group", fresh: true,
		once: true, leveretOnly: true, measure: blockedGroup})
}

const historyStream = "history"

func withHistoryStream(measure measureFunc) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		c, ch, err := b.channel()
		if err != nil {
			return nil, err
		}
		_, err = ch.QueueDeclare(historyStream, true, false, false, false, amqp.Table{"x-queue-type": "stream"})
		if err = errors.Join(err, c.Close()); err != nil {
			return nil, err
		}
		return measure(ctx, r, b)
	}
}

// workBacklog describes a backlog of ten million persistent messages of 128 bytes.
type workBacklog struct {
	key, title, args string
	groups           int       // number of routing keys
	inRuns           bool      // publish all messages of one key before those of the next, and with ascending due times
	due              time.Time // if set, the messages are due during the dueSpan after this time
}

type backlogResult struct {
	rss, cpu, read float64
	fill, restart  time.Duration
}

// measure compares the backlog with that of a plain queue, which is measured once per product.
func (w workBacklog) measure(plain map[*product]*backlogResult) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) (_ []metric, err error) {
		if plain[b.product] == nil {
			if plain[b.product], err = (workBacklog{groups: 10_000}).run(ctx, r, b); err != nil {
				return nil, err
			}
			if _, err := coldStart(ctx, r, b); err != nil {
				return nil, err
			}
		}
		base := plain[b.product]
		if strings.Contains(w.args, "schedule") {
			w.due = time.Now().Add(3*(base.fill+base.restart) + 10*time.Second)
		}
		got, err := w.run(ctx, r, b)
		if err != nil {
			return nil, err
		}
		return []metric{{"RSS", megabytes, got.rss}, {"plain", megabytes, base.rss},
			{"restart", seconds, got.restart.Seconds()}, {"drain", micros, got.cpu},
			{"drain", times, got.cpu / base.cpu}, {"read", times, got.read / base.read}}, nil
	}
}

// run fills the queue, restarts the broker with kill -9, and drains the queue.
func (w workBacklog) run(ctx context.Context, r *runner, b *broker) (*backlogResult, error) {
	res, start, n := new(backlogResult), time.Now(), r.scaled(10_000_000)
	err := w.fill(b, n)
	if res.fill = time.Since(start); err != nil {
		return nil, err
	}
	if res.rss, err = b.rss(ctx, r); err != nil {
		return nil, err
	}
	if res.restart, err = b.restart(ctx, false); err != nil {
		return nil, err
	}
	before, err := b.procValue("io", "rchar:")
	if err != nil {
		return nil, err
	}
	until := []string{"--drain", "--grace", "60s"}
	if !w.due.IsZero() { // --drain would find the queue empty
		until = []string{"--producers", "0", "--time", time.Until(w.due.Add(dueSpan + time.Duration(n)*10*time.Microsecond)).String()}
	}
	drained, err := r.generate(ctx, b, append(until, "--passive", "--qos", "2000")...)
	if err != nil {
		return nil, err
	}
	if got := drained.Phases[0].Messages; got != uint64(n) {
		return nil, fmt.Errorf("%d of %d messages were delivered", got, n)
	}
	after, err := b.procValue("io", "rchar:")
	res.cpu, res.read = drained.Phases[0].Broker.Micros, after-before
	return res, err
}

// benchQueue is the queue that the load generator uses by default.
const benchQueue = "bench-0"

// fill declares the queue and publishes n messages. The load generator repeats a short sequence of
// messages, and amqp091-go makes a system call for each, so fill writes the frames itself.
// Like the row "backlog", it keeps at most 1,000 messages unconfirmed.
func (w workBacklog) fill(b *broker, n int) error {
	var socket net.Conn
	dial := func(network, addr string) (_ net.Conn, err error) {
		socket, err = net.Dial(network, addr)
		return socket, err
	}
	c, err := amqp.DialConfig(b.uri(), amqp.Config{Dial: dial})
	if err != nil {
		return err
	}
	defer c.Close()
	ch, err := c.Channel() // channel 1
	if err != nil {
		return err
	}
	if _, err := ch.QueueDeclare(benchQueue, true, false, false, false, parseQueueArgs(w.args)); err != nil {
		return err
	}
	if err := ch.QueueBind(benchQueue, "", "amq.fanout", false, nil); err != nil {
		return err
	}
	const window = 1000
	confirms, confirmed := ch.NotifyPublish(make(chan amqp.Confirmation, window)), 0
	if err := ch.Confirm(false); err != nil {
		return err
	}
	body, groups := bytes.Repeat([]byte{'x'}, 128), min(w.groups, n)
	var frames, props []byte
	for i := range n {
		key := i % groups
		if w.inRuns {
			key = i / (n / groups)
		}
		p := message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 2}
		if !w.due.IsZero() {
			at := w.due.UnixMilli() + int64(uint64(i)*0x9e3779b97f4a7c15>>32)%dueSpan.Milliseconds()
			if w.inRuns {
				at = w.due.UnixMilli() + int64(i)*dueSpan.Milliseconds()/int64(n)
			}
			p.Flags, p.Headers = p.Flags|message.FlagHeaders, message.Table{{Name: "eta", Value: at}}
		}
		props = p.Append(props[:0])
		frames = wire.AppendMethod(frames, 1, &wire.BasicPublish{Exchange: "amq.fanout", RoutingKey: strconv.Itoa(key)})
		frames = wire.AppendBody(wire.AppendHeader(frames, 1, uint64(len(body)), props), 1, body, 128<<10)
		if (i+1)%(window/2) != 0 && i < n-1 {
			continue
		}
		// Each write holds whole frames, because amqp091-go writes heartbeats to the same socket.
		if _, err := socket.Write(frames); err != nil {
			return err
		}
		for frames = frames[:0]; confirmed <= i-window/2 || i == n-1 && confirmed < n; confirmed++ {
			if c := <-confirms; !c.Ack {
				return fmt.Errorf("message %d was not confirmed", confirmed+1)
			}
		}
	}
	return nil
}

// parseQueueArgs parses the syntax of the load generator's --queue-args.
func parseQueueArgs(list string) amqp.Table {
	t := amqp.Table{}
	for arg := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		key, value, _ := strings.Cut(arg, "=")
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			t[key] = n
		} else {
			t[key] = value
		}
	}
	return t
}

// blockedGroup measures how long a message takes to overtake ten million messages of a group whose
// first message is not acknowledged.
func blockedGroup(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	if err := (workBacklog{args: orderedArgs, groups: 1}).fill(b, r.scaled(10_000_000)); err != nil {
		return nil, err
	}
	c, ch, err := b.channel()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	deliveries, err := ch.Consume(benchQueue, "", false, false, false, false, nil)
	if err != nil {
		return nil, err
	}
	<-deliveries
	start := time.Now()
	if err := ch.PublishWithContext(ctx, "amq.fanout", "other", false, false, amqp.Publishing{}); err != nil {
		return nil, err
	}
	if d := <-deliveries; d.RoutingKey != "other" {
		return nil, fmt.Errorf("the next delivery has the routing key %q", d.RoutingKey)
	}
	return []metric{{"", millis, float64(time.Since(start).Microseconds()) / 1e3}}, nil
}
