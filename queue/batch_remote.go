package queue

import (
	"slices"
	"sync"
)

// PeerBatch is the part of a batch that is addressed to the queues of one other node.
type PeerBatch struct {
	b          *Batch
	peer       any
	bestEffort bool
}

// Each visits the peer's operations in batch order. It calls publish for each message with its
// sequence and target queues, and settle for each settlement. The arguments are valid only during the call.
func (p PeerBatch) Each(
	publish func(m *Message, s Sequence, to []*Queue), settle func(c *Consumer, kind Kind, from, to uint64),
) {
	var to []*Queue
	for i := range p.b.ops {
		o := &p.b.ops[i]
		switch {
		case o.c != nil:
			if p.settles(o.c) && o.kind != doAnnotate {
				settle(o.c, o.kind, o.from, o.to)
			}
		case o.kind == doEnqueue:
			if o.perTarget {
				p.eachTarget(o, publish)
				continue
			}
			to = to[:0]
			for _, q := range p.b.targets[o.to:o.end] {
				if p.publishesTo(q) {
					to = append(to, q)
				}
			}
			if len(to) > 0 {
				publish(&p.b.msgs[o.from], p.b.sequenceOf(o), to)
			}
		}
	}
}

// SizeHint estimates the bytes that an encoding of the peer's operations needs. It returns 0 if the
// batch affects several queues, because most of the batch may then be for other peers.
func (p PeerBatch) SizeHint() int {
	if len(p.b.queues) > 1 {
		return 0
	}
	return p.b.SizeHint()
}

// Deferrable reports whether the batch was marked with Batch.Deferrable.
func (p PeerBatch) Deferrable() bool { return p.b.deferrable }

// BestEffort reports whether the part consists of publishes to best-effort queues. BestEffort limits such parts, and
// they must not make the peer's other queues congested.
func (p PeerBatch) BestEffort() bool { return p.bestEffort }

func (p PeerBatch) publishesTo(q *Queue) bool {
	return p.bestEffort == (q.opt.BestEffort != nil) && p.hosts(q)
}

func (p PeerBatch) settles(c *Consumer) bool { return !p.bestEffort && p.hosts(c.q) }

// hosts reports whether q is a proxy for a queue on this peer.
func (p PeerBatch) hosts(q *Queue) bool {
	proxy := q.proxy.Load()
	return proxy != nil && proxy.Peer() == p.peer
}

// PendingWrite is a future for the operations that one Commit sent to other nodes. It completes
// when every peer has either acknowledged its part or failed.
type PendingWrite struct {
	mu          sync.Mutex // guards the fields below
	outstanding int        // number of peers that have not responded yet
	failedPeers []any      // peers that went down before responding
	refused     []uint32
	callbacks   []func()
}

// Ack records that one peer has stored its part. refused holds the tags of the messages that a full
// queue refused.
func (p *PendingWrite) Ack(refused []uint32) { p.complete(refused, nil) }

// Fail records that the outcome of peer's part is unknown.
func (p *PendingWrite) Fail(peer any) { p.complete(nil, []any{peer}) }

func (p *PendingWrite) complete(refused []uint32, failedPeers []any) {
	if p == nil {
		return
	}
	p.mu.Lock()
	p.outstanding--
	p.failedPeers = append(p.failedPeers, failedPeers...)
	p.refused = append(p.refused, refused...)
	var callbacks []func()
	if p.outstanding == 0 {
		slices.Sort(p.refused)
		p.refused = slices.Compact(p.refused)
		callbacks, p.callbacks = p.callbacks, nil
	}
	p.mu.Unlock()
	for _, callback := range callbacks {
		callback()
	}
}

// Result returns the current outcome. done reports whether every peer has responded or failed;
// refused then holds, in ascending order, the tags of the messages that a full queue refused. If
// failed is true, any of the messages may have been lost.
func (p *PendingWrite) Result() (refused []uint32, failed, done bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refused, len(p.failedPeers) > 0, p.outstanding == 0
}

// FailedFor reports whether the outcome of the messages sent to the proxy q is unknown.
func (p *PendingWrite) FailedFor(q *Queue) bool {
	if q.opt.BestEffort != nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	proxy := q.proxy.Load()
	return slices.Contains(p.failedPeers, proxy.Peer()) || slices.Contains(p.failedPeers, proxy.formerPeer)
}

// OnDone calls callback when the write completes, on an arbitrary goroutine. If the write is
// already complete, OnDone calls it immediately.
func (p *PendingWrite) OnDone(callback func()) {
	p.mu.Lock()
	done := p.outstanding == 0
	if !done {
		p.callbacks = append(p.callbacks, callback)
	}
	p.mu.Unlock()
	if done {
		callback()
	}
}

// PendingWrite returns the remote writes of the last Commit, or nil if there are none to wait for.
func (b *Batch) PendingWrite() *PendingWrite { return b.pendingWrite }

// HasRemoteQueues reports whether the batch affects a queue that another node hosts.
func (b *Batch) HasRemoteQueues() bool {
	for i := range b.ops {
		if c := b.ops[i].c; c != nil && c.q.Remote() != nil {
			return true
		}
	}
	return slices.ContainsFunc(b.targets, func(q *Queue) bool { return q.Remote() != nil })
}

// sendToPeers sends each peer the operations for its queues. The queues must be unlocked.
func (b *Batch) sendToPeers() {
	var remotes []Remote
	hasBestEffort := false
	for _, q := range b.queues {
		if q.opt.BestEffort == nil {
			remotes = appendPeer(remotes, q.Remote())
		} else {
			hasBestEffort = true
		}
	}
	for i := 0; hasBestEffort && i < len(b.ops); i++ {
		if c := b.ops[i].c; c != nil {
			remotes = appendPeer(remotes, c.q.Remote())
		}
	}
	if len(remotes) > 0 {
		b.pendingWrite = &PendingWrite{outstanding: len(remotes)}
	}
	for _, r := range remotes {
		r.SendBatch(PeerBatch{b: b, peer: r.Peer()}, b.pendingWrite)
	}
	if hasBestEffort {
		b.sendBestEffort()
	}
	for _, q := range b.queues {
		if remote := q.Remote(); remote != nil && q.opt.BestEffort == nil && remote.Congested() {
			b.congested = q
		}
		q.leave() // pairs with the enter in lock
	}
	if len(b.pendingDeadLetters) > 0 {
		b.pendingWrite.OnDone(deadLetterWrite{b.pendingWrite, b.pendingDeadLetters}.finish)
		b.pendingDeadLetters = nil
	}
}

// appendPeer appends remote unless it is nil or its peer is already listed.
func appendPeer(remotes []Remote, remote Remote) []Remote {
	if remote == nil || slices.ContainsFunc(remotes, func(r Remote) bool { return r.Peer() == remote.Peer() }) {
		return remotes
	}
	return append(remotes, remote)
}
