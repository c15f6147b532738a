package mqtt

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

// These tests cover timers and backpressure, on a simulated clock and with pipes, which buffer nothing. The protocol's
// rules are tested in test/mqtt.

const (
	v311 = mqtttest.Version(4)
	v5   = mqtttest.Version(5)
)

// testNode is an in-memory broker.
type testNode struct {
	t       *testing.T
	broker  *broker.Broker
	server  *Server
	session *broker.Session
	meta    nopMetaStore
	clients []net.Conn
}

// nopMetaStore stores nothing, and takes delay nanoseconds for that.
type nopMetaStore struct{ delay atomic.Int64 }

func (*nopMetaStore) Load(func(key, value []byte) error) error { return nil }

func (s *nopMetaStore) Commit([]meta.Change) error {
	if d := s.delay.Load(); d > 0 {
		<-time.After(time.Duration(d))
	}
	return nil
}

// withNode runs test in a synctest bubble, which fails if a goroutine remains. It also checks that the connections
// have returned their memory budgets.
func withNode(t *testing.T, opt Settings, test func(n *testNode)) {
	withAuthNode(t, opt, nil, test)
}

// withAuthNode is withNode with an authentication backend, which may be nil.
func withAuthNode(t *testing.T, settings Settings, auth broker.AuthProvider, test func(n *testNode)) {
	synctest.Test(t, func(t *testing.T) {
		n, logger := &testNode{t: t}, slog.New(slog.DiscardHandler)
		b := brokertest.Open(t, broker.Options{Meta: &n.meta, Auth: auth})
		defer b.Close()
		n.session = brokertest.Session(t, b, broker.SessionOptions{})
		defer n.session.Close()
		opt := Options{Settings: settings, Broker: b, Logger: logger}
		opt.AnonymousUser, opt.AnonymousPassword = "guest", "guest"
		opt.ClientIDs = takeover.New(takeover.Options{})
		opt.State = state.New(state.Options{Broker: b, Logger: logger, ClientIDs: opt.ClientIDs})
		defer opt.State.Close()
		n.broker, n.server = b, New(opt)
		defer n.shutDown()
		test(n)
	})
}

func (n *testNode) shutDown() {
	for _, nc := range n.clients {
		nc.Close()
	}
	n.must(n.server.Acceptor.Shutdown(context.Background()))
	n.must(n.server.WebAcceptor.Shutdown(context.Background()))
	n.broker.Budgets.SetWatermark(1) // every limit is then 1 byte
	all := n.broker.Budgets
	for name, budget := range map[string]*broker.Budget{"output": &all.Output, "partial bodies": &all.PartialBodies,
		"blocked publishes": &all.BlockedPublishes, "retained messages": &all.Retained} {
		leaked := budget.Exhausted()
		if budget.Add(1); leaked || !budget.Exhausted() {
			n.t.Errorf("the budget for %s is not zero; positive: %t", name, leaked)
		}
	}
}

func (n *testNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *testNode) dial(v mqtttest.Version) *mqtttest.Client {
	ours, theirs := net.Pipe()
	n.server.Acceptor.ServeConn(theirs)
	n.clients = append(n.clients, ours)
	return mqtttest.New(n.t, ours, v)
}

func (n *testNode) connect(v mqtttest.Version, id string) *mqtttest.Client {
	return n.dial(v).Connect(mqtttest.Packet{ClientID: id, CleanStart: true})
}

// pass lets simulated time pass, and waits until the node is idle.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// bind declares a queue that receives the messages with a routing key.
func (n *testNode) bind(queue, key string, args message.Table) {
	done := make(chan error, 1)
	n.session.DeclareQueue(&broker.QueueDeclare{Queue: queue, Durable: true, Arguments: args},
		func(_ broker.QueueInfo, err error) { done <- err })
	n.must(<-done)
	n.session.BindQueue(&broker.QueueBind{Queue: queue, Exchange: "amq.topic", RoutingKey: key},
		func(err error) { done <- err })
	n.must(<-done)
}

// messages returns how many messages a queue has, or -1 if it does not exist.
func (n *testNode) messages(queue string) int {
	synctest.Wait()
	q, ok := n.broker.Views.Queue("/", queue)
	if !ok {
		return -1
	}
	return q.Stats.Ready + q.Stats.Unacked
}

// publishAMQP publishes a message without an envelope.
func (n *testNode) publishAMQP(key, body string) {
	p := n.session.NewPublisher(1, nil)
	defer p.Close()
	n.must(p.Publish(&message.Publish{Exchange: []byte("amq.topic"), RoutingKey: []byte(key),
		Route: message.AppendRoute(nil, "amq.topic", key)}, []byte{0, 0}, &message.PropertyView{}, []byte(body), nil))
	p.Flush()
}
