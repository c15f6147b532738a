package streamproto_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// withVirtualTime runs test with a client that has a publisher on the stream "s".
func withVirtualTime(t *testing.T, test func(*testing.T, *node, *client)) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, broker.Options{}, streamproto.Options{})
		ours, theirs := net.Pipe()
		n.server.ServeConn(theirs)
		defer func() { testkit.Check(t, n.server.Shutdown(context.Background())) }()
		defer ours.Close()
		c := (&client{t: t, nc: ours}).login("guest")
		c.create("s").is(wire.OK)
		c.declare(0, "", "s").is(wire.OK)
		test(t, n, c)
	})
}

// TestIdleSubscriptionContinues lets a subscription release its page, first for lack of credit and
// then for lack of messages.
func TestIdleSubscriptionContinues(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, _ *node, c *client) {
		for id, body := range []string{"0", "1", "2"} {
			c.publish(0, uint64(id), body)
			time.Sleep(time.Second) // so that each message gets a chunk with its own timestamp
		}
		c.subscribe(0, "s", first, 1).is(wire.OK)
		c.expectMessages(0, "0")
		time.Sleep(time.Minute)
		c.expectNothing()
		c.send(credit(0, 10))
		c.expectMessages(1, "1", "2")
		time.Sleep(time.Minute)
		c.publish(0, 3, "3")
		c.expectMessages(3, "3")
	})
}

func TestIdleHandleIsReopened(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, _ *node, c *client) {
		c.call(c.request(wire.DeletePublisher).Uint8(0)).is(wire.OK)
		c.send(storeOffset("app", "s", 7))
		time.Sleep(time.Minute)
		testkit.Equal(t, "offset", c.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), 7)
		c.expectNothing()
	})
}

func TestStalledFrameIsDroppedOnlyIfMemoryIsLow(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, n *node, c *client) {
		c.write(publishFrame(0, 1, strings.Repeat("x", 900<<10)).End()[:500<<10])
		time.Sleep(10 * time.Minute)
		testkit.Equal(t, "connections", len(n.registry.Connections()), 1)
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		time.Sleep(2 * time.Minute)
		testkit.Equal(t, "connections", len(n.registry.Connections()), 0)
	})
}
