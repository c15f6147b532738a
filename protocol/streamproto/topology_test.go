package streamproto_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

func TestCreate(t *testing.T) {
	n := startNode(t)
	c := n.connect()
	args := []string{"max-length-bytes", "1000000", "max-age", "7D", "stream-max-segment-size-bytes", "5000",
		"member-placement-tag", "az",
		"queue-leader-locator", "least-leaders", "initial-cluster-size", "1", "stream-filter-size-bytes", "32", "unknown", "x"}
	c.create("new\n", args...).is(wire.OK)
	q, _ := n.broker.Views.Queue("/", "new")
	size, _ := q.Arguments.Get("x-max-length-bytes")
	if !q.Durable || size != int64(1000000) || len(q.Arguments) != 8 {
		t.Errorf("the queue has the arguments %v", q.Arguments)
	}
	c.create("new", args...).is(wire.StreamAlreadyExists)
	c.create("new", "max-age", "1D").is(wire.PreconditionFailed)
	for _, name := range []string{"", "\n", "amq.stream", strings.Repeat("x", 256)} {
		c.create(name).is(wire.PreconditionFailed)
	}
	for key, value := range map[string]string{
		"max-length-bytes": "much", "max-age": "soon", "initial-cluster-size": "0", "queue-leader-locator": "here",
		"stream-filter-size-bytes": "15", "stream-max-segment-size-bytes": "4000000000",
	} {
		testkit.Equal(t, key, c.create("bad", key, value).code, wire.PreconditionFailed)
	}
	all := c.metadata("new", "bad")
	testkit.Equal(t, "leader", fmt.Sprintf("%s:%d", all["new"].leader.Host, all["new"].leader.Port), n.addr)
	testkit.Equal(t, "code", all["bad"].code, wire.StreamDoesNotExist)
}

// TestMetadataNamesEachStreamOnce repeats a name. The .NET client fails if the response does that too.
func TestMetadataNamesEachStreamOnce(t *testing.T) {
	c := startNode(t).connect()
	c.send(c.request(wire.Metadata).Texts([]string{"a", "b", "a"}))
	f := c.next(wire.Metadata | wire.Response)
	f.Uint32()
	testkit.Equal(t, "nodes", f.Count(8), 0)
	testkit.Equal(t, "streams", f.Count(10), 2)
	testkit.Equal(t, "first stream", f.Text(), "a")
}

func TestDeletionEndsPublishersAndConsumers(t *testing.T) {
	n := startNode(t)
	publisher, waiting, noCredit, member, idle := n.connect(), n.connect(), n.connect(), n.connect(), n.connect()
	publisher.declare(0, "", "s").is(wire.OK)
	publisher.subscribe(0, "s", first, 1).is(wire.OK)
	waiting.subscribe(0, "s", first, 1).is(wire.OK)
	noCredit.subscribe(0, "s", first, 0).is(wire.OK)
	member.subscribe(0, "s", first, 1, inGroup...).is(wire.OK)
	member.expectUpdate(0, true)
	idle.query(wire.QueryOffset, "app", "s").is(wire.NoOffset)

	publisher.call(publisher.request(wire.Delete).Text("s")).is(wire.OK)
	publisher.call(publisher.request(wire.Delete).Text("s")).is(wire.StreamDoesNotExist)
	publisher.create("s").is(wire.OK)
	for _, c := range []*client{publisher, waiting, noCredit, member} {
		c.expectMetadataUpdate("s")
		c.subscribe(0, "s", first, 0).is(wire.OK) // the ID is free again
		c.expectNothing()
	}
	publisher.send(publishFrame(0, 1, "m"))
	publisher.expectPublishError(wire.PublisherDoesNotExist, 1)
	idle.declare(0, "", "s").is(wire.OK)
	idle.publish(0, 1, "m")
	idle.expectNothing()
}

func TestSuperStreams(t *testing.T) {
	c := startNode(t).connect()
	create := func(name, partitions, keys string) response {
		return c.call(c.request(wire.CreateSuperStream).Text(name).Texts(strings.Fields(partitions)).
			Texts(strings.Fields(keys)).Properties(properties("max-age", "1D")))
	}
	list := func(f wire.Frame) string { return strings.Join(c.call(f).is(wire.OK).Texts(), " ") }
	create("x", "x-eu x-us", "eu").is(wire.PreconditionFailed)
	create("x", "x-eu amq.us", "eu us").is(wire.PreconditionFailed)
	create("x", "x-eu", strings.Repeat("k", 256)).is(wire.PreconditionFailed)
	create("x", "x-eu s", "eu us").is(wire.StreamAlreadyExists)
	create("x", "x-us x-eu", "us eu").is(wire.OK)
	create("x", "x-us x-eu", "us eu").is(wire.StreamAlreadyExists)
	testkit.Equal(t, "partitions", list(c.request(wire.Partitions).Text("x")), "x-us x-eu")
	testkit.Equal(t, "route", list(c.request(wire.Route).Text("eu").Text("x")), "x-eu")
	testkit.Equal(t, "route", list(c.request(wire.Route).Text("asia").Text("x")), "")

	c.declare(0, "", "x-eu").is(wire.OK)
	c.call(c.request(wire.DeleteSuperStream).Text("x")).is(wire.OK)
	c.expectMetadataUpdate("x-eu")
	c.call(c.request(wire.DeleteSuperStream).Text("x")).is(wire.StreamDoesNotExist)
	c.call(c.request(wire.Partitions).Text("x")).is(wire.StreamDoesNotExist)
	c.call(c.request(wire.Route).Text("eu").Text("x")).is(wire.StreamDoesNotExist)
}
