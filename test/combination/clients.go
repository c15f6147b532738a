package combination

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
)

// Publishers and consumers use one connection at a time, which the end of the context drops. A consumer returns nil
// only if it has seen and settled every message that the broker has sent to it.
type (
	publisher func(context.Context, *burst, *node) error
	consumer  func(context.Context, *worker, *node) error
)

var (
	errDisconnect = errors.New("the worker disconnects, as planned")
	errClosed     = errors.New("the broker has ended the channel or the subscription")
)

// burst is the state of the publisher of one round.
type burst struct {
	*run
	unsent     []*message
	gap, began time.Duration
	connected  func()
}

// send paces and records up to limit messages. It stops at the first error, which also fails the caller's wait
// for the answers.
func (b *burst) send(limit int, write func(m *message, headers object) error) (sent []*message) {
	for b.connected(); len(b.unsent) > 0 && len(sent) < limit; time.Sleep(b.gap) {
		m, due := b.unsent[0], time.Duration(0)
		b.unsent, sent = b.unsent[1:], append(sent, m)
		headers := object{idHeader: fmt.Sprint(m.id)}
		if m.group != "" {
			headers[groupHeader] = m.group
		}
		if m.key != "" {
			headers[dedupHeader] = m.key
		}
		if b.has("compaction") {
			headers["x-kafka-key"] = m.compactionKey()
		}
		if b.has("task-events") {
			headers["task"] = "shop.charge"
		}
		if m.delay > 0 {
			headers["x-delay"] = int(m.delay.Milliseconds())
		}
		if m.schedule > 0 {
			due, headers[dueHeader] = b.dueTime(b.began + m.schedule)
		}
		if m.invalidDue != "" {
			due, headers[dueHeader] = 0, m.invalidDue
		}
		if b.recordSend(m, due); write(m, headers) != nil {
			break
		}
	}
	return sent
}

// worker is the state of one consumer's connection.
type worker struct {
	*run
	quit        <-chan struct{} // asks for an orderly end
	unsubscribe func()
	copyName    string // of the current delivery; see taskRun
}

func (w *worker) work(ctx context.Context, consume consumer, n *node) {
	ctx, drop := context.WithCancel(ctx)
	defer drop()
	err := consume(ctx, w, n)
	w.note("the worker on %s ends: %v", n.name, err)
	if w.unsubscribe != nil {
		if w.unsubscribe(); err != nil {
			defer w.begin(workerLost)()
			drop()
			time.Sleep(slack) // the broker delivers until it notices
		}
	}
}

// subscribing precedes the request for messages from the work queue.
func (w *worker) subscribing() { w.unsubscribe = w.begin(subscribed) }

// wait returns false as soon as the worker must quit.
func (w *worker) wait(d time.Duration) bool {
	select {
	case <-w.quit:
		return false
	case <-time.After(d):
		return true
	}
}

// handle records a delivery, and calls settle if the reaction is ack, requeue or reject.
func (w *worker) handle(body string, settle func(reaction) error) error {
	how := w.recordDelivery(body)
	if w.has("recover") {
		w.recordRun(w.identify(body, w.bodySize), w.copyName, how)
	}
	switch how {
	case ignore:
		return nil
	case disconnect:
		return errDisconnect
	default:
		return settle(how)
	}
}

func dial(ctx context.Context, n *node, port string) (net.Conn, error) {
	nc, err := testkit.DialContext(ctx, "tcp", n.ClientIP()+":"+port)
	if err == nil {
		context.AfterFunc(ctx, func() { nc.Close() })
	}
	return nc, err
}

// AMQP 0-9-1

func openChannel(ctx context.Context, n *node) (*amqp.Channel, error) {
	c, err := client.DialUntil(ctx, strings.Replace(n.URL(), "guest:guest", n.user+":"+n.user, 1), client.Timeout)
	if err != nil {
		return nil, err
	}
	return c.Channel()
}

func (b *burst) sendAMQP(ch *amqp.Channel, limit int) []*message {
	return b.send(limit, func(m *message, headers object) error {
		p := amqp.Publishing{DeliveryMode: amqp.Persistent, Priority: uint8(m.priority), Headers: headers,
			Body: []byte(b.body(m.id))}
		if m.transient {
			p.DeliveryMode = amqp.Transient
		}
		if m.ttl > 0 {
			p.Expiration = fmt.Sprint(m.ttl.Milliseconds())
		}
		return ch.Publish(b.exchange, b.key, b.has("delete-if-empty"), false, p)
	})
}

