package streamproto_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

func TestRefusedSubscriptions(t *testing.T) {
	limits := broker.NodeLimits{ConsumersPerChannel: 2}
	c := startNodeWith(t, broker.Options{Limits: limits}, streamproto.Options{}).connect()
	long := strings.Repeat("x", 30_000)
	c.subscribe(0, "missing", first, 1).is(wire.StreamDoesNotExist)
	c.subscribe(0, "s", wire.OffsetSpec{Type: 6}, 1).is(wire.PreconditionFailed)
	c.subscribe(0, "s", first, 1, "single-active-consumer", "true").is(wire.PreconditionFailed)
	c.subscribe(0, "s", first, 1, "name", long[:256]).is(wire.PreconditionFailed)
	c.subscribe(0, "s", first, 1, "filter.0", long, "filter.1", long, "filter.2", long).is(wire.PreconditionFailed)
	c.subscribe(0, "s", first, 1).is(wire.OK)
	c.subscribe(0, "s", first, 1).is(wire.SubscriptionIDAlreadyExists)
	c.subscribe(1, "s", first, 1).is(wire.OK)
	c.subscribe(2, "s", first, 1).is(wire.PreconditionFailed)
	c.call(c.request(wire.Unsubscribe).Uint8(0)).is(wire.OK)
	c.call(c.request(wire.Unsubscribe).Uint8(0)).is(wire.SubscriptionIDDoesNotExist)
	c.send(credit(0, 1))
	testkit.Equal(t, "code", c.next(wire.Credit|wire.Response).Code(), wire.SubscriptionIDDoesNotExist)
}

func TestOffsetSpecifications(t *testing.T) {
	n := startNode(t)
	publisher := n.connect()
	testkit.Equal(t, "first offset of an empty stream", publisher.stats("s")["first_chunk_id"], -1)
	publisher.declare(0, "", "s").is(wire.OK)
	publisher.publish(0, 0, "0", "1")
	between := time.Now().UnixMilli() + 1
	testkit.Eventually(t, "the clock has advanced", func() bool { return time.Now().UnixMilli() >= between })
	publisher.publish(0, 2, "2", "3")
	testkit.Equal(t, "stats", fmt.Sprint(publisher.stats("s")),
		"map[committed_chunk_id:3 committed_offset:3 first_chunk_id:0 last_chunk_id:3]")

	since := func(ms int64) wire.OffsetSpec { return wire.OffsetSpec{Type: wire.OffsetTimestamp, Value: uint64(ms)} }
	starts := map[*client]uint64{}
	for spec, want := range map[wire.OffsetSpec]uint64{
		first: 0, last: 2, next: 4, at(1): 0, at(3): 2, at(4): 4, at(1 << 63): 4,
		since(-1): 0, since(between): 2, since(between + 3_600_000): 4,
	} {
		c := n.connect()
		resolved := c.call(c.request(wire.ResolveOffsetSpec).Text("s").OffsetSpec(spec).Count(0)).is(wire.OK)
		testkit.Equal(t, fmt.Sprint("resolved ", spec), resolved.OffsetSpec(), at(want))
		c.subscribe(0, "s", spec, 10).is(wire.OK)
		starts[c] = want
	}
	publisher.publish(0, 4, "4")
	for c, start := range starts {
		c.expectMessages(start, []string{"0", "1", "2", "3", "4"}[start:]...)
	}
}

func TestCreditAndLag(t *testing.T) {
	n := startNode(t)
	c := n.connect()
	c.declare(0, "", "s").is(wire.OK)
	large := strings.Repeat("x", 40<<10) // two of them do not fit in a chunk
	for id := range uint64(4) {
		c.publish(0, id, large)
	}
	versions := c.request(wire.ExchangeCommandVersions).Count(1).Uint16(uint16(wire.Deliver)).Uint16(1).Uint16(2)
	c.call(versions).is(wire.OK)
	c.subscribe(7, "s", first, 1, "name", "app").is(wire.OK)
	f := c.next(wire.Deliver)
	if f.version != 2 || f.Uint8() != 7 || f.Uint64() != 3 || f.Chunk().Records != 1 {
		t.Errorf("the frame is not version 2 of Deliver with one message, for subscription 7 of a stream that ends at 3")
	}
	c.send(credit(7, 1))
	c.expectMessages(1, large)
	c.expectNothing()
	v := n.view(c).Stream.Consumers[0]
	if v.ID != 7 || v.Credits != 0 || v.Consumed != 2 || v.Offset != 1 || v.Lag != 2 || v.ActivityStatus != "up" {
		t.Errorf("the consumer is listed as %+v", v)
	}
	c.send(credit(7, 5))
	c.expectMessages(2, large, large)
}

