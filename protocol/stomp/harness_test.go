package stomp

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// The errors and conversions are compared with RabbitMQ's in test/stomp. The tests here need a fake clock, alarms or
// settings.

// node is a STOMP server with an in-memory broker.
type node struct {
	*Server
	t        testing.TB
	broker   *broker.Broker
	registry frontend.Registry
}

// startNode starts a node. When the test ends, it checks that the connections have returned their memory budgets.
func startNode(t testing.TB, settings Settings) *node {
	b := brokertest.Open(t, broker.Options{NodeName: "n"})
	opt := Options{Settings: settings, Broker: b, Logger: slog.New(slog.DiscardHandler)}
	n := &node{Server: New(opt), t: t, broker: b}
	n.registry.Add(n.Acceptor)
	t.Cleanup(func() {
		defer b.Close()
		_, _ = n.Acceptor.Shutdown(context.Background()), n.WebAcceptor.Shutdown(context.Background())
		b.Budgets.SetWatermark(1) // every limit is then 1 byte
		all := b.Budgets
		budgets := []*broker.Budget{&all.PartialBodies, &all.BlockedPublishes, &all.Output, &all.Transactions}
		for i, budget := range budgets {
			positive := budget.Exhausted()
			if budget.Add(1); positive || !budget.Exhausted() {
				t.Errorf("budget %d is not zero; positive: %t", i, positive)
			}
		}
	})
	return n
}

// withNode runs test in a synctest bubble, which fails if a goroutine remains.
func withNode(t *testing.T, opt Settings, test func(t *testing.T, n *node)) {
	synctest.Test(t, func(t *testing.T) { test(t, startNode(t, opt)) })
}

// dial returns a client that has not logged in. Its connection has no buffers.
func (n *node) dial() *stomptest.Client {
	client, server := net.Pipe()
	n.Acceptor.ServeConn(server)
	c := stomptest.New(n.t, client)
	c.Timeout = time.Hour
	return c
}

// ready returns the number of ready messages in a queue once everything has settled, or -1 if there is no such queue.
func (n *node) ready(name string) int {
	synctest.Wait()
	for _, q := range n.broker.Views.QueueRefs(func(string) bool { return true }) {
		if q.Name() == name {
			ready, _, _ := q.Counts()
			return ready
		}
	}
	return -1
}

func (n *node) expectReady(name string, want int) {
	n.t.Helper()
	if got := n.ready(name); got != want {
		n.t.Fatalf("queue %s has %d ready messages, want %d", name, got, want)
	}
}

// pass lets the bubble's time pass.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// expectClosedAfter checks when the server closes a connection.
func expectClosedAfter(t *testing.T, c *stomptest.Client, least, most time.Duration) {
	t.Helper()
	start := time.Now()
	c.ExpectClosed()
	if d := time.Since(start); d < least || d > most {
		t.Errorf("closed after %v, want %v to %v", d, least, most)
	}
}
