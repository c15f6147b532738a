package conformance

import (
	"cmp"
	"os"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server/servertest"
)

// externalBroker returns the broker at LEVERET_TARGET (host:port), or nil if the variable is not
// set. LEVERET_TARGET_HTTP is the base URL of its management API, and LEVERET_TARGET_LEVEL is its
// compatibility level (default 3.10). LEVERET_ORACLE is set if the broker is RabbitMQ.
func externalBroker() *broker {
	address := os.Getenv("LEVERET_TARGET")
	if address == "" {
		return nil
	}
	return &broker{
		address:    address,
		management: os.Getenv("LEVERET_TARGET_HTTP"),
		oracle:     os.Getenv("LEVERET_ORACLE") != "",
		level:      cmp.Or(os.Getenv("LEVERET_TARGET_LEVEL"), "3.10"),
	}
}

// skipIfExternal skips a test that does not apply to the broker at LEVERET_TARGET.
func skipIfExternal(t *testing.T, reason string) {
	t.Helper()
	if externalBroker() != nil {
		t.Skip(reason)
	}
}

// target returns the broker under test. That is the external broker if there is one, and otherwise
// a new in-process broker with a fake clock and, if http is set, the management API.
func target(t *testing.T, o servertest.Options, http bool) broker {
	t.Helper()
	if b := externalBroker(); b != nil {
		return *b
	}
	o.Clock = servertest.NewClock(time.Now())
	o.Clock.SetConsumerWait(0) // the runner acknowledges nothing while it advances the clock
	b := broker{level: o.Compatibility, clock: o.Clock}
	if http {
		o.HTTP = "127.0.0.1:0"
	}
	s := servertest.Start(t, o)
	if b.address = s.Addr(); http {
		b.management = "http://" + s.HTTPAddr()
	}
	return b
}
