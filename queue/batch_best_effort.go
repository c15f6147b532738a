package queue

import (
	"sync"
	"sync/atomic"
)

// BestEffort is shared by queues that may lose messages, and so have no say in the outcome of a publish. A batch
// treats such a queue as having accepted every message: it reports no refusal, and waits neither for the queue's node
// nor for capacity. Consumers and settlements work as for any queue. The zero value is ready to use.
type BestEffort struct {
	dropped atomic.Uint64

	mu       sync.Mutex  // guards the fields below; no other lock is taken while it is held
	inFlight map[any]int // unacknowledged bytes by Remote.Peer
	total    int         // the sum of inFlight
}

const (
	// maxBestEffortBytes limits BestEffort.total, because no backpressure does. A peer may use only as much as is still
	// free, so peers that have stalled leave room for the others, and a single peer gets half.
	maxBestEffortBytes = 64 << 20
	// writeOverhead and targetOverhead estimate what a write and each copy of a message add to the payloads.
	writeOverhead, targetOverhead = 256, 8
)

// Dropped returns the number of messages that a full queue has refused, or that its node has not acknowledged. A
// message counts once for each queue.
func (e *BestEffort) Dropped() uint64 { return e.dropped.Load() }

// send sends a best-effort part, or drops it if too much is in flight.
func (e *BestEffort) send(p PeerBatch) {
	size, copies := p.measure()
	peer := p.part.peer
	if !e.reserve(peer, size) {
		e.dropped.Add(copies)
		return
	}
	write := &PendingWrite{outstanding: 1}
	write.OnDone(func() {
		e.release(peer, size)
		if _, failed, _ := write.Result(); failed { // the queue's node counts what it refuses
			e.dropped.Add(copies)
		}
	})
	p.part.remote.SendBatch(p, write)
}

// measure returns the memory that a best-effort part needs while it is in flight, and its pairs of message and queue.
func (p PeerBatch) measure() (size int, copies uint64) {
	p.Each(func(m *Message, _ Sequence, to []*Queue) {
		size += opOverhead + m.payloadSize() + len(to)*targetOverhead
		copies += uint64(len(to))
	}, nil)
	return size + writeOverhead, copies
}

// reserve reports whether a write may be sent. A peer that has acknowledged everything always gets one.
func (e *BestEffort) reserve(peer any, size int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if used := e.inFlight[peer]; used > 0 && used >= maxBestEffortBytes-e.total {
		return false
	}
	if e.inFlight == nil {
		e.inFlight = map[any]int{}
	}
	e.inFlight[peer] += size
	e.total += size
	return true
}

func (e *BestEffort) release(peer any, size int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.total -= size
	if e.inFlight[peer] -= size; e.inFlight[peer] == 0 {
		delete(e.inFlight, peer)
	}
}
