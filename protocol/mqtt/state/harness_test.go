package state

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/queue"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fixture is a Store on a broker without disks.
type fixture struct {
	*Store
	t     testing.TB
	clock *testkit.ManualClock
}

func newFixture(t testing.TB, o Options) *fixture {
	f := &fixture{t: t, clock: testkit.NewManualClock(time.Unix(1_700_000_000, 0))}
	o.Logger, o.ClientIDs = slog.New(slog.DiscardHandler), takeover.New(takeover.Options{})
	o.Broker = brokertest.Open(t, broker.Options{Clock: f.clock})
	o.Broker.FinishRestore(true)
	f.Store = New(o)
	t.Cleanup(func() { f.Close(); o.Broker.Close() })
	return f
}

func (f *fixture) check(err error) {
	if f.t.Helper(); err != nil {
		f.t.Fatal(err)
	}
}

func equal[T comparable](t testing.TB, what string, got []T, want ...T) {
	if t.Helper(); !slices.Equal(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// content returns a message as the front end converts it. properties are those of PUBLISH.
func (f *fixture) content(topic, payload string, properties ...byte) queue.Content {
	m := convert.MQTT{QoS: 1, Retain: true, Arrived: f.clock.Now().UnixMilli(), Topic: []byte(topic),
		Properties: properties}
	_, props, native, err := convert.AppendMQTTEnvelope(nil, &m, "amq.topic")
	f.check(err)
	return queue.Content{Route: message.AppendRoute(nil, "amq.topic", topic), Props: props, Native: native,
		Body: []byte(payload)}
}

// retain waits for the result of a Retain in the default virtual host.
func (f *fixture) retain(topic, payload string, properties ...byte) error {
	done := make(chan error, 1)
	f.Retain("/", []byte(topic), f.content(topic, payload, properties...), 0, func(err error) { done <- err })
	return <-done
}

// match returns all pages of a filter, as topic=payload.
func (f *fixture) match(filter string) (all []string) {
	f.t.Helper()
	for after, more := "", true; more; {
		pages, err := f.Match(f.t.Context(), "/", []string{filter}, after, maxPageBytes)
		f.check(err)
		for _, m := range pages[0].Messages {
			all, after = append(all, m.Topic+"="+string(m.Body)), m.Topic
		}
		more = pages[0].More
	}
	return all
}

func (f *fixture) stats() Stats {
	f.t.Helper()
	s, err := f.Stats(f.t.Context(), "/")
	f.check(err)
	return s
}

// rows returns the number of messages in the queue of a table.
func (f *fixture) rows(kind broker.TableKind) int {
	t, _ := f.b.StateQueues.Table("/", kind)
	ready, _, _ := t.Local.Counts()
	return ready
}

// eventually waits for work in the background. It moves the clock a little, so that short pauses end.
func (f *fixture) eventually(what string, reached func() bool) {
	f.t.Helper()
	poll, timeout := time.NewTicker(time.Millisecond), time.After(time.Minute)
	defer poll.Stop()
	for !reached() {
		select {
		case <-poll.C:
			f.clock.Advance(10 * time.Millisecond)
		case <-timeout:
			f.t.Fatal("timed out waiting for " + what)
		}
	}
}

// reopen replaces the Store, which makes a new leader load the tables.
func (f *fixture) reopen() {
	f.Close()
	f.Store = New(f.opt)
}
