package streamproto_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

func TestPublishers(t *testing.T) {
	n := startNode(t)
	c := n.connect()
	c.declare(1, "", "missing").is(wire.StreamDoesNotExist)
	c.declare(1, strings.Repeat("r", 256), "s").is(wire.PreconditionFailed)
	c.declare(1, "app", "s").is(wire.OK)
	c.declare(1, "", "s").is(wire.PreconditionFailed)
	c.declare(2, "app", "s").is(wire.PreconditionFailed)
	c.publish(1, 1, "a", "", "c")
	testkit.Equal(t, "view", n.view(c).Stream.Publishers[0],
		frontend.StreamPublisherView{ID: 1, Stream: "s", Reference: "app", Published: 3, Confirmed: 3})

	c.call(c.request(wire.DeletePublisher).Uint8(1)).is(wire.OK)
	c.call(c.request(wire.DeletePublisher).Uint8(1)).is(wire.PublisherDoesNotExist)
	c.send(publishFrame(1, 4, "d", "e"))
	c.expectPublishError(wire.PublisherDoesNotExist, 4, 5)
	c.subscribe(0, "s", first, 10).is(wire.OK)
	c.expectMessages(0, "a", "", "c")
	testkit.Equal(t, "last offset", c.stats("s")["committed_offset"], 2)
}

func TestPublishersOfOneConnectionKeepTheirOrder(t *testing.T) {
	n := startNode(t)
	c, reader := n.connect(), n.connect()
	c.declare(0, "", "s").is(wire.OK)
	c.declare(1, "", "s").is(wire.OK)
	c.send(publishFrame(0, 1, "a"), publishFrame(1, 1, "b"), publishFrame(0, 2, "c"), publishFrame(1, 2, "d"))
	reader.subscribe(0, "s", first, 10).is(wire.OK)
	reader.expectMessages(0, "a", "b", "c", "d")
}

func TestOnlyLargeFramesEarnAStoredCRC(t *testing.T) {
	for everyTenth, want := range map[int]bool{500: false, 1024: true} {
		synctest.Test(t, func(t *testing.T) {
			n := startVirtualNode(t, broker.Options{}, streamproto.Options{})
			c := n.connect()
			c.declare(0, "", "s").is(wire.OK)
			var frames []wire.Frame
			var ids []uint64
			for id := range uint64(200) {
				size := 500
				if id%10 == 5 {
					size = everyTenth
				}
				frames, ids = append(frames, publishFrame(0, id, strings.Repeat("x", size))), append(ids, id)
			}
			c.send(frames...)
			c.expectConfirms(0, ids...)

			session, err := n.broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/"})
			testkit.Check(t, err)
			defer session.Close()
			st, err := session.Stream("s", broker.Read)
			testkit.Check(t, err)
			page, err := st.LocalStore().Read(100, new([]byte))
			testkit.Check(t, err)
			for b := range page.Batches() {
				if _, stored := b.CRC(); len(b.Data) >= 8<<10 {
					testkit.Equal(t, "the merged batch has a CRC", stored, want)
					return
				}
			}
			t.Error("the frames were not merged")
		})
	}
}

func TestDeduplication(t *testing.T) {
	c := startNode(t).connect()
	c.declare(0, "app", "s").is(wire.OK)
	testkit.Equal(t, "sequence", c.query(wire.QueryPublisherSequence, "app", "s").is(wire.OK).Uint64(), 0)
	c.send(publishFrame(0, 0, "0", "1"), publishFrame(0, 1, "again", "2"), publishFrame(0, 9, "9"), publishFrame(0, 5, "late"))
	c.expectConfirms(0, 0, 1, 1, 2, 9, 5)
	testkit.Equal(t, "sequence", c.query(wire.QueryPublisherSequence, "app", "s").is(wire.OK).Uint64(), 9)
	c.query(wire.QueryPublisherSequence, "app", "missing").is(wire.StreamDoesNotExist)

	c.declare(1, "", "s").is(wire.OK) // a publisher without a reference is not deduplicated
	c.send(publishFrame(1, 1, "x"), publishFrame(1, 1, "y"))
	c.expectConfirms(1, 1, 1)
	c.subscribe(0, "s", first, 10).is(wire.OK)
	c.expectMessages(0, "0", "1", "2", "9", "x", "y")
}

// TestFramesOfEverySize sends frames around the sizes of the read buffers and the limits of a batch.
func TestFramesOfEverySize(t *testing.T) {
	n := startNode(t)
	n.broker.Budgets.SetBufferLimits(8) // exhausted by any counted buffer
	c := n.connect()
	c.declare(0, "app", "s").is(wire.OK)
	var all []string
	for round := range 2 {
		for _, shape := range [][2]int{{1, 8 << 10}, {2000, 10}, {9, 40 << 10}, {1, 256 << 10}, {1, 5 << 20}, {3, 1}} {
			var bodies []string
			for i := range shape[0] {
				bodies = append(bodies, fmt.Sprint(round, i)+strings.Repeat("x", shape[1]))
			}
			c.publish(0, uint64(len(all)), bodies...)
			all = append(all, bodies...)
		}
		testkit.Eventually(t, "the buffers are released", func() bool { return !n.broker.Budgets.PartialBodies.Exhausted() })
		n.broker.Budgets.SetBufferLimits(0)
	}
	c.subscribe(0, "s", first, 1000).is(wire.OK)
	c.expectMessages(0, all...)
}

