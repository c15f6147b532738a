package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// tenure is the time in which this node serves a replicated queue. It is the queue's Host: what that asks for
// waits until its messages are restored, and is ignored from Retire on.
type tenure struct {
	b  *Broker
	of *replicated
	as wish // how the queue was made

	guests func(node uint64) map[uint32]queue.Holding // see Served; set before others find the queue

	state  stateKey                    // which state queue this is; zero for an ordinary queue
	leader atomic.Pointer[stateLeader] // the logic that runs on a state queue

	// acting is held for reading while something is published for the queue, and for writing when the tenure
	// ends. Then no queue is locked.
	acting sync.RWMutex

	mu      sync.Mutex // guards the following fields; taken after the queue's mutex
	stage   stage
	asked   asked         // before the queue has begun
	over    chan struct{} // closed at the end
	busy    bool          // dead letters are under way
	letters []queue.Chore // those that may be published now
}

// stage is how far a tenure is.
type stage uint8

const (
	restoring stage = iota
	begun
	ended
)

// asked is what a queue has asked its Host for.
type asked struct {
	outside, page bool
	at            time.Time
}

func newTenure(b *Broker, of *replicated, as wish) *tenure {
	return &tenure{b: b, of: of, as: as, over: make(chan struct{})}
}

// tenureOf returns the tenure of a queue that Serve has made, nil for any other one.
func tenureOf(q *queue.Queue) *tenure {
	t, _ := q.Options().Host.(*tenure)
	return t
}

// Outside implements queue.Host.
func (t *tenure) Outside(q *queue.Queue) {
	t.pass(func() { t.asked.outside = true }, func(h *host) { h.Outside(q) })
}

// Arm implements queue.Host.
func (t *tenure) Arm(q *queue.Queue, at time.Time) {
	t.pass(func() { t.asked.at = at }, func(h *host) { h.Arm(q, at) })
}

// Fetch implements queue.Host.
func (t *tenure) Fetch(q *queue.Queue) {
	t.pass(func() { t.asked.page = true }, func(h *host) { h.Fetch(q) })
}

// Archive implements queue.Host. Only streams call it, and these have no replicas.
func (t *tenure) Archive(*queue.Queue) {}

// pass gives on what the queue asks for, or notes it for later.
func (t *tenure) pass(note func(), ask func(*host)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch t.stage {
	case restoring:
		note()
	case begun:
		ask(t.b.host)
	}
}

// begin gives on what the queue has asked for so far.
func (t *tenure) begin(q *queue.Queue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stage != restoring {
		return
	}
	t.stage = begun
	if t.asked.outside {
		t.b.host.Outside(q)
	}
	if t.asked.page {
		t.b.host.Fetch(q)
	}
	if !t.asked.at.IsZero() {
		t.b.host.Arm(q, t.asked.at)
	}
}

// end ends the tenure. It waits until nothing is published any more.
func (t *tenure) end(q *queue.Queue) {
	t.acting.Lock()
	t.mu.Lock()
	first := t.stage != ended
	t.stage, t.letters = ended, nil
	busy := t.busy
	t.busy = false
	t.mu.Unlock()
	t.acting.Unlock()
	if !first {
		return
	}
	close(t.over)
	if l := t.stateLeader(); l != nil {
		l.close()
	}
	t.b.host.Arm(q, time.Time{})
	if busy {
		t.b.host.outside.release()
	}
}

// act runs f if the tenure has not ended, which then waits for f. It returns false if it has.
func (t *tenure) act(f func()) bool {
	t.acting.RLock()
	defer t.acting.RUnlock()
	if t.ended() {
		return false
	}
	f()
	return true
}

func (t *tenure) ended() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stage == ended
}

// ask calls then when the replicas have all that the queue has written so far: until now this node has served it.
// It returns false, and does not call then, if that is known already. Nobody hears of it when the tenure ends before.
func (t *tenure) ask(q *queue.Queue, then func()) (waits bool) {
	log := q.Options().Log
	return !log.Notify(log.Begin().Commit(), whenDurable(then))
}

// confirm is ask for those who can wait. It returns false if the tenure ends before.
func (t *tenure) confirm(q *queue.Queue) bool {
	done := make(chan struct{})
	if !t.ask(q, func() { close(done) }) {
		return !t.ended()
	}
	select {
	case <-done:
		return true
	case <-t.over:
		return false
	}
}
