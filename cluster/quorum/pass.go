package quorum

import (
	"runtime"
	"slices"
	"sync"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	pb "go.etcd.io/raft/v3/raftpb"
)

// With many active queues, a round often has a single message. The rounds of different queues still share their system
// calls, because a node processes all replicas that have input in one pass: those with a message in one read from
// another node, those whose fsync has completed, and on a busy node those that start a round. A pass waits for no
// further input.

// pass collects the output of several replicas. One goroutine uses it.
type pass struct {
	syncs     []syncRequest
	peers     []framing.Buffered // have unflushed Raft messages
	committed []*replica         // have commit callbacks
	loopbacks []*loopback        // may have confirms and deliveries; see loopback.deferWakeup
}

type syncRequest struct {
	r   *replica
	pos uint64
}

var passPool = sync.Pool{New: func() any { return new(pass) }}

// minParallelWork is the number of inputs that are worth another goroutine.
const minParallelWork = 32

// runPass calls step for each input, with the lock of its replica held, and in order for each replica. A large pass
// uses several cores. If mayBlock is set, the caller also serves the local clients, which can wait for a queue's mutex.
// The caller must hold no lock.
func runPass[T any](inputs []T, replicaOf func(T) *replica, step func(T), mayBlock bool) {
	if len(inputs) < 2*minParallelWork {
		p := passPool.Get().(*pass)
		for _, in := range inputs {
			p.step(replicaOf(in), func() { step(in) })
		}
		p.finish(mayBlock)
		return
	}
	var workers sync.WaitGroup
	parts := uint64(min(len(inputs)/minParallelWork, runtime.GOMAXPROCS(0)))
	for part := range parts {
		workers.Go(func() {
			p := passPool.Get().(*pass)
			for _, in := range inputs {
				if r := replicaOf(in); r.id*goldenRatio>>32%parts == part {
					p.step(r, func() { step(in) })
				}
			}
			p.finish(mayBlock)
		})
	}
	workers.Wait()
}

// goldenRatio spreads queue IDs, which may have any stride, by Fibonacci hashing.
const goldenRatio = 0x9e3779b97f4a7c15

// eachReplica is runPass for the driver. step may be nil.
func eachReplica(replicas []*replica, step func(*replica)) {
	if step == nil {
		step = func(*replica) {}
	}
	runPass(replicas, func(r *replica) *replica { return r }, step, false)
}

// step is replica.withRaft within a pass.
func (p *pass) step(r *replica, f func()) {
	if r.stream != nil { // it may write files, for which the other replicas must not wait
		p.flush(false)
		r.withRaft(f)
		return
	}
	if !r.mu.TryLock() {
		p.flush(false)
		r.mu.Lock()
	}
	p.stepLocked(r, f)
	if len(r.callbacks) > 0 {
		p.committed = append(p.committed, r)
	}
	r.mu.Unlock()
}

func (p *pass) stepLocked(r *replica, f func()) {
	r.pass = p
	r.withRaftLocked(f)
	r.pass = nil
}

// expectLocalFrames makes the pass handle the frames that a leader is about to send to this node's clients.
func (p *pass) expectLocalFrames(r *replica) {
	if t := r.n.tracker(r.id); t != nil {
		t.loopback.deferWakeup()
		p.loopbacks = append(p.loopbacks, &t.loopback)
	}
}

// send queues a Raft message for the next flush.
func (p *pass) send(to framing.Buffered, kind byte, urgent bool, encode func([]byte) []byte) error {
	if !slices.Contains(p.peers, to) {
		p.peers = append(p.peers, to)
	}
	return to.SendBuffered(kind, urgent, encode)
}

// flush passes on the output so far. Clients come last, so that other nodes and the disk work in the meantime.
func (p *pass) flush(mayBlock bool) {
	for _, to := range p.peers {
		to.Flush()
	}
	for _, s := range p.syncs {
		if s.r.n.log.Notify(s.pos, s.r) {
			s.r.n.wake(s.r)
		}
	}
	for _, r := range p.committed {
		if !r.mu.TryLock() {
			r.n.clientWork.add(r.runCallbacks)
			continue
		}
		r.mu.Unlock()
		r.runCallbacks()
	}
	for _, l := range p.loopbacks {
		l.drain(mayBlock)
	}
	*p = pass{emptied(p.syncs), emptied(p.peers), emptied(p.committed), emptied(p.loopbacks)}
}

func emptied[T any](s []T) []T { return slices.Delete(s, 0, len(s)) }

// finish ends the pass.
func (p *pass) finish(mayBlock bool) {
	p.flush(mayBlock)
	passPool.Put(p)
}

// requestSync makes the message store call OnDurable when the replica's writes are durable. If they already are,
// processReady notices. r.mu must be held.
func (r *replica) requestSync() {
	if r.pass == nil {
		r.n.log.Notify(r.last.pos, r)
	} else if r.last.pos >= r.n.log.Durable() {
		r.pass.syncs = append(r.pass.syncs, syncRequest{r, r.last.pos})
	}
}

// Inbox collects the Raft messages of one read from another node. The zero value is ready to use by one goroutine.
type Inbox struct{ messages []receivedMessage }

// receivedMessage is a Raft message from the node from for the local replica r.
type receivedMessage struct {
	r    *replica
	from uint64
	m    *pb.Message
}

// Add is like Node.Handle for a KindRaft frame, but the message takes effect in Flush.
func (in *Inbox) Add(n *Node, from uint64, body []byte) error {
	r := newReader(body)
	return in.add(n, from, r.Uvarint(), r)
}

// Flush processes the collected messages. It must precede any other frame or event from the same node.
func (in *Inbox) Flush() {
	if len(in.messages) > 0 {
		runPass(in.messages, func(m receivedMessage) *replica { return m.r },
			func(m receivedMessage) { m.r.stepMessage(m.from, m.m) }, true)
		in.messages = emptied(in.messages)
	}
}
