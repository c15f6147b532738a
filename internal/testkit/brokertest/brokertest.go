// Package brokertest opens a broker in memory, for the unit tests of the packages above package broker.
package brokertest

import (
	"cmp"
	"crypto/rand"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// Open opens a broker, which the caller must close. Unless o says otherwise, the broker is named "test", stores and
// logs nothing, and uses the system's clock.
func Open(t testing.TB, o broker.Options) *broker.Broker {
	t.Helper()
	if o.Meta == nil {
		o.Meta = NoMeta{}
	}
	if o.Clock == nil {
		o.Clock = testkit.SystemClock{}
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Rand, o.NodeName = rand.Reader, cmp.Or(o.NodeName, "test")
	b, err := broker.Open(o)
	testkit.Check(t, err)
	return b
}

// Session logs in as guest, and opens a session in the default virtual host. The caller closes it.
func Session(t testing.TB, b *broker.Broker, o broker.SessionOptions) *broker.Session {
	t.Helper()
	guest, err := b.Auth.Login(t.Context(), broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
	testkit.Check(t, err)
	o.User, o.VHost = guest, "/"
	s, err := b.OpenSession(o)
	testkit.Check(t, err)
	return s
}

// NoMeta is a metadata store that discards all changes.
type NoMeta struct{}

// Load implements broker.Meta.
func (NoMeta) Load(func(key, value []byte) error) error { return nil }

// Commit implements broker.Meta.
func (NoMeta) Commit([]meta.Change) error { return nil }

// MemoryMeta is a metadata store that outlives a broker. The zero value is empty.
type MemoryMeta struct {
	mu      sync.Mutex // guards the following fields
	Values  map[string][]byte
	Commits int
}

// Load implements broker.Meta.
func (m *MemoryMeta) Load(visit func(key, value []byte) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(m.Values)) {
		if err := visit([]byte(key), m.Values[key]); err != nil {
			return err
		}
	}
	return nil
}

// Commit implements broker.Meta.
func (m *MemoryMeta) Commit(changes []meta.Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Commits++; m.Values == nil {
		m.Values = map[string][]byte{}
	}
	for _, c := range changes {
		if m.Values[string(c.Key)] = c.Value; c.Value == nil {
			delete(m.Values, string(c.Key))
		}
	}
	return nil
}