func publishAMQP(ctx context.Context, b *burst, n *node) error {
	ch, err := openChannel(ctx, n)
	if err != nil {
		return err
	}
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, len(b.unsent)))
	returns, returned := ch.NotifyReturn(make(chan amqp.Return, len(b.unsent))), map[string]bool{}
	if err := ch.Confirm(false); err != nil {
		return err
	}
	for _, m := range b.sendAMQP(ch, len(b.unsent)) {
		c, open := <-confirms
		if !open {
			return errClosed
		}
		for len(returns) > 0 { // a return precedes its confirm
			returned[string((<-returns).Body)] = true
		}
		b.recordAnswer(m, c.Ack && !returned[b.body(m.id)])
	}
	return nil
}

func publishTransactions(ctx context.Context, b *burst, n *node) error {
	ch, err := openChannel(ctx, n)
	if err != nil {
		return err
	}
	for err = ch.Tx(); err == nil && len(b.unsent) > 0; {
		sent := b.sendAMQP(ch, 5)
		if err = ch.TxCommit(); err == nil {
			for _, m := range sent {
				b.recordAnswer(m, true)
			}
		}
	}
	return err
}

func (w *worker) handleAMQP(d *amqp.Delivery) error {
	w.copyName = nameOfCopy(d.Headers)
	return w.handle(string(d.Body), func(how reaction) error {
		switch {
		case w.has("consume-no-ack"):
			return nil
		case how == ack:
			return d.Ack(false)
		case d.DeliveryTag%2 == 0:
			return d.Nack(false, how == requeue)
		}
		return d.Reject(how == requeue)
	})
}

func consumeAMQP(ctx context.Context, w *worker, n *node) error {
	ch, err := openChannel(ctx, n)
	if err != nil {
		return err
	}
	if err := ch.Qos(w.prefetch, 0, false); err != nil {
		return err
	}
	arguments := amqp.Table{}
	if w.has("stream") {
		arguments["x-stream-offset"] = "first"
	}
	w.subscribing()
	deliveries, err := ch.Consume(w.queue, "worker", w.has("consume-no-ack"), false, false, false, arguments)
	for quit := w.quit; err == nil; {
		select {
		case <-quit:
			quit, err = nil, ch.Cancel("worker", false)
		case d, open := <-deliveries:
			switch {
			case open:
				err = w.handleAMQP(&d)
			case quit == nil && !ch.IsClosed():
				return ch.Close()
			default:
				return errClosed
			}
		}
	}
	return err
}

func consumeByGet(ctx context.Context, w *worker, n *node) error {
	ch, err := openChannel(ctx, n)
	if err != nil {
		return err
	}
	for w.subscribing(); ; {
		d, found, err := ch.Get(w.queue, false)
		if found {
			err = w.handleAMQP(&d)
		}
		if err != nil {
			return err
		}
		if !found && !w.wait(slack) {
			return ch.Close()
		}
	}
}

