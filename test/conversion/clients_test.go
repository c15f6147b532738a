package conversion_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
)

// Each consumer has its own connection, and is ready for the message when its function returns.

func (r *run) dial(address string) net.Conn {
	c, err := net.Dial("tcp", address)
	r.must(err)
	r.t.Cleanup(func() { _ = c.Close() })
	r.must(c.SetDeadline(time.Now().Add(timeout())))
	return c
}

func isStream(queue string) bool { return strings.HasSuffix(queue, ".stream") }

func publishAMQP091(m amqp.Publishing) func(*run) {
	return func(r *run) { r.ch.Send("amq.topic", r.key, m) }
}

func (r *run) consumeAMQP091(queue string) receiver {
	ch := client.Open(r.t, "amqp://guest:guest@"+r.amqp)
	ch.Prefetch(1)
	arguments := amqp.Table{}
	if isStream(queue) {
		arguments["x-stream-offset"] = "first"
	}
	deliveries := ch.Subscribe(queue, "", false, arguments)
	return func() (string, error) {
		select {
		case d, ok := <-deliveries:
			if ok {
				return describeAMQP091(d), nil
			}
		case <-time.After(timeout()):
		}
		return "", errors.New("no delivery")
	}
}

func (r *run) beginAMQP10() *amqp10test.Session {
	c, err := amqp10test.Dial(r.amqp, amqp10test.Options{User: "guest", Password: "guest", Timeout: timeout()})
	r.must(err)
	r.t.Cleanup(c.Close)
	return c.Begin()
}

func publishAMQP10(encoded []byte) func(*run) {
	return func(r *run) {
		l, err := r.beginAMQP10().Sender("/exchanges/amq.topic/" + r.key)
		r.must(err)
		id, err := l.Send(encoded)
		r.must(err)
		r.must(l.Outcome(id))
	}
}

func (r *run) consumeAMQP10(queue string) receiver {
	l, err := r.beginAMQP10().Receiver("/queues/" + queue)
	r.must(err)
	l.Grant(1)
	return func() (string, error) {
		d, err := l.Receive()
		if err != nil {
			return "", err
		}
		return describeAMQP10(d.Encoded())
	}
}

func (r *run) openStream() *streamtest.Client {
	c := &streamtest.Client{Conn: r.dial(r.stream)}
	r.must(c.Open("guest", "guest", "/"))
	return c
}

func publishStream(encoded []byte) func(*run) {
	return func(r *run) {
		c := r.openStream()
		r.must(c.Call(streamtest.DeclarePublisher, uint8(0), "", r.name+".stream"))
		r.must(c.Publish(string(encoded)))
	}
}

func (r *run) consumeStream(stream string) receiver {
	c := r.openStream()
	r.must(c.Subscribe(stream))
	return func() (string, error) {
		entry, err := c.Chunk()
		if err != nil {
			return "", err
		}
		return describeAMQP10([]byte(entry[4:])) // after its size
	}
}

func (r *run) dialKafka(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(r.kafka))...)
	r.must(err)
	r.t.Cleanup(c.Close)
	return c
}

func publishKafka(record kgo.Record) func(*run) {
	return func(r *run) {
		record.Topic = r.name + ".stream"
		r.must(r.dialKafka(kgo.ProducerLinger(0)).ProduceSync(r.t.Context(), &record).FirstErr())
	}
}

func (r *run) consumeKafka(stream string) receiver {
	c := r.dialKafka(kgo.ConsumeTopics(stream))
	return func() (string, error) {
		ctx, cancel := context.WithTimeout(r.t.Context(), timeout())
		defer cancel()
		fetches := c.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		record := fetches.Records()[0]
		text := fmt.Sprintf("time=%d key=%s", record.Timestamp.UnixMilli(), quote(record.Key))
		slices.SortStableFunc(record.Headers, func(a, b kgo.RecordHeader) int { return strings.Compare(a.Key, b.Key) })
		for _, h := range record.Headers {
			text += " " + quote(h.Key) + "=" + quote(h.Value)
		}
		return text + " value=" + quote(record.Value), nil
	}
}
