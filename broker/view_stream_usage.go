package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// A stream protocol consumer reads from any replica, so the stream's Queue does not know it. Each
// node counts its own consumers and deliveries, and reports them to the stream's leader, which
// includes them in the stream's statistics.

// StreamUsageTimeout is how long the consumers in a StreamReport count without a further report.
const StreamUsageTimeout = 10 * time.Second

// StreamUsage counts the stream protocol consumers of one stream.
type StreamUsage struct {
	// Consumers is the number of this node's consumers. Delivered counts the messages that they have
	// received, and that no report has covered yet. The front end adds to both, before it adds to
	// StreamCounters, whose changes trigger the reports.
	Consumers atomic.Int64
	Delivered atomic.Uint64
	// Fetchers is the number of this node's Kafka connections that read the stream.
	Fetchers atomic.Int64

	mu        sync.Mutex             // guards the following fields
	announced bool                   // the last report had consumers
	reported  uint64                 // on the leader, the deliveries that reports have covered
	peers     map[string]peerReaders // on the leader, the consumers of other nodes, by node name
}

type peerReaders struct {
	consumers int
	at        time.Time
}

// Usage returns the counters of the stream on this node.
func (st *Stream) Usage() *StreamUsage { return st.ref.Load().streamUsage() }

func (q *queueRef) streamUsage() *StreamUsage {
	if q.usage.Load() == nil {
		q.usage.CompareAndSwap(nil, &StreamUsage{peers: map[string]peerReaders{}})
	}
	return q.usage.Load()
}

// ReaderFinder is implemented by a Cluster whose other nodes can read a stream from their own replicas.
type ReaderFinder interface {
	// PeerReaders returns the result of PeerBackend.HasReaders on each other node, by node name. It omits
	// the nodes that are down or too old to respond, and waits for a few seconds at most.
	PeerReaders(id uint64) map[string]bool
}

// HasReaders reports whether a stream protocol or Kafka client of this node reads a stream. It may block.
func (pb PeerBackend) HasReaders(id uint64) bool {
	pb.b.mu.RLock()
	st := pb.b.streams[id]
	pb.b.mu.RUnlock()
	if st == nil {
		return false
	}
	q := st.ref.Load()
	return q.streamUsage().hasLocalReaders() || groupMayRead(pb.b, q)
}

// groupMayRead covers the members of Kafka groups that do not fetch at the moment. It blocks only if the virtual host
// has a group stream.
func groupMayRead(b *Broker, q *queueRef) bool {
	return b.opt.GroupMayRead != nil && b.opt.GroupMayRead(q.Options().VHost, q.ID())
}

func (u *StreamUsage) hasLocalReaders() bool { return u.Consumers.Load() > 0 || u.Fetchers.Load() > 0 }

// hasReaders reports whether any node has a reader. For a node that is not in current, the last report counts.
func (u *StreamUsage) hasReaders(current map[string]bool, now time.Time) bool {
	found := u.hasLocalReaders()
	for _, reads := range current {
		found = found || reads
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for node, p := range u.peers {
		_, responded := current[node]
		found = found || !responded && p.isReading(now)
	}
	return found
}

func (p peerReaders) isReading(now time.Time) bool {
	return p.consumers > 0 && now.Sub(p.at) < StreamUsageTimeout
}

// StreamReport is what a node tells the leader of a stream. Nodes exchange it as JSON, so the field
// names must not change.
type StreamReport struct {
	VHost, Name string
	ID          uint64
	Consumers   int
	Delivered   uint64 // since the previous report
}

// TakeStreamReports returns the reports for the streams that other nodes lead, by the leader's name.
func (b *Broker) TakeStreamReports() map[string][]StreamReport {
	reports := map[string][]StreamReport{}
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			u := q.usage.Load()
			if u == nil {
				continue
			}
			leader := b.Nodes.leaderNameLocked(q.def)
			if r, due := u.takeReport(leader == b.opt.NodeName); due && leader != "" {
				r.VHost, r.Name, r.ID = v.name, q.def.Name, q.def.ID
				reports[leader] = append(reports[leader], r)
			}
		}
	}
	return reports
}

