package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// A consumer that reads by offset may use any replica, so the stream's Queue does not know it. Each
// node counts its own consumers and deliveries, and reports them to the stream's leader, which
// includes them in the stream's statistics.

// StreamUsageTimeout is how long the consumers in a StreamReport count without a further report.
const StreamUsageTimeout = 10 * time.Second

// streamUsage counts the consumers that read one stream by offset.
type streamUsage struct {
	consumers, holds atomic.Int64  // of this node
	delivered        atomic.Uint64 // to these consumers, and not covered by a report yet

	mu        sync.Mutex             // guards the following fields
	announced bool                   // the last report had consumers
	reported  uint64                 // on the leader, the deliveries that reports have covered
	peers     map[string]peerReaders // on the leader, the consumers of other nodes, by node name
}

type peerReaders struct {
	consumers int
	at        time.Time
}

// CountConsumers changes the number of this node's consumers that read the stream by offset. A front end must also
// list them; see frontend.Handler.
func (st *Stream) CountConsumers(delta int64) {
	st.ref.Load().streamUsage().consumers.Add(delta)
	st.b.totals.streamsInUse.Store(true)
}

// CountHolds changes the number of clients that may resume reading without notice. They make if-unused fail, but are
// not consumers.
func (st *Stream) CountHolds(delta int64) { st.ref.Load().streamUsage().holds.Add(delta) }

// CountRead adds messages that were read by offset to the totals of the stream, its virtual host and the node.
func (st *Stream) CountRead(p Protocol, n uint64) {
	q := st.ref.Load()
	q.streamUsage().delivered.Add(n)
	q.vhost.read[p].Add(n)
	if inUse := &st.b.totals.streamsInUse; !inUse.Load() {
		inUse.Store(true)
	}
}

// CountPublished adds messages that a client has sent to the totals of the stream's virtual host and the node.
func (st *Stream) CountPublished(p Protocol, n uint64, withConfirms bool) {
	c := &st.ref.Load().vhost.counts[p]
	if c.published.Add(n); withConfirms {
		c.withConfirms.Add(n)
	}
}

// CountConfirmed is CountPublished for their confirms.
func (st *Stream) CountConfirmed(p Protocol, n uint64) {
	st.ref.Load().vhost.counts[p].confirmed.Add(n)
}

func (q *queueRef) streamUsage() *streamUsage {
	if q.usage.Load() == nil {
		q.usage.CompareAndSwap(nil, &streamUsage{peers: map[string]peerReaders{}})
	}
	return q.usage.Load()
}

// ReaderFinder is implemented by a Cluster whose other nodes can read a stream from their own replicas.
type ReaderFinder interface {
	// PeerReaders returns the result of PeerBackend.HasReaders on each other node, by node name. It omits
	// the nodes that are down, and waits for a few seconds at most.
	PeerReaders(id uint64) map[string]bool
}

// HasReaders reports whether a client of this node reads a stream by offset. It may block.
func (pb PeerBackend) HasReaders(id uint64) bool {
	pb.b.mu.RLock()
	st := pb.b.streams[id]
	pb.b.mu.RUnlock()
	if st == nil {
		return false
	}
	q := st.ref.Load()
	return q.streamUsage().hasLocalReaders() || groupMayRead(&pb.b.opt, q)
}

// MayHaveReaders reports whether readers by offset or Kafka groups would make if-unused fail for a stream that this
// node leads. It asks the other nodes, and so may block.
func (r QueueRef) MayHaveReaders() bool {
	var peers map[string]bool
	if c, ok := r.vw.opt.Cluster.(ReaderFinder); ok {
		peers = c.PeerReaders(r.q.ID())
	}
	return r.q.streamUsage().hasReaders(peers, r.vw.opt.Clock.Now()) || groupMayRead(r.vw.opt, r.q)
}

// groupMayRead covers the members of Kafka groups that do not fetch at the moment. It blocks only if the virtual host
// has a group stream.
func groupMayRead(o *Options, q *queueRef) bool {
	return o.GroupMayRead != nil && o.GroupMayRead(q.Options().VHost, q.ID())
}

func (u *streamUsage) hasLocalReaders() bool { return u.consumers.Load() > 0 || u.holds.Load() > 0 }