func TestSmallBatchesAreMerged(t *testing.T) {
	c := startNode(t).connect()
	c.declare(0, "app", "s").is(wire.OK)
	c.declare(1, "other", "s").is(wire.OK)
	for attempt := uint64(0); ; attempt++ { // batches are not merged if a second lies between them
		c.send(publishFrame(0, attempt, "a"), publishFrame(1, attempt, "b"))
		c.expectConfirms(0, attempt)
		c.expectConfirms(1, attempt)
		c.subscribe(uint8(attempt), "s", at(2*attempt), 1).is(wire.OK)
		if _, bodies := c.chunk(); len(bodies) == 2 {
			return
		} else if attempt == 10 {
			t.Fatalf("the chunk holds %q", bodies)
		}
	}
}

// TestSlowConsumer checks that unread deliveries take a bounded amount of memory, whatever the credit.
func TestSlowConsumer(t *testing.T) {
	n := startNode(t)
	publisher, consumer := n.connect(), n.connect()
	publisher.declare(0, "", "s").is(wire.OK)
	consumer.subscribe(0, "s", first, 60_000).is(wire.OK)
	var all []string
	for id := range uint64(200) {
		all = append(all, fmt.Sprint(id, strings.Repeat("x", 200<<10)))
		publisher.publish(0, id, all[id])
		if pending := n.view(consumer).Wire.Pending; pending > 1<<20 {
			t.Fatalf("%d bytes are buffered", pending)
		}
	}
	consumer.expectMessages(0, all...)
}

func TestStoredOffsets(t *testing.T) {
	n := startNode(t)
	c := n.connect()
	c.query(wire.QueryOffset, "app", "s").is(wire.NoOffset)
	c.query(wire.QueryOffset, "app", "missing").is(wire.StreamDoesNotExist)
	c.query(wire.QueryOffset, strings.Repeat("x", 256), "s").is(wire.PreconditionFailed)
	c.send(storeOffset("app", "missing", 1), storeOffset(strings.Repeat("x", 256), "s", 1))
	for _, offset := range []uint64{10, 0, 3} {
		c.send(storeOffset("app", "s", offset))
		testkit.Equal(t, "offset", c.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), offset)
	}
	var burst []wire.Frame
	for i := range uint64(10_000) {
		burst = append(burst, storeOffset(fmt.Sprint("app", i), "s", i))
	}
	c.send(burst...)
	testkit.Equal(t, "offset", c.query(wire.QueryOffset, "app9999", "s").is(wire.OK).Uint64(), 9999)

	leaving := n.connect()
	leaving.send(storeOffset("app", "s", 42))
	leaving.close()
	testkit.Equal(t, "offset stored just before Close", c.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), 42)
	testkit.Equal(t, "last offset", c.stats("s")["committed_offset"], -1) // a stored offset is no message
}

func TestFilters(t *testing.T) {
	n := startNode(t)
	publisher := n.connect()
	publisher.declare(0, "", "s").is(wire.OK)
	for _, values := range [][]string{{"red"}, {"blue"}, {""}, {"", "green", ""}, {"blue"}, {"red"}} {
		f, ids := wire.Begin(nil, wire.Publish, 2).Uint8(0).Count(len(values)), make([]uint64, len(values))
		for _, value := range values {
			if f = f.Uint64(0); value == "" {
				f = f.Uint16(0xffff) // null
			} else {
				f = f.Text(value)
			}
			f = f.Raw(simpleEntry(value))
		}
		publisher.send(f)
		publisher.expectConfirms(0, ids...)
	}
	c := n.connect()
	c.subscribe(0, "s", first, 3, "filter.0", "red", "filter.1", "green").is(wire.OK)
	c.expectMessages(0, "red")
	c.expectMessages(3, "", "green", "")
	c.expectMessages(7, "red")

	c = n.connect()
	c.subscribe(0, "s", first, 10, "filter.0", "red", "match-unfiltered", "true").is(wire.OK)
	c.expectMessages(0, "red")
	c.expectMessages(2, "", "", "green", "")
	c.expectMessages(7, "red")
}