func TestPartialFrameCountsInBudget(t *testing.T) {
	n := startNode(t)
	n.broker.Budgets.SetWatermark(8 * 300 << 10)
	budget := &n.broker.Budgets.PartialBodies
	c := n.connect()
	c.write(publishFrame(0, 1, strings.Repeat("x", 900<<10)).End()[:500<<10])
	testkit.Eventually(t, "the frame is counted", budget.Exhausted)
	c.nc.Close()
	testkit.Eventually(t, "the frame is released", func() bool { return !budget.Exhausted() })
}

// Without heartbeats and after few reads, nothing else wakes the reader.
func TestSilentClientReleasesExhaustedBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startVirtualNode(t, broker.Options{}, streamproto.Options{})
		c := n.connectWithFrameMax(1 << 20)
		defer c.nc.Close()
		time.Sleep(time.Minute) // the socket is cold, and the handshake's timer has passed
		c.write(publishFrame(0, 1, strings.Repeat("x", 900<<10)).End()[:100<<10])
		time.Sleep(time.Second)
		n.broker.Budgets.SetWatermark(8 << 10)
		testkit.Equal(t, "exhausted at first", n.broker.Budgets.PartialBodies.Exhausted(), true)
		time.Sleep(2 * time.Minute)
		testkit.Equal(t, "exhausted after two intervals", n.broker.Budgets.PartialBodies.Exhausted(), false)
	})
}

// subBatch encodes a sub-batch entry that declares count messages.
func subBatch(t testing.TB, codec entries.Codec, count uint16, bodies ...string) []byte {
	var data []byte
	for _, body := range bodies {
		data = append(data, simpleEntry(body)...)
	}
	size := len(data)
	if codec == entries.Gzip {
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		_, err := w.Write(data)
		testkit.Check(t, err)
		testkit.Check(t, w.Close())
		data = compressed.Bytes()
	}
	header := command(0).Uint8(0x80 | uint8(codec)<<4).Uint16(count).Count(size).Count(len(data))
	return header.Raw(data).End()[wire.HeaderSize:]
}

func TestSubBatchesAndRefusedEntries(t *testing.T) {
	n := startNode(t)
	n.broker.SetMaxMessageSize(100)
	c := n.connect()
	c.declare(0, "app", "s").is(wire.OK)
	large, corrupt := strings.Repeat("x", 101), subBatch(t, entries.Gzip, 1, "lost")
	corrupt[len(corrupt)-5]++ // the CRC
	all := [][]byte{
		subBatch(t, entries.None, 2, "a", "b"),
		subBatch(t, entries.None, 3, "too", "few"),
		subBatch(t, entries.Gzip, 1, "too", "many"),
		subBatch(t, 7, 1, "unknown codec"),
		subBatch(t, entries.None, 0),
		subBatch(t, entries.Gzip, 1, large),
		simpleEntry(large),
		corrupt,
		subBatch(t, entries.Gzip, 2, "c", large[1:]),
	}
	f := command(wire.Publish).Uint8(0).Count(len(all))
	for id, entry := range all {
		f = f.Uint64(uint64(id)).Raw(entry)
	}
	c.send(f)
	for id := range uint64(7) {
		c.expectPublishError(wire.PreconditionFailed, id+1)
	}
	c.expectConfirms(0, 0, 8)
	testkit.Equal(t, "errored", n.view(c).Stream.Publishers[0].Errored, 7)
	c.subscribe(0, "s", first, 10).is(wire.OK)
	c.expectMessages(0, "a", "b", "c", large[1:])
}

// RabbitMQ accepts both frames, and the tests of its .NET client send them.
func TestFramesOfDotNetClient(t *testing.T) {
	c := startNode(t).connect()
	c.create("large", "max-length-bytes", "18446744073709551615").is(wire.OK)
	c.create("larger", "max-length-bytes", "18446744073709551616").is(wire.PreconditionFailed)
	c.declare(0, "", "large").is(wire.OK)
	c.send(publishFrame(0, 1, "counted").Uint64(2).Raw(simpleEntry("not counted")))
	c.expectConfirms(0, 1, 2)
	c.subscribe(0, "large", first, 10).is(wire.OK)
	c.expectMessages(0, "counted", "not counted")
}