// takeReport returns the counts of a report, and whether it must be sent.
func (u *StreamUsage) takeReport(leads bool) (r StreamReport, due bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.Consumers, r.Delivered = int(u.Consumers.Load()), u.Delivered.Swap(0)
	if leads {
		u.reported += r.Delivered
		return r, false
	}
	u.reported = 0 // like all counters of a queue, it starts again with each leadership
	due, u.announced = u.announced || r.Consumers > 0 || r.Delivered > 0, r.Consumers > 0
	return r, due
}

// AcceptStreamReport records the report of another node, if this node leads the stream.
func (b *Broker) AcceptStreamReport(node string, r StreamReport) {
	q := b.findStream(r.VHost, r.Name, r.ID)
	if q == nil || q.localQueue() == nil {
		return
	}
	u, now := q.streamUsage(), b.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.reported += r.Delivered
	u.peers[node] = peerReaders{r.Consumers, now}
}

// findStream returns a stream, or nil if it no longer exists.
func (b *Broker) findStream(vhost, name string, id uint64) *queueRef {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if v := b.vhosts[vhost]; v != nil {
		if q := v.queues[name]; q != nil && q.def.ID == id && q.IsStream() {
			return q
		}
	}
	return nil
}

// usageOf returns the usage of a queue, or nil if it has none.
func (b *Broker) usageOf(q *queue.Queue) *StreamUsage {
	if !q.IsStream() {
		return nil
	}
	if ref := b.findStream(q.Options().VHost, q.Options().Name, q.ID()); ref != nil {
		return ref.usage.Load()
	}
	return nil
}

// StreamView holds the fields of a QueueView that only a stream has. It is zero unless this node
// hosts or leads the stream.
type StreamView struct {
	// Start is the oldest retained offset, and End is the offset after the last committed message.
	Start, End uint64
	// PeerReaders is the number of stream protocol consumers on each other node that has any.
	PeerReaders map[string]int
}

// readStats sets the statistics of a view. They need the queue's own mutex, so mu must not be held.
func (b *Broker) readStats(v *QueueView) {
	v.Stats = v.queue.Stats()
	if !v.queue.IsStream() {
		return
	}
	store := v.queue.StreamStore()
	if store == nil {
		return
	}
	status := store.Status()
	v.Stream.Start, v.Stream.End = status.Start, max(status.Committed, status.Start)
	u := v.usage
	if u == nil {
		return
	}
	now := b.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	delivered := u.reported + u.Delivered.Load()
	v.Delivered, v.NoAck = v.Delivered+delivered, v.NoAck+delivered
	v.Consumers += int(u.Consumers.Load())
	for node, p := range u.peers {
		if p.isReading(now) {
			if v.Stream.PeerReaders == nil {
				v.Stream.PeerReaders = map[string]int{}
			}
			v.Consumers, v.Stream.PeerReaders[node] = v.Consumers+p.consumers, p.consumers
		}
	}
}

// StreamTracking holds what a stream stores by name.
type StreamTracking struct {
	Offsets     map[string]uint64 // as stream protocol clients have stored them
	AMQPOffsets map[string]uint64 // where AMQP 0-9-1 consumers resume, by consumer tag
	Producers   map[string]uint64 // the last publishing ID of each named publisher
}

// Tracking returns the stored offsets and sequences of a stream. It returns false unless this node
// hosts or leads the stream.
func (v *QueueView) Tracking() (StreamTracking, bool) {
	q := v.queue
	return StreamTracking{q.StoredOffsets(), q.TrackedOffsets(), q.Producers()}, q.StreamStore() != nil
}

// MaxConsumerLag returns the highest lag among the AMQP 0-9-1 consumers of a stream, on all nodes.
// It is 0 unless this node hosts or leads the stream.
func (r QueueRef) MaxConsumerLag() uint64 { return r.q.localOrProxy().MaxConsumerLag() }
