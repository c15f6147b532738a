package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// A passive declare needs no configure permission, because consumers use it to check that their
// queue exists.
func TestPassiveDeclare(t *testing.T) {
	for _, level := range []string{"3.10", "3.13", "4.3"} {
		n := newNode(t, func(o *Options) { o.Compatibility = level })
		n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true}))
		n.user("u")
		_, err := n.Users.PutPermission(t.Context(), meta.Permission{User: "u", VHost: "/", Read: "^q$", Write: "^amq"})
		n.must(err)
		c := n.client("u", "/")
		if err := c.declare(QueueDeclare{Queue: "q", Passive: true}); err != nil {
			t.Errorf("%s: queue: %v", level, err)
		}
		if err := c.declareExchange(ExchangeDeclare{Exchange: "amq.topic", Passive: true}); err != nil {
			t.Errorf("%s: exchange: %v", level, err)
		}
	}
}

// A federation link from another broker falls back to a fanout exchange only if its own exchange
// type is refused with 503.
func TestFederationLink(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	expectAMQPError(t, c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "x-federation-upstream"}), message.CommandInvalid, "unknown exchange type 'x-federation-upstream'")
	expectAMQPError(t, c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "x-other"}), message.PreconditionFailed, "unknown exchange type 'x-other'")
}

// A declare is refused even if its virtual host is deleted after the first check.
func TestDeclareInDeletedVHost(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	c := n.client("u", "v")
	n.must(n.VHosts.Delete(t.Context(), "v"))
	err := wait(func(reply func(error)) {
		c.createQueue("q", &QueueDeclare{Queue: "q"}, func(_ QueueInfo, err error) { reply(err) })
	})
	expectAMQPError(t, err, message.ConnectionForced, "vhost 'v' is deleted")
}

// Arguments that a compatibility level refuses in a declare are accepted in definitions, which may
// come from another level.
func TestArgumentsByCompatibilityLevel(t *testing.T) {
	mode := message.Table{{Name: "x-queue-mode", Value: "eager"}, {Name: "x-queue-leader-locator", Value: "balanced"}}
	timeout := message.Table{{Name: "x-queue-type", Value: "quorum"}, {Name: "x-consumer-timeout", Value: int32(-1)}}
	filter := message.Table{{Name: "x-queue-type", Value: "stream"}, {Name: "x-stream-filter-size-bytes", Value: int32(8)}}
	for _, k := range []struct {
		level string
		args  message.Table
		text  string // "" means no error
	}{
		{"3.13", mode[:1], `invalid arg 'x-queue-mode' for queue 'q' in vhost '/': "unsupported queue mode 'eager'"`},
		{"4.3", mode, ""},
		{"3.13", timeout, ""},
		{"4.3", timeout, "invalid arg 'x-consumer-timeout' for queue 'q' in vhost '/': {value_negative,-1}"},
		{"3.10", filter, ""},
		{"3.13", filter, "Invalid value for x-stream-filter-size-bytes"},
	} {
		n := newNode(t, func(o *Options) { o.Compatibility = k.level })
		err := n.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true, Arguments: k.args})
		if k.text != "" {
			expectAMQPError(t, err, message.PreconditionFailed, k.text)
		} else if err != nil {
			t.Errorf("%s %v: %v", k.level, k.args, err)
		}
		if _, err := parseArguments("/", "q", k.args); err != nil {
			t.Errorf("definitions: %v", err)
		}
	}
}