// hasReaders reports whether any node has a reader. For a node that is not in current, the last report counts.
func (u *streamUsage) hasReaders(current map[string]bool, now time.Time) bool {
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
func (vw *Views) TakeStreamReports() map[string][]StreamReport {
	if !vw.totals.streamsInUse.Swap(false) {
		return nil
	}
	reports := map[string][]StreamReport{}
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	for _, v := range vw.vhosts {
		for _, q := range v.queues {
			u := q.usage.Load()
			if u == nil {
				continue
			}
			if u.consumers.Load() > 0 { // reports expire, and the leader can change
				vw.totals.streamsInUse.Store(true)
			}
			leader := vw.nodes.leaderNameLocked(q.def)
			if r, due := u.takeReport(leader == vw.opt.NodeName); due && leader != "" {
				r.VHost, r.Name, r.ID = v.name, q.def.Name, q.def.ID
				reports[leader] = append(reports[leader], r)
			}
		}
	}
	return reports
}

// takeReport returns the counts of a report, and whether it must be sent.
func (u *streamUsage) takeReport(leads bool) (r StreamReport, due bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.Consumers, r.Delivered = int(u.consumers.Load()), u.delivered.Swap(0)
	if leads {
		u.reported += r.Delivered
		return r, false
	}
	u.reported = 0 // like all counters of a queue, it starts again with each leadership
	due, u.announced = u.announced || r.Consumers > 0 || r.Delivered > 0, r.Consumers > 0
	return r, due
}

// AcceptStreamReport records the report of another node, if this node leads the stream.
func (vw *Views) AcceptStreamReport(node string, r StreamReport) {
	q := vw.findStream(r.VHost, r.Name, r.ID)
	if q == nil || q.localQueue() == nil {
		return
	}
	u, now := q.streamUsage(), vw.opt.Clock.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.reported += r.Delivered
	u.peers[node] = peerReaders{r.Consumers, now}
}

// findStream returns a stream, or nil if it no longer exists.
func (vw *Views) findStream(vhost, name string, id uint64) *queueRef {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	if v := vw.vhosts[vhost]; v != nil {
		if q := v.queues[name]; q != nil && q.def.ID == id && q.IsStream() {
			return q
		}
	}
	return nil
}

// usageOf returns the usage of a queue, or nil if it has none.
func (vw *Views) usageOf(q *queue.Queue) *streamUsage {
	if !q.IsStream() {
		return nil
	}
	if ref := vw.findStream(q.Options().VHost, q.Options().Name, q.ID()); ref != nil {
		return ref.usage.Load()
	}
	return nil
}

// StreamView holds the fields of a QueueView that only a stream has. It is zero unless this node
// hosts or leads the stream.
type StreamView struct {
	// Start is the oldest retained offset, and End is the offset after the last committed message.
	Start, End uint64
	Stable     uint64       // where readers stop; below End while a Kafka transaction is open
	Aborts     int          // see stream.MaxAborts
	Jumps      stream.Jumps // that end after Start
	// PeerReaders is the number of consumers that read by offset on each other node that has any.
	PeerReaders map[string]int
}

// readStats sets the statistics of a view. They need the queue's own mutex, so mu must not be held.
func (vw *Views) readStats(v *QueueView) {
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
	v.Stream.Stable, v.Stream.Aborts = max(status.Stable, status.Start), store.Aborts()
	v.Stream.Jumps = store.Jumps().After(status.Start)
	u := v.usage
	if u == nil {
		return
	}
	now := vw.opt.Clock.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	delivered := u.reported + u.delivered.Load()
	v.Delivered, v.NoAck = v.Delivered+delivered, v.NoAck+delivered
	v.Consumers += int(u.consumers.Load())
	for node, p := range u.peers {
		if p.isReading(now) {
			if v.Stream.PeerReaders == nil {
				v.Stream.PeerReaders = map[string]int{}
			}
			v.Consumers, v.Stream.PeerReaders[node] = v.Consumers+p.consumers, p.consumers
		}
	}
}

// OpenTransactions is stream.Store.OpenTransactions for a stream that this node hosts or leads, and otherwise nil.
func (r QueueRef) OpenTransactions() []stream.Outcome {
	if q := r.q.localQueue(); q != nil && q.IsStream() {
		if store := q.StreamStore(); store != nil {
			return store.OpenTransactions()
		}
	}
	return nil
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
