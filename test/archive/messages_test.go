package archive

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/streams"
)

// The stream of most tests. The message at each offset is bodyAt(offset).
const (
	events    = "events"
	bodyBytes = 1000
	perMB     = 1_000_000 / bodyBytes // messages
)

// bodyAt returns the offset in 12 digits, followed by text that depends on it.
func bodyAt(offset int) []byte {
	var seed [32]byte
	var random [(bodyBytes - 12) / 2]byte
	body := fmt.Appendf(make([]byte, 0, bodyBytes), "%012d", offset)
	copy(seed[:], body)
	_, _ = rand.NewChaCha8(seed).Read(random[:]) // never fails
	return hex.AppendEncode(body, random[:])
}

// write appends messages over the stream protocol until the stream has end messages. A named publisher
// stores each message once, also if it has to reconnect. Unless it is nil, interrupt is called once, while
// messages are unconfirmed.
func write(t *testing.T, nodes []*node, from, end int, interrupt func()) {
	t.Helper()
	const frame, window = 100, 2000
	attempt := 0
	eventually(t, "all messages are confirmed", func() error {
		attempt++
		c, err := streams.Dial(t.Context(), nodes[attempt%len(nodes)].stream)
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.DeclarePublisher(events, "writer"); err != nil {
			return err
		}
		for sent := from; from < end; {
			c.SetTimeout(patience / 4)
			if sent < end && sent-from < window {
				var bodies [][]byte
				for ; len(bodies) < frame && sent < end; sent++ {
					bodies = append(bodies, bodyAt(sent))
				}
				err = c.Publish(uint64(sent-len(bodies)+1), bodies...)
			} else if _, err = c.Confirm(); err == nil {
				from++
			}
			if interrupt != nil && sent == end {
				interrupt()
				interrupt = nil
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (n *node) writeAMQP(from, end int) {
	c := client.Open(n.t, n.URL())
	defer c.Close()
	var bodies []string
	for offset := from; offset < end; offset++ {
		bodies = append(bodies, string(bodyAt(offset)))
	}
	c.Publish(events, amqp.Persistent, bodies...)
}

func (n *node) kafkaClient(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(n.kafka), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.SASL(plain.Auth{User: "guest", Pass: "guest"}.AsMechanism()))...)
}

func (n *node) writeKafka(from, end int) {
	c, err := n.kafkaClient(kgo.DefaultProduceTopic(events), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	testkit.Check(n.t, err)
	defer c.Close()
	var records []*kgo.Record
	for offset := from; offset < end; offset++ {
		records = append(records, &kgo.Record{Key: fmt.Append(nil, offset), Value: bodyAt(offset)})
	}
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	testkit.Check(n.t, c.ProduceSync(ctx, records...).FirstErr())
}

// reader checks that one client receives every offset below end, in order.
type reader struct {
	next, end int // numbers, which are offsets until an attachment or a restore makes the stream jump
	numbering client.Numbering
	wrong     error // set if a message is skipped, repeated or changed
	progress  *time.Timer
}

func (r *reader) offset() int64 { return r.numbering.Offset(int64(r.next)) }

// receive checks a message, and reports whether the reader needs more.
func (r *reader) receive(offset int64, body []byte) bool {
	if r.numbering.Learn(int64(r.next), offset); offset != r.offset() || !bytes.Equal(body, bodyAt(r.next)) {
		r.wrong = fmt.Errorf("got offset %d with the body %.12s, want offset %d", offset, body, r.next)
		return false
	}
	if r.next++; r.next%perMB == 0 {
		r.progress.Reset(patience)
	}
	return r.next < r.end
}

// startReaders reads the offsets below end with each protocol, and reconnects after errors. The result
// waits until the readers have finished.
func startReaders(t *testing.T, nodes []*node, end int) (wait func()) {
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for i, p := range []struct {
		name string
		read func(*node, context.Context, *reader) error
	}{{"AMQP", (*node).readAMQP}, {"stream protocol", (*node).readStream}, {"Kafka", (*node).readKafka}} {
		all.Go(func() {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			r := &reader{end: end, progress: time.AfterFunc(patience, cancel)}
			defer r.progress.Stop()
			for {
				err := p.read(nodes[i%len(nodes)], ctx, r)
				if r.next == end {
					return
				}
				if r.wrong != nil || ctx.Err() != nil {
					t.Errorf("the %s reader stopped at offset %d of %d: %v", p.name, r.next, end, errors.Join(r.wrong, err))
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	return func() {
		if all.Wait(); t.Failed() {
			t.FailNow()
		}
	}
}

func (n *node) readAMQP(ctx context.Context, r *reader) error {
	conn, err := amqp.Dial(n.URL())
	if err != nil {
		return err
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err == nil {
		err = ch.Qos(1000, 0, false)
	}
	if err != nil {
		return err
	}
	deliveries, err := ch.ConsumeWithContext(ctx, events, "", false, false, false, false, amqp.Table{"x-stream-offset": r.offset()})
	if err != nil {
		return err
	}
	for d := range deliveries {
		if offset, _ := d.Headers["x-stream-offset"].(int64); !r.receive(offset, d.Body) {
			return nil
		}
		if d.DeliveryTag%250 == 0 {
			if err := d.Ack(true); err != nil {
				return err
			}
		}
	}
	return errors.New("the consumer has ended")
}

func (n *node) readStream(ctx context.Context, r *reader) error {
	c, err := streams.Dial(ctx, n.stream)
	if err != nil {
		return err
	}
	defer c.Close()
	from := r.offset()
	if err := c.Subscribe(0, events, uint64(from)); err != nil {
		return err
	}
	for {
		c.SetTimeout(patience)
		chunk, err := c.Next()
		if err != nil {
			return err
		}
		for i, body := range chunk.Bodies { // the first chunk can start before the requested offset
			if offset := int64(chunk.Offset) + int64(i); offset >= from && !r.receive(offset, body) {
				return nil
			}
		}
	}
}

func (n *node) readKafka(ctx context.Context, r *reader) error {
	// After OFFSET_OUT_OF_RANGE the client continues at the start that the broker reports, so a broker that
	// denied having the archived offsets would make it skip.
	start := map[string]map[int32]kgo.Offset{events: {0: kgo.NewOffset().At(r.offset())}}
	c, err := n.kafkaClient(kgo.ConsumePartitions(start),
		kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }))
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		fetches := c.PollFetches(ctx)
		for record := range fetches.RecordsAll() {
			if !r.receive(record.Offset, record.Value) {
				return nil
			}
		}
		if err := fetches.Err(); err != nil {
			return err
		}
	}
}
