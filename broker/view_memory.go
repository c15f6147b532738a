package broker

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/queue"
)

// MemoryUsage estimates the memory that the broker uses outside of Budgets.Quotas, in bytes.
type MemoryUsage struct {
	Queues      [len(QueueTypes)]int64 // without bodies and deduplication keys
	Bodies      int64                  // of the messages that are only in memory
	DedupKeys   int64                  // of queues and exchanges
	Exchanges   int64                  // delayed messages and recent histories
	Publishes   int64                  // received, but not stored yet
	Output      int64                  // not read by clients yet
	LinkBuffers int64
}

// About the memory of one of each.
const (
	idleQueueBytes      = 2048
	queuedMessageBytes  = 18
	scheduledBytes      = 16  // in addition
	messageGroupBytes   = 100 // with its key
	delayedMessageBytes = 48  // of an exchange
	exchangeKeyBytes    = 200
)

// QueueMemory estimates a queue's memory use: the queue itself, its index, and the bodies in
// memory. The index of a stream is small enough to ignore.
func QueueMemory(kind string, s *queue.Stats) int64 {
	n := idleQueueBytes + s.ArenaBytes
	if kind != "stream" {
		n += queuedMessageBytes * int64(s.Ready+s.Unacked+s.Delayed+s.Leaving)
	}
	if w := s.Work; w != nil {
		n += scheduledBytes*int64(w.Scheduled) + messageGroupBytes*int64(w.Groups)
	}
	return n
}

// Memory reads the counters of each queue and exchange on this node.
func (vw *Views) Memory() (m MemoryUsage) {
	var queues []*queue.Queue
	vw.mu.RLock()
	for _, v := range vw.vhosts {
		for _, q := range v.queues {
			if local := q.localQueue(); local != nil {
				queues = append(queues, local)
			}
		}
	}
	hidden, exchanges := vw.hiddenQueues(), slices.Collect(maps.Values(vw.exchangesByID))
	vw.mu.RUnlock()
	for _, q := range queues {
		s, kind := q.Stats(), q.Options().Arguments.Type
		own := QueueMemory(kind, &s) - s.ArenaBytes
		if hasMQTTName(q.Options().Name) {
			own -= idleQueueBytes // see countDefinition
		}
		m.Queues[typeIndex(kind)] += own
		m.Bodies += s.ArenaBytes
		m.DedupKeys += queue.DedupBytes(q)
	}
	for _, q := range hidden {
		m.addHidden(q)
	}
	for _, x := range exchanges {
		for _, s := range x.stateful() {
			m.addStateful(s)
		}
	}
	return m
}

// addHidden adds the queue that stores the state of an exchange. A table has no consumer, and its owner counts it.
func (m *MemoryUsage) addHidden(q *queue.Queue) {
	s := q.Stats()
	m.Bodies += s.ArenaBytes
	m.Exchanges += delayedMessageBytes * int64(s.Unacked)
	if l := leaderSchedulerOf(q); l != nil {
		if d, ok := l.stateLeader().(*dedupLeader); ok {
			m.addStateful(d.keys)
		}
	}
}

func (m *MemoryUsage) addStateful(s statefulExchange) {
	switch s := s.(type) {
	case *dedup:
		s.mu.Lock()
		defer s.mu.Unlock()
		m.DedupKeys += exchangeKeyBytes * int64(len(s.entries))
	case *recentHistory:
		m.Exchanges += s.bytes.Load()
	}
}

// AddBuffers adds what the budgets count.
func (m *MemoryUsage) AddBuffers(b *MemoryBudgets) {
	m.Publishes += b.PartialBodies.used.Load() + b.BlockedPublishes.used.Load() + b.Transactions.used.Load() +
		b.Unconfirmed.used.Load()
	m.Output += b.Output.used.Load() + b.Retained.used.Load()
	m.LinkBuffers += b.Links.used.Load()
}