func TestMessagesFromAMQP(t *testing.T) {
	n := startNode(t)
	conn, err := amqp091.Dial("amqp://guest:guest@" +
		n.serve(amqp.New(amqp.Options{Broker: n.broker, Logger: quiet}).Acceptor, listen(t)))
	testkit.Check(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	testkit.Check(t, err)
	testkit.Check(t, ch.Confirm(false))
	c := n.connect()
	c.declare(0, "", "s").is(wire.OK)
	want := []string{"red 0", "blue 1", "native 2", "red 3", "red 4"}
	for _, body := range want {
		value, _, _ := strings.Cut(body, " ")
		if value == "native" {
			c.publish(0, 1, body)
			continue
		}
		sent, err := ch.PublishWithDeferredConfirm("", "s", false, false,
			amqp091.Publishing{Body: []byte(body), Headers: amqp091.Table{"x-stream-filter-value": value}})
		testkit.Check(t, err)
		testkit.Equal(t, "confirmed", sent.Wait(), true)
	}
	for filter, offsets := range map[string]string{"ignored": "01234", "filter.0": "034"} {
		c, got := n.connect(), ""
		c.subscribe(0, "s", first, 10, filter, "red").is(wire.OK)
		for len(got) < len(offsets) {
			chunk, bodies := c.chunk()
			for i, body := range bodies {
				offset := chunk.Offset + uint64(i)
				testkit.Equal(t, "the message ends with its body", strings.HasSuffix(body, want[offset]), true)
				got += fmt.Sprint(offset)
			}
		}
		testkit.Equal(t, "offsets", got, offsets)
	}
	_, err = ch.QueueDeclare("classic", true, false, false, false, nil)
	testkit.Check(t, err)
	c.declare(1, "", "classic").is(wire.StreamDoesNotExist)
	c.call(c.request(wire.Delete).Text("classic")).is(wire.StreamDoesNotExist)
	c.create("classic").is(wire.PreconditionFailed)
	testkit.Equal(t, "Metadata", c.metadata("classic")["classic"].code, wire.StreamDoesNotExist)
}

func TestSingleActiveConsumer(t *testing.T) {
	n := startNode(t)
	a, b, c := n.connect(), n.connect(), n.connect()
	a.declare(0, "", "s").is(wire.OK)
	a.publish(0, 0, "0")
	a.subscribe(1, "s", first, 10, inGroup...).is(wire.OK)
	update := a.expectUpdate(1, true) // the response to Subscribe can precede the join
	b.subscribe(2, "s", first, 10, inGroup...).is(wire.OK)
	b.expectNothing()
	c.subscribe(3, "s", next, 10, inGroup...).is(wire.OK)
	a.expectNothing() // no delivery precedes the response
	a.send(updated(update, wire.OffsetSpec{}))
	a.expectMessages(0, "0")
	b.expectNothing()
	testkit.Equal(t, "status", n.view(a).Stream.Consumers[0].ActivityStatus, "single_active")
	testkit.Equal(t, "status", n.view(b).Stream.Consumers[0].ActivityStatus, "waiting")

	a.send(storeOffset("group", "s", 0))
	a.call(a.request(wire.Unsubscribe).Uint8(1)).is(wire.OK)
	a.publish(0, 1, "1")
	update = b.expectUpdate(2, true)
	b.send(updated(update, at(b.query(wire.QueryOffset, "group", "s").is(wire.OK).Uint64()+1)))
	b.expectMessages(1, "1")
	b.nc.Close()
	c.send(updated(c.expectUpdate(3, true), last))
	c.expectMessages(1, "1")
	a.expectNothing()
}

// joinPartition creates a super stream and subscribes to its second partition.
func (c *client) joinPartition() {
	c.t.Helper()
	c.call(c.request(wire.CreateSuperStream).Text("x").Texts([]string{"x-0", "x-1"}).Texts([]string{"0", "1"}).Count(0))
	c.subscribe(0, "x-1", first, 10, append([]string{"super-stream", "x"}, inGroup...)...).is(wire.OK)
}

func TestPartitionMovesAfterResponse(t *testing.T) {
	n := startNode(t)
	a, b := n.connect(), n.connect()
	a.joinPartition()
	a.send(updated(a.expectUpdate(0, true), first))
	b.joinPartition()
	update := a.expectUpdate(0, false)
	a.declare(0, "", "x-1").is(wire.OK)
	a.publish(0, 0, "m")
	a.expectNothing()
	b.expectNothing()
	a.send(updated(update, wire.OffsetSpec{}))
	b.send(updated(b.expectUpdate(0, true), first))
	b.expectMessages(0, "m")
}

func TestUnresponsiveConsumerIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startVirtualNode(t, broker.Options{}, streamproto.Options{RequestTimeout: 50 * time.Millisecond})
		a, b := n.connect(), n.connect()
		a.subscribe(0, "s", first, 10, inGroup...).is(wire.OK)
		b.subscribe(0, "s", first, 10, inGroup...).is(wire.OK)
		a.expectDisconnect()
		b.expectUpdate(0, true)
	})
}