func consumeDeadLetters(ctx context.Context, w *worker, n *node) error {
	ch, err := openChannel(ctx, n)
	if err != nil {
		return err
	}
	deliveries, err := ch.Consume(deadQueue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for d := range deliveries {
		w.recordDeadLetter(string(d.Body), fmt.Sprint(d.Headers["x-first-death-reason"]))
		if err := d.Ack(false); err != nil {
			return err
		}
	}
	return errClosed
}

// relayInTransactions publishes each message of the source to the work queue, and acknowledges it in the same commit.
func relayInTransactions(ctx context.Context, w *worker, n *node) error {
	ch, err := openChannel(ctx, n)
	if err != nil {
		return err
	}
	if err := errors.Join(ch.Tx(), ch.Qos(5, 0, false)); err != nil {
		return err
	}
	deliveries, err := ch.Consume(sourceQueue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for d := range deliveries {
		p := amqp.Publishing{DeliveryMode: d.DeliveryMode, Priority: d.Priority, Expiration: d.Expiration,
			Headers: d.Headers, Body: d.Body}
		err := errors.Join(ch.Publish("", w.queue, false, false, p), d.Ack(false), ch.TxCommit())
		if w.note("#%d relayed: error %v", w.identify(string(d.Body), w.bodySize).id, err); err != nil {
			return err
		}
	}
	return errClosed
}

// AMQP 1.0

func openSession(ctx context.Context, n *node) (*amqp10test.Session, error) {
	nc, err := dial(ctx, n, "5672")
	if err != nil {
		return nil, err
	}
	c, err := amqp10test.Open(nc, amqp10test.Options{User: n.user, Password: n.user, Timeout: never})
	if err != nil {
		return nil, err
	}
	return c.Begin(), nil
}

func publishAMQP10(ctx context.Context, b *burst, n *node) error {
	s, err := openSession(ctx, n)
	if err != nil {
		return err
	}
	address := "/queues/" + b.key
	if b.exchange != "" {
		address = "/exchanges/" + b.exchange + "/" + b.key
	}
	link, err := s.Sender(address)
	if err != nil {
		return err
	}
	var ids []uint32
	sent := b.send(len(b.unsent), func(m *message, headers object) error {
		id, err := link.Send(amqp10test.Message{Annotations: headers, Body: b.body(m.id)}.Encode())
		if err == nil {
			ids = append(ids, id)
		}
		return err
	})
	for i, id := range ids {
		err := link.Outcome(id)
		if _, refused := errors.AsType[*amqp10test.NotAccepted](err); err != nil && !refused {
			return err
		}
		b.recordAnswer(sent[i], err == nil)
	}
	return nil
}

func consumeAMQP10(ctx context.Context, w *worker, n *node) error {
	s, err := openSession(ctx, n)
	if err != nil {
		return err
	}
	link, err := s.Receiver("/queues/" + w.queue)
	if err != nil {
		return err
	}
	outcomes := map[reaction]uint64{ack: wire.Accepted, requeue: wire.Released, reject: wire.Rejected}
	w.subscribing()
	for link.Grant(w.prefetch); err == nil; {
		var d amqp10test.Delivery
		if d, err = link.Receive(); err == nil {
			err = w.handle(d.Body, func(how reaction) error {
				link.Settle(d, outcomes[how])
				link.Grant(1)
				return nil
			})
		}
	}
	return err
}

// STOMP

func openSTOMP(ctx context.Context, n *node) (*stomptest.Conn, error) {
	nc, err := dial(ctx, n, "61613")
	if err != nil {
		return nil, err
	}
	c := stomptest.NewConn(nc)
	c.Timeout = never
	_, err = c.Login("login:"+n.user, "passcode:"+n.user)
	return c, err
}

func publishSTOMP(ctx context.Context, b *burst, n *node) error {
	c, err := openSTOMP(ctx, n)
	if err != nil {
		return err
	}
	destination := "destination:/amq/queue/" + b.key
	if b.exchange != "" {
		destination = "destination:/exchange/" + b.exchange + "/" + b.key
	}
	sent := b.send(len(b.unsent), func(m *message, headers object) error {
		headers["receipt"], headers["persistent"], headers["priority"] = m.id, !m.transient, m.priority
		if m.ttl > 0 {
			headers["expiration"] = m.ttl.Milliseconds()
		}
		lines := []string{destination}
		for name, value := range headers {
			lines = append(lines, fmt.Sprint(name, ":", value))
		}
		return c.WriteFrame("SEND", b.body(m.id), lines...)
	})
	for _, m := range sent {
		if f, err := c.ReadFrame(); err != nil || f.Command != "RECEIPT" || f.Get("receipt-id") != fmt.Sprint(m.id) {
			return fmt.Errorf("frame %v, error %v", f, err)
		}
		b.recordAnswer(m, true)
	}
	return nil
}

func consumeSTOMP(ctx context.Context, w *worker, n *node) error {
	c, err := openSTOMP(ctx, n)
	if err != nil {
		return err
	}
	headers := []string{"id:0", "destination:/amq/queue/" + w.queue, "ack:client-individual",
		fmt.Sprint("prefetch-count:", w.prefetch)}
	if w.has("stream") {
		headers = append(headers, "x-stream-offset:first")
	}
	w.subscribing()
	for err = c.WriteFrame("SUBSCRIBE", "", headers...); err == nil; {
		var f stomptest.Frame
		if f, err = c.ReadFrame(); err != nil || f.Command != "MESSAGE" {
			return fmt.Errorf("frame %v, error %v", f, err)
		}
		err = w.handle(f.Body, func(how reaction) error {
			if how == ack {
				return c.WriteFrame("ACK", "", "id:"+f.Get("ack"))
			}
			return c.WriteFrame("NACK", "", "id:"+f.Get("ack"), fmt.Sprint("requeue:", how == requeue))
		})
	}
	return err
}

// MQTT

const mqttExchange, mqttWorker = "amq.topic", "worker"

type mqttConn struct{ *mqtttest.Client }

func (c mqttConn) write(p mqtttest.Packet) error { return c.Write(p.Encode(c.Version)) }

func (c mqttConn) read(want mqtttest.Type) (mqtttest.Packet, error) {
	p, err := c.Read()
	if err == nil && (p.Type != want || want == mqtttest.Connack && p.Code != 0) {
		err = fmt.Errorf("got %v", p)
	}
	return p, err
}

// openMQTT resumes the session of a client ID. Without an ID, the session ends with the connection.
func openMQTT(ctx context.Context, r *run, n *node, id string) (mqttConn, error) {
	p := mqtttest.Packet{ClientID: id, CleanStart: id == ""}
	if id != "" {
		p.Properties = mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 86400),
			mqtttest.Int(mqtttest.ReceiveMaximum, uint32(r.prefetch))}
	}
	return connectMQTT(ctx, r, n, p)
}

