package broker

import (
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// expiresArg is an argument that can change, because an MQTT client chooses the
// expiry of its session again with each connection.
const expiresArg = "x-expires"

// expiresOf returns the x-expires of a queue's arguments, or 0 if there is none.
func expiresOf(args message.Table) time.Duration {
	v, _ := args.Get(expiresArg)
	n, _ := message.Int(v)
	return time.Duration(n) * time.Millisecond
}

// withExpires returns a copy of args with the given x-expires, or without one if d is 0.
func withExpires(args message.Table, d time.Duration) message.Table {
	args = withoutField(args, expiresArg)
	if d == 0 {
		return args
	}
	return append(args, message.Field{Name: expiresArg, Value: d.Milliseconds()})
}

// setQueueArguments replaces a queue's arguments by ones that differ only in x-expires. The running
// queue gets the new expiry at the commit, because a shorter one may delete it. mu must be held.
func (b *Broker) setQueueArguments(q *queueRef, table message.Table) ([]meta.Change, error) {
	def := *q.def
	def.Arguments = table
	args, err := argumentsOf(&def)
	if err != nil {
		return nil, err
	}
	q.SetArguments(args)
	b.updates.onCommit(func() {
		b.updates.afterUnlock = append(b.updates.afterUnlock, func() { q.configure(q.applied) })
	})
	return b.meta.SetQueueArguments(q.def, table), nil
}

// IsolationReporter is implemented by a Cluster whose nodes can lose their majority.
type IsolationReporter interface {
	// Isolated reports whether this node cannot reach a majority. Its queues do not expire meanwhile,
	// because their consumers may be waiting on the other side of a network partition. The cluster calls
	// PeerBackend.RestartExpiry before the result becomes false again.
	Isolated() bool
}

func isIsolated(c Cluster) bool {
	r, ok := c.(IsolationReporter)
	return ok && r.Isolated()
}

// RestartExpiry restarts the x-expires timers of the queues that this node hosts or leads.
func (pb PeerBackend) RestartExpiry() {
	pb.b.mu.RLock()
	all := slices.AppendSeq(pb.b.leaderQueues(), maps.Values(pb.b.queuesByID))
	pb.b.mu.RUnlock()
	for _, q := range all {
		if q.Settings().Expires > 0 {
			q.Touch()
		}
	}
}