// TestMalformedFrames checks that a bad frame closes only its own connection, and stores nothing.
func TestMalformedFrames(t *testing.T) {
	n := startNode(t)
	bystander := n.connect()
	valid := func(count int) wire.Frame {
		return command(wire.Publish).Uint8(0).Count(count).Uint64(1).Raw(simpleEntry("m"))
	}
	for name, frame := range map[string][]byte{
		"count too high":     valid(2).End(),
		"partial entry":      valid(1).Uint64(2).End(),
		"huge count":         valid(-1).End(),
		"message too long":   valid(2).Uint64(2).Count(1 << 30).End(),
		"filter too long":    wire.Begin(nil, wire.Publish, 2).Uint8(0).Count(1).Uint64(1).Uint16(999).End(),
		"unknown version":    wire.Begin(nil, wire.Publish, 3).Uint8(0).Count(0).End(),
		"unknown command":    command(0x99).Uint32(1).End(),
		"server's command":   command(wire.Deliver).Uint32(1).End(),
		"repeated handshake": command(wire.Open).Uint32(1).Text("/").End(),
		"huge array":         command(wire.Metadata).Uint32(1).Count(1 << 30).End(),
		"negative length":    command(wire.Delete).Uint32(1).Uint16(0x8000).End(),
		"trailing bytes":     command(wire.Delete).Uint32(1).Text("s").Uint8(0).End(),
		"no command":         {0, 0, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, n.addr).login("guest")
			c.declare(0, "", "s").is(wire.OK)
			c.write(frame)
			c.expectClose(wire.UnknownFrame)
		})
	}
	c := n.connect()
	c.write([]byte{0xff, 0xff, 0xff, 0xff})
	c.expectClose(wire.FrameTooLarge)
	testkit.Equal(t, "last offset", bystander.stats("s")["committed_offset"], -1)
}

func TestAlarmBlocksOnlyPublishers(t *testing.T) {
	n := startNode(t)
	publisher, consumer := n.connect(), n.connect()
	publisher.declare(0, "", "s").is(wire.OK)
	publisher.publish(0, 1, "before")
	n.broker.Alarms.Set(broker.MemoryAlarm, true)
	publisher.send(publishFrame(0, 2, "during"))
	testkit.Eventually(t, "the publisher is blocked", func() bool { return n.view(publisher).State == "blocked" })
	consumer.subscribe(0, "s", first, 10).is(wire.OK)
	consumer.expectMessages(0, "before")
	testkit.Equal(t, "last offset", consumer.stats("s")["committed_offset"], 0)

	n.broker.Alarms.Set(broker.MemoryAlarm, false)
	publisher.expectConfirms(0, 2)
	consumer.expectMessages(1, "during")
	testkit.Equal(t, "state", n.view(publisher).State, "running")
}

func TestPermissions(t *testing.T) {
	n := startNode(t)
	n.setUser("app", "", "", "")
	c := dial(t, n.addr).login("app")
	c.create("new").is(wire.AccessRefused)
	c.call(c.request(wire.Delete).Text("s")).is(wire.AccessRefused)
	names := []string{"x-0"}
	c.call(c.request(wire.CreateSuperStream).Text("x").Texts(names).Texts(names).Count(0)).is(wire.AccessRefused)
	c.call(c.request(wire.DeleteSuperStream).Text("x")).is(wire.AccessRefused)
	c.declare(0, "", "s").is(wire.AccessRefused)
	testkit.Equal(t, "Metadata", c.metadata("s")["s"].code, wire.OK)

	n.setUser("app", "", "^s$", "")
	c.declare(0, "", "s").is(wire.OK)
	c.publish(0, 1, "m")
	c.subscribe(0, "s", first, 1).is(wire.AccessRefused)
	c.query(wire.QueryOffset, "app", "s").is(wire.AccessRefused)
	c.query(wire.QueryPublisherSequence, "app", "s").is(wire.AccessRefused)
	c.call(c.request(wire.StreamStats).Text("s")).is(wire.AccessRefused)
	c.call(c.request(wire.ResolveOffsetSpec).Text("s").OffsetSpec(first)).is(wire.AccessRefused)
	c.send(storeOffset("app", "s", 1))
	c.expectNothing()
	n.connect().query(wire.QueryOffset, "app", "s").is(wire.NoOffset)
}

func TestRevokedPermissions(t *testing.T) {
	n := startNode(t)
	n.setUser("app", "", ".*", ".*")
	publisher, consumer, admin := dial(t, n.addr).login("app"), dial(t, n.addr).login("app"), n.connect()
	publisher.declare(0, "app", "s").is(wire.OK)
	consumer.subscribe(0, "s", first, 10).is(wire.OK)
	publisher.publish(0, 1, "allowed")
	consumer.expectMessages(0, "allowed")

	n.setUser("app", "", "", "")
	publisher.send(publishFrame(0, 2, "refused"))
	publisher.expectPublishError(wire.AccessRefused, 2)
	publisher.expectMetadataUpdate("s")
	admin.declare(0, "", "s").is(wire.OK)
	admin.publish(0, 1, "secret")
	consumer.expectMetadataUpdate("s")
	consumer.expectNothing()
	testkit.Equal(t, "last offset", admin.stats("s")["committed_offset"], 1)
}