func connectMQTT(ctx context.Context, r *run, n *node, p mqtttest.Packet) (c mqttConn, err error) {
	nc, err := dial(ctx, n, "1883")
	if err != nil {
		return c, err
	}
	c.Client = mqtttest.New(r.t, nc, mqtttest.V5)
	c.Timeout = never
	p.Type, p.UserName, p.Password = mqtttest.Connect, n.user, n.user
	if err = c.write(p); err == nil {
		_, err = c.read(mqtttest.Connack)
	}
	return c, err
}

func (b *burst) mqttPublish(m *message, headers object) mqtttest.Packet {
	p := mqtttest.Packet{Type: mqtttest.Publish, ID: uint16(m.id + 1), QoS: 1, Topic: b.key, Payload: b.body(m.id)}
	for name, value := range headers {
		p.Properties = append(p.Properties, mqtttest.User(name, fmt.Sprint(value)))
	}
	return p
}

func publishMQTT(ctx context.Context, b *burst, n *node) error {
	c, err := openMQTT(ctx, b.run, n, "")
	if err != nil {
		return err
	}
	sent := b.send(len(b.unsent), func(m *message, headers object) error { return c.write(b.mqttPublish(m, headers)) })
	for _, m := range sent {
		p, err := c.read(mqtttest.Puback)
		if err != nil || int(p.ID) != m.id+1 {
			return fmt.Errorf("packet %v, error %v", p, err)
		}
		b.recordAnswer(m, p.Code < 0x80)
	}
	return nil
}

func subscribeMQTT(ctx context.Context, r *run) error {
	c, err := openMQTT(ctx, r, r.forWorker(r.nodes[0]), mqttWorker)
	if err == nil {
		c.Subscribe(r.key, 1)
	}
	return err
}

func consumeMQTT(ctx context.Context, w *worker, n *node) error {
	w.subscribing()
	c, err := openMQTT(ctx, w.run, n, mqttWorker)
	for err == nil {
		var p mqtttest.Packet
		if p, err = c.read(mqtttest.Publish); err == nil {
			err = w.handle(p.Payload, func(reaction) error {
				if p.QoS == 0 { // a transient message
					return nil
				}
				return c.write(mqtttest.Packet{Type: mqtttest.Puback, ID: p.ID})
			})
		}
	}
	return err
}

// The stream protocol

func publishStream(ctx context.Context, b *burst, n *node) error {
	c, err := streamtest.Dial(ctx, n.ClientIP()+":5552")
	if err != nil {
		return err
	}
	if err := c.DeclarePublisher(b.queue, ""); err != nil {
		return err
	}
	sent := b.send(len(b.unsent), func(m *message, _ object) error {
		if b.has("compaction") {
			return c.PublishWithKey(uint64(m.id), m.compactionKey(), []byte(b.body(m.id)))
		}
		return c.Publish(uint64(m.id), []byte(b.body(m.id)))
	})
	for range sent {
		id, err := c.Confirm()
		if err != nil {
			return err
		}
		b.recordAnswer(sent[int(id)-sent[0].id], true)
	}
	return nil
}

func consumeStream(ctx context.Context, w *worker, n *node) error {
	c, err := streamtest.DialAs(ctx, n.ClientIP()+":5552", n.user, n.user)
	if err != nil {
		return err
	}
	for err = c.Subscribe(0, w.queue, 0); err == nil; {
		var chunk streamtest.Chunk
		chunk, err = c.Next()
		for _, body := range chunk.Bodies {
			w.recordDelivery(string(body))
		}
	}
	return err
}

// Kafka

func openKafka(ctx context.Context, n *node, more ...kgo.Opt) (*kgo.Client, error) {
	if n.user == workerUser {
		more = append(more, kgo.SASL(plain.Auth{User: n.user, Pass: n.user}.AsMechanism()))
	}
	return kgo.NewClient(append(more, kgo.SeedBrokers(n.ClientIP()+":9092"), kgo.Dialer(kafkaload.DialSlowly),
		kgo.WithContext(ctx), kgo.MetadataMinAge(time.Second), kgo.DisableClientMetrics())...)
}

func publishKafka(ctx context.Context, b *burst, n *node) error {
	c, err := openKafka(ctx, n, kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	var answers sync.WaitGroup
	defer answers.Wait()
	defer c.Close()
	b.send(len(b.unsent), func(m *message, _ object) error {
		answers.Add(1)
		c.Produce(ctx, b.kafkaRecord(m), func(_ *kgo.Record, err error) {
			if err == nil {
				b.recordAnswer(m, true)
			}
			answers.Done()
		})
		return nil
	})
	return c.Flush(ctx)
}

func consumeKafka(ctx context.Context, w *worker, n *node) error {
	c, err := openKafka(ctx, n, kgo.ConsumeTopics(w.queue), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer c.Close()
	for err == nil {
		fetches := c.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { w.recordDelivery(string(r.Value)) })
		err = fetches.Err()
	}
	return err
}
