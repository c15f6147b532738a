package streamproto_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

type noEvents struct{}

func (noEvents) SetActive(uint64, bool) {}
func (noEvents) Ended(error)            {}

// produce stores a Kafka batch in the stream "s", and returns its messages as a consumer gets them.
// The value "k=v" has the key k, which the result omits.
func (n *node) produce(values ...string) (encoded []string) {
	n.t.Helper()
	var w records.Builder
	var data []byte
	for _, value := range values {
		r := records.Record{Timestamp: records.NoTimestamp, Value: []byte(value)}
		if key, _, hasKey := strings.Cut(value, "="); hasKey {
			r.Key = []byte(key)
		}
		data = w.Append(data, 0, &r)
		encoded = append(encoded, string(amqp10.AppendBinary(amqp10.AppendDescriptor(nil, amqp10.SectionData), value)))
	}
	w.Finish(data)
	session, err := n.broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/"})
	testkit.Check(n.t, err)
	defer session.Close()
	st, err := session.Stream("s", broker.Write)
	testkit.Check(n.t, err)
	leader, err := st.ConnectLocal(n.t.Context(), noEvents{})
	testkit.Check(n.t, err)
	defer leader.Close()
	done := make(chan error, 1)
	leader.Produce(&stream.Produce{Data: data, Count: uint32(len(values)), ProducerID: -1},
		func(_ stream.Produced, err error) { done <- err })
	testkit.Check(n.t, <-done)
	return encoded
}

func TestKafkaRecordsFromAnyOffset(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, n *node, publisher *client) {
		want := slices.Concat(n.produce("a", "b", "c"), n.produce("d"), []string{"e"})
		publisher.publish(0, 0, "e")
		want = append(want, n.produce("f", "g")...)
		for offset := range want {
			c := n.connectWithFrameMax(0)
			c.subscribe(0, "s", at(uint64(offset)), 10).is(wire.OK)
			c.expectMessages(uint64(offset), want[offset:]...)
			testkit.Check(t, c.nc.Close())
		}
	})
}

// TestLargeKafkaBatch reads a batch that has more records than a chunk can have entries, and that is
// converted in several parts.
func TestLargeKafkaBatch(t *testing.T) {
	n := startNode(t)
	values := make([]string, 70_000)
	for i := range values {
		values[i] = fmt.Sprintf("%128d", i)
	}
	want := n.produce(values...)
	c := n.connect()
	c.subscribe(0, "s", at(1), 1000).is(wire.OK)
	c.expectMessages(1, want[1:]...)
}

// TestIdleDeliveryResumesInKafkaBatch also checks that the chunks fit in the consumer's frames.
func TestIdleDeliveryResumesInKafkaBatch(t *testing.T) {
	const frameMax = 8 << 10
	withVirtualTime(t, func(t *testing.T, n *node, _ *client) {
		var values []string
		for i := range 30 {
			values = append(values, fmt.Sprint(i, strings.Repeat("x", 1000)))
		}
		want := slices.Concat(n.produce(values[:10]...), n.produce(values[10:]...))
		c := n.connectWithFrameMax(frameMax)
		defer c.nc.Close()
		c.subscribe(0, "s", first, 1).is(wire.OK)
		for offset := 0; offset < len(want); c.send(credit(0, 1)) {
			chunk, bodies := c.chunk()
			testkit.Equal(t, "offset", chunk.Offset, uint64(offset))
			testkit.Equal(t, "the chunk fits", len(chunk.Data[0])+wire.DeliverOverhead <= frameMax, true)
			testkit.Equal(t, "the bodies match", slices.Equal(bodies, want[offset:][:len(bodies)]), true)
			offset += len(bodies)
			time.Sleep(time.Minute)
			synctest.Wait()
		}
	})
}

func TestKafkaRecordsHaveNoFilterValue(t *testing.T) {
	n := startNode(t)
	want := n.produce("a", "b")
	c := n.connect()
	c.subscribe(0, "s", first, 10, "filter.0", "red", "match-unfiltered", "true").is(wire.OK)
	c.expectMessages(0, want...)

	publisher := n.connect()
	publisher.declare(0, "", "s").is(wire.OK)
	publisher.send(wire.Begin(nil, wire.Publish, 2).Uint8(0).Count(1).Uint64(0).Text("red").Raw(simpleEntry("red")))
	publisher.expectConfirms(0, 0)
	c = n.connect()
	c.subscribe(0, "s", first, 10, "filter.0", "red").is(wire.OK)
	c.expectMessages(2, "red")
}

// TestCompactedStreamFromAnyOffset has gaps within a batch, at both of its ends, and in place of a batch.
func TestCompactedStreamFromAnyOffset(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, n *node, _ *client) {
		admin := n.connectWithFrameMax(0)
		defer admin.nc.Close()
		admin.call(admin.request(wire.Delete).Text("s")).is(wire.OK)
		admin.create("s", "stream-compaction", "true", "stream-compaction-max-lag", "1000").is(wire.OK)
		all := slices.Concat(n.produce("k=0", "1", "2", "k=3", "4", "k=5"), n.produce("k=6"), n.produce("k=7", "8"))
		time.Sleep(time.Minute)
		n.produce("k=9")
		time.Sleep(time.Minute)
		for offset := range all {
			c := n.connectWithFrameMax(0)
			c.subscribe(0, "s", at(uint64(offset)), 10).is(wire.OK)
			for _, run := range [][2]int{{1, 3}, {4, 5}, {8, 9}} {
				if from := max(run[0], offset); from < run[1] {
					c.expectMessages(uint64(from), all[from:run[1]]...)
				}
			}
			testkit.Check(t, c.nc.Close())
		}
	})
}
