package server

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// logAdapter implements the log interfaces of packages queue and broker. Log is set after the
// adapter is created, because opening the log requires the broker, and opening the broker requires
// the adapter.
type logAdapter struct{ *persistence.Log }

// Begin starts an append.
func (l *logAdapter) Begin() queue.Append { return l.Log.Begin() }

// The log interprets these control record kinds and flags of package queue, so both packages must
// use the same values. A difference in either direction fails to compile.
const (
	_ uint = queue.ControlSettle - persistence.KindSettle
	_ uint = persistence.KindSettle - queue.ControlSettle
	_ uint = queue.ControlCut - persistence.KindCut
	_ uint = persistence.KindCut - queue.ControlCut
	_ uint = queue.ControlRequeue - persistence.KindRequeue
	_ uint = persistence.KindRequeue - queue.ControlRequeue
	_ uint = queue.ControlTombstone - persistence.KindTombstone
	_ uint = persistence.KindTombstone - queue.ControlTombstone
	_ uint = queue.FlagVolatile - persistence.FlagVolatile
	_ uint = persistence.FlagVolatile - queue.FlagVolatile
)

// metaAdapter implements the broker's interface to the metadata store.
type metaAdapter struct {
	persistence.Meta
	logger *slog.Logger
	stop   <-chan struct{} // closed when the node stops
	// unrecordedLog is the message log for as long as logCreatedKey has not been stored, and nil
	// afterwards. The next Commit stores the key. Until then no durable queue exists, so the log
	// holds nothing that could be lost.
	unrecordedLog  atomic.Pointer[persistence.Log]
	storeTransient bool                 // also store transient definitions, as a cluster node must
	deferred       []persistence.Change // written by the first Commit; accessed only by Commit
}

// Load visits the broker's keys. It skips the node's own keys, which start with incarnationKey.
func (m *metaAdapter) Load(visit func(key, value []byte) error) error {
	return m.Meta.Load(func(key, value []byte) error {
		if len(key) > 0 && key[0] == incarnationKey {
			return nil
		}
		return visit(key, value)
	})
}

// fullDiskRetryInterval is how long Commit waits before it retries a write on a full disk.
const fullDiskRetryInterval = time.Second

// Commit stores changes in one transaction. It omits transient changes unless storeTransient is
// set.
//
// While the disk is full, Commit blocks and retries, as the log does. Returning the error would
// stop the node, and consumers could then not free space by draining queues.
func (m *metaAdapter) Commit(cs []meta.Change) error {
	out := make([]persistence.Change, 0, len(cs))
	for _, c := range cs {
		if !c.Transient || m.storeTransient {
			out = append(out, persistence.Change{Key: c.Key, Value: c.Value})
		}
	}
	if len(out) == 0 {
		return nil
	}
	// If the disk is full, EnsureCreated fails and a later Commit tries again.
	if log := m.unrecordedLog.Load(); log != nil && log.EnsureCreated() == nil {
		out = append(out, persistence.Change{Key: logCreatedKey(), Value: []byte{}})
		defer m.unrecordedLog.Store(nil) // safe even if the commit fails, since the node then stops
	}
	// The deferred changes need not be kept, because a failed commit stops the node.
	out, m.deferred = append(out, m.deferred...), nil
	err := m.Meta.Commit(out)
	if persistence.IsNoSpace(err) {
		m.logger.Warn("cannot write metadata because the disk is full; retrying every second until space is freed",
			"err", err)
	}
	for persistence.IsNoSpace(err) && clocks.Sleep(fullDiskRetryInterval, m.stop) {
		err = m.Meta.Commit(out)
	}
	return err
}

// incarnationKey is the one-byte metadata key of the incarnation, which counts the node's starts.
// It is also the prefix of the node's other keys. The broker's keys start with a nonzero byte.
const incarnationKey = 0

// logCreatedKey returns the metadata key that records that the log has had files, so that a missing
// log is detected as data loss. Its value is empty.
func logCreatedKey() []byte { return []byte{incarnationKey, 'l'} }

// lossKey returns the metadata key of broker.Options.LossRecord.
func lossKey() []byte { return []byte{incarnationKey, 'L'} }

// startupState is what a starting node learns about itself from its metadata.
type startupState struct {
	incarnation uint64                 // counts the node's starts, including this one
	logCreated  bool                   // logCreatedKey was stored before this start
	isMember    bool                   // the node belongs to a cluster
	claimed     cluster.ForgottenError // see claimedKey
	losses      []byte                 // see lossKey
	deferred    []persistence.Change   // changes that the first metadata commit must include
}

// nextIncarnation reads the startup state and stores the incremented incarnation. If hasLog reports
// that the log has files, it stores logCreatedKey too.
//
// On the very first start it writes nothing and defers the incarnation to the first metadata
// commit, which creates the users. No client can have stored anything before that commit.
func nextIncarnation(m persistence.Meta, hasLog bool) (state startupState, err error) {
	err = m.Load(func(key, value []byte) error {
		state.logCreated = state.logCreated || bytes.Equal(key, logCreatedKey())
		state.isMember = state.isMember || bytes.Equal(key, cluster.RecordKey())
		if bytes.Equal(key, lossKey()) {
			state.losses = bytes.Clone(value)
		}
		if bytes.Equal(key, claimedKey()) {
			state.claimed = cluster.ForgottenError(value)
		}
		if len(key) == 1 && key[0] == incarnationKey {
			if len(value) != 8 {
				return &meta.CorruptionError{What: "incarnation counter",
					Err: fmt.Errorf("got %d bytes, want 8", len(value))}
			}
			state.incarnation = binary.BigEndian.Uint64(value)
		}
		return nil
	})
	if err != nil {
		return startupState{}, err
	}
	state.incarnation++
	cs := []persistence.Change{{Key: []byte{incarnationKey},
		Value: binary.BigEndian.AppendUint64(nil, state.incarnation)}}
	if hasLog && !state.logCreated {
		cs = append(cs, persistence.Change{Key: logCreatedKey(), Value: []byte{}})
	}
	if state.incarnation == 1 && !hasLog {
		state.deferred = cs
		return state, nil
	}
	return state, m.Commit(cs)
}
