package quorum

import (
	"math"

	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// Convert makes a running queue the first replica of a new group, as adoption does at startup
// (adopt.go). The replica takes over the queue's records in the message store, and the node's
// remote.LeaderClient takes over its consumers. The group starts when UpdateQueue is called with
// its definition. Convert returns false if the queue cannot be converted now; see
// queue.Queue.Convert.
func (n *Node) Convert(served *queue.Queue) bool {
	o := served.Options()
	own := Replica{Node: n.opts.NodeID, ID: o.ID}
	def := &Queue{ID: o.ID, VHost: o.VHost, Name: o.Name, Replicas: []Replica{own}}
	if settings := served.Settings(); served.IsStream() {
		def.Stream = new(settings.StreamLimits())
	}
	c := &conversion{r: n.newReplica(def, own, nil), client: n.LeaderClient(o.ID, o.VHost, o.Name)}
	n.convertMu.Lock()
	defer n.convertMu.Unlock()
	return served.Convert(c.client.Remote(), c)
}

// conversion receives the state of the queue during Convert. It implements queue.Successor. No
// other goroutine can reach its replica before Begin, so it takes no replica lock.
type conversion struct {
	r       *replica
	client  *remote.LeaderClient
	pending *persistence.Append // control records not yet written, or nil
	count   int                 // control records received so far
}

// maxControlsPerAppend bounds the size of an append. If the node crashes before the origin is
// written, the next startup adopts the queue with the control records that were written.
const maxControlsPerAppend = 4096

// Record implements queue.Successor.
func (c *conversion) Record(seq, pos uint64, size uint32, attr []byte) {
	c.r.state.store(seq, record{pos: pos, size: size}, attr)
}

// Control implements queue.Successor. It also writes the control record to the message store, so
// that recovery arrives at the same applied state.
func (c *conversion) Control(kind uint8, x, y uint64) {
	c.r.state.applyControl(&op{kind: kind, x: x, y: y}, originIndex, math.MaxUint64, nil)
	if c.pending == nil {
		c.pending = c.r.n.log.Begin()
	}
	c.pending.Control(kind, c.r.id, x, y)
	if c.count++; c.count%maxControlsPerAppend == 0 {
		c.flush()
	}
}

func (c *conversion) flush() {
	if c.pending != nil {
		c.pending.Commit()
		c.pending = nil
	}
}

// Begin implements queue.Successor. It writes the origin and registers the replica, which owns the
// queue's records from then on.
func (c *conversion) Begin(next uint64) {
	c.flush()
	r := c.r
	r.state.nextSeq = next
	a, t := r.n.log.Begin(), r.newTrailer(trailerOrigin, r.state.watermarks)
	rel := r.appendTrailer(a, &t)
	r.trackTrailer(a.Commit(), rel, 0)
	r.n.mu.Lock()
	defer r.n.mu.Unlock()
	r.n.replicas[r.id] = r
}

// Consumer implements queue.Successor.
func (c *conversion) Consumer(t queue.ConsumerTransfer) { c.client.Adopt(t) }
