package broker

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func (n *node) limit(user, vhost, name string, value int) {
	n.t.Helper()
	v := json.RawMessage(fmt.Sprint(value))
	if user != "" {
		n.must(n.Users.SetLimit(n.t.Context(), user, name, v))
		return
	}
	n.must(n.VHosts.SetLimit(n.t.Context(), vhost, name, v))
}

func TestConnectionLimits(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Limits.Connections = 4 })
	n.vhost("v")
	n.user("u", "/", "v")
	dial := func(user, vhost, want string) {
		t.Helper()
		_, err := n.dial(user, vhost)
		if want == "" {
			n.must(err)
			return
		}
		expectAMQPError(t, err, message.NotAllowed, want)
	}
	n.limit("", "v", "max-connections", 1)
	first := n.client("u", "v")
	dial("u", "v", "access to vhost 'v' refused for user 'u': connection limit (1) is reached")
	n.limit("", "v", "max-connections", 0)
	dial("u", "v", "access to vhost 'v' refused for user 'u': connection limit (0) is reached")
	n.limit("", "v", "max-connections", -1)
	n.limit("u", "", "max-connections", 2)
	dial("u", "v", "")
	dial("u", "/", "connection refused for user 'u': user connection limit (2) is reached")
	first.Close()
	first.Close()
	dial("u", "/", "")
	n.limit("u", "", "max-connections", 0)
	dial("u", "/", "connection refused for user 'u': user connection limit (0) is reached")
	n.must(n.Users.ClearLimit(t.Context(), "u", "max-connections"))
	dial("u", "/", "")
	dial("guest", "/", "")
	dial("guest", "/", "connection refused: node connection limit (4) is reached")
}

func TestChannelLimits(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Limits.Channels, o.Limits.ConsumersPerChannel = 3, 2 })
	n.user("u", "/")
	a, b, other := n.client("u", "/"), n.client("u", "/"), n.client("guest", "/")
	n.limit("u", "", "max-channels", 1)
	n.must(a.CheckChannelLimit())
	p := a.NewPublisher(1, nil)
	expectAMQPError(t, b.CheckChannelLimit(), message.NotAllowed, "number of channels opened for user 'u' has reached the maximum allowed user limit of (1)")
	n.must(other.CheckChannelLimit())
	p.Close()
	p.Close()
	n.must(b.CheckChannelLimit())
	for range 3 {
		other.NewPublisher(1, nil)
	}
	expectAMQPError(t, b.CheckChannelLimit(), message.NotAllowed, "number of channels opened on node 'leveret@test' has reached the maximum allowed limit of (3)")
	n.must(a.CheckConsumerLimit(1))
	expectAMQPError(t, a.CheckConsumerLimit(2), message.NotAllowed, "reached maximum (2) of consumers per channel")
}

func TestQueueLimits(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Limits = NodeLimits{Queues: 3, Exchanges: 15, VHosts: 2} })
	n.vhost("v")
	n.user("u", "/", "v")
	c, other := n.client("u", "v"), n.client("u", "/")
	n.limit("", "v", "max-queues", 1)
	n.must(c.declare(QueueDeclare{Queue: "q1"}))
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "q2"}), message.PreconditionFailed, "cannot declare queue 'q2': queue limit in vhost 'v' (1) is reached")
	n.must(c.declare(QueueDeclare{Queue: "q1"}))
	n.must(n.VHosts.ClearLimit(t.Context(), "v", ""))
	n.must(c.declare(QueueDeclare{Queue: "q2"}))
	n.must(other.declare(QueueDeclare{Queue: "q"}))
	expectAMQPError(t, other.declare(QueueDeclare{Queue: "r"}), message.PreconditionFailed, "cannot declare queue 'r': queue limit in cluster (3) is reached")
	x := func(name string) error {
		return other.declareExchange(ExchangeDeclare{Exchange: name, Type: "direct"})
	}
	n.must(x("x")) // the 15th, counting the predeclared exchanges of two virtual hosts
	n.must(x("x"))
	expectAMQPError(t, x("y"), message.PreconditionFailed, "cannot declare exchange 'y' in vhost '/': exchange limit of 15 is reached")
	if _, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "w"}); kindOf(t, err) != Refused || err.Error() != "cannot create vhost 'w': vhost limit of 2 is reached" {
		t.Fatal(err)
	}
	if _, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "v"}); err != nil {
		t.Fatal(err)
	}
}

// The backing queue of a delayed message exchange does not count towards the queue limit.
func TestQueueLimitIgnoresBackingQueues(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Limits.Queues = 1 })
	c := n.client("guest", "/")
	delayed := message.Table{{Name: "x-delayed-type", Value: "direct"}}
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "x-delayed-message", Arguments: delayed}))
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "r"}), message.PreconditionFailed, "cannot declare queue 'r': queue limit in cluster (1) is reached")
}

func TestDefaultQueueType(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	kind := func(name string) any {
		v, _ := n.vhosts["/"].queues[name].def.Arguments.Get("x-queue-type")
		return v
	}
	n.must(c.declare(QueueDeclare{Queue: "before", Durable: true}))
	classic, stream := "classic", "stream"
	_, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "/", DefaultQueueType: &classic})
	n.must(err)
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	_, err = n.VHosts.Put(t.Context(), VHostOptions{Name: "/", DefaultQueueType: &stream})
	n.must(err)
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	n.must(c.declare(QueueDeclare{Queue: "before", Durable: true}))
	n.must(c.declare(QueueDeclare{Queue: "transient"}))
	n.must(c.declare(QueueDeclare{Queue: "mine", Durable: true, Exclusive: true}))
	if kind("q") != "classic" || kind("before") != nil || kind("transient") != nil || kind("mine") != nil {
		t.Fatal(kind("q"), kind("before"), kind("transient"), kind("mine"))
	}
	m := c.withDefaultType("new", &QueueDeclare{Queue: "new", Durable: true})
	if v, _ := m.Arguments.Get("x-queue-type"); v != "stream" {
		t.Fatal(v)
	}
}

// The default queue type of a virtual host takes precedence over that of the node. The node's
// default can change at a restart, and existing queues keep their type.
func TestNodeDefaultQueueType(t *testing.T) {
	n := newNode(t, func(o *Options) { o.VHosts.QueueType = "quorum" })
	own := "stream"
	_, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "own", DefaultQueueType: &own})
	n.must(err)
	n.vhost("other")
	n.user("u", "own", "other", "/")
	check := func(queue string, want map[string]string) {
		t.Helper()
		for vhost, kind := range want {
			n.must(n.client("u", vhost).declare(QueueDeclare{Queue: queue, Durable: true}))
			if q, _ := n.Views.Queue(vhost, queue); q.Type() != kind {
				t.Errorf("%s of virtual host %s is %s, want %s", queue, vhost, q.Type(), kind)
			}
		}
	}
	check("q", map[string]string{"/": "quorum", "other": "quorum", "own": "stream"})
	n.opt.VHosts.QueueType = "classic"
	n.restart()
	check("q", map[string]string{"/": "quorum", "other": "quorum", "own": "stream"})
	check("q2", map[string]string{"/": "classic", "other": "classic", "own": "stream"})
}
