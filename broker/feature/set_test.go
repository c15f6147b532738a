package feature

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

// member is a cluster node with one peer.
type member struct {
	*Set
	mu          sync.Mutex
	peer        int // its protocol version, or 0 if it has never connected
	stateQueues bool
	undecided   error // if set, changes stay visible but do not commit
	hooks       []func()
}

var errNoMajority = errors.New("no majority")

func newMember(peer int) *member {
	m := &member{peer: peer}
	m.Set = NewSet(Options{Meta: meta.New(), ReadLock: &m.mu, Update: m.update,
		HasStateQueues: func() bool { return m.stateQueues },
		OnCommit:       func(f func()) { m.hooks = append(m.hooks, f) },
		OutdatedNodes: func(protocol int) []string {
			if m.peer < protocol {
				return []string{"old@host"}
			}
			return nil
		}})
	return m
}

func (m *member) update(_ context.Context, change func() ([]meta.Change, error)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, err := change(); err != nil || m.undecided != nil {
		return errors.Join(err, m.undecided)
	}
	for _, f := range m.hooks {
		f()
	}
	return nil
}

// use does what makes the cluster depend on f.
func (m *member) use(f *Feature) error {
	switch {
	case f.isGated:
		return m.OpenGates(context.Background())
	case f == StateQueues:
		m.stateQueues = true
	case f == ReplicatedStreams, f == Kafka:
		m.opt.Meta.PutQueue(&meta.Queue{Name: "s", Replicas: []meta.Replica{{}},
			Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}})
	}
	return m.Require(context.Background(), f)
}

func forEachRow(t *testing.T, test func(*testing.T, *Feature)) {
	for _, f := range table {
		t.Run(f.name, func(t *testing.T) { test(t, f) })
	}
}

func TestOlderMemberDisablesFeature(t *testing.T) {
	forEachRow(t, func(t *testing.T, f *Feature) {
		m := newMember(f.protocol - 1)
		want := f.name + " needs all cluster nodes to run a version that supports it; upgrade and start old@host"
		e, ok := errors.AsType[*message.Error](m.Require(t.Context(), f))
		if !ok || e.Code != message.PreconditionFailed || e.Text != want || m.WhyNot(f) != want {
			t.Errorf("got %v and %q, want %q", e, m.WhyNot(f), want)
		}
		if err := errors.Join(m.OpenGates(t.Context()), m.Admit("old@host", m.peer)); err != nil || m.Supports(f) {
			t.Errorf("supported: %v, error: %v", m.Supports(f), err)
		}
		if m.opt.OutdatedNodes, m.opt.OnCommit = nil, nil; !m.Supports(f) || m.Require(t.Context(), f) != nil {
			t.Error("a standalone node lacks the feature")
		}
	})
}

func TestUseKeepsOlderNodesOut(t *testing.T) {
	forEachRow(t, func(t *testing.T, f *Feature) {
		m := newMember(f.protocol)
		if err := errors.Join(m.use(f), m.Admit("new@host", f.protocol)); err != nil || !m.Supports(f) {
			t.Fatalf("supported: %v, error: %v", m.Supports(f), err)
		}
		m.peer, m.undecided = 0, errNoMajority
		isStored, restarted := f.parameter != "", NewSet(m.opt)
		restarted.NoteLoaded()
		for name, s := range map[string]*Set{"running": m.Set, "restarted": restarted} {
			err, lasts := s.Admit("old@host", f.protocol-1), isStored || f.inUse != nil
			if (err != nil) != lasts || (s.WhyNot(f) == "") != lasts {
				t.Errorf("%s: an older node gets %v, and a client %q", name, err, s.WhyNot(f))
			}
			if err := s.Require(t.Context(), f); s.Supports(f) != isStored || (err == nil) != isStored {
				t.Errorf("%s: supported: %v, error: %v", name, s.Supports(f), err)
			}
		}
	})
}

// An undecided change may commit, so it keeps older nodes out. It may also be rolled back, so nothing relies on it.
func TestUndecidedUse(t *testing.T) {
	forEachRow(t, func(t *testing.T, f *Feature) {
		if f.parameter == "" {
			return
		}
		m := newMember(f.protocol)
		m.undecided = errNoMajority
		m.putParameters(f) // as part of another change, such as a policy
		if m.Admit("old@host", f.protocol-1) == nil {
			t.Error("an older node is admitted")
		}
		if !errors.Is(m.use(f), errNoMajority) || f.isGated && m.Supports(f) {
			t.Error("the feature is available before the commit")
		}
		if m.NoteCommitted(f.parameter); m.Require(t.Context(), f) != nil || !m.Supports(f) {
			t.Error("the feature is unavailable after the commit")
		}
	})
}

func TestOnlyOpenGatesOpensAGate(t *testing.T) {
	m := newMember(7)
	if err := m.Require(t.Context(), KeptDeadLetters); err != nil || m.InUse(KeptDeadLetters) || m.NextGate() != 7 {
		t.Errorf("the next gate is %d, error: %v", m.NextGate(), err)
	}
	if err := m.OpenGates(t.Context()); err != nil || m.NextGate() == 7 {
		t.Errorf("the next gate is %d, error: %v", m.NextGate(), err)
	}
	m.mu.Lock() // the message path must not need it
	defer m.mu.Unlock()
	if n := testing.AllocsPerRun(10, func() { m.Supports(QueueRecords) }); n > 0 {
		t.Errorf("Supports makes %v allocations", n)
	}
}

func TestStoredNamesAndRefusals(t *testing.T) {
	all := newMember(7) // uses one feature after the other, so each refusal must take precedence over those before
	for _, c := range []struct {
		f                 *Feature
		protocol          int
		parameters, usage string
	}{
		{QueueRecords, 7, "internal_protocol_7", "uses inter-node protocol 7"},
		{ReplicatedStreams, 2, "", "replicates streams"},
		{StateQueues, 2, "", "replicates the state of exchanges"},
		{WorkSettings, 3, "internal_work_settings", "uses scheduled delivery, delivery limits, groups or message IDs"},
		{NativeMessages, 5, "internal_native_messages", "uses AMQP 1.0"},
		{MQTT, 6, "internal_mqtt internal_native_messages", "uses MQTT"},
		{PausedLinks, 7, "internal_paused_links", "uses paused links"},
	} {
		m := newMember(c.protocol)
		if err := errors.Join(m.use(c.f), all.use(c.f)); err != nil || c.f.protocol != c.protocol {
			t.Fatalf("%s has protocol %d, error: %v", c.f.name, c.f.protocol, err)
		}
		stored := strings.Join(slices.Sorted(maps.Keys(m.opt.Meta.GlobalParameters)), " ")
		if stored != c.parameters || IsParameter(c.f.parameter) != (stored != "") {
			t.Errorf("%s stores %q, want the hidden parameters %q", c.f.name, stored, c.parameters)
		}
		want := "the cluster " + c.usage + ", which the version of old@host does not support: upgrade that node"
		if got := fmt.Sprint(all.Admit("old@host", 1)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
