package broker

import (
	"sync"

	"github.com/leveretmq/leveret/queue"
)

// Confirms tracks the publisher confirms of one channel. Publishes are numbered from 1. Unconfirmed
// publishes are grouped into runs that become durable together, oldest first.
type Confirms struct {
	b        *Broker
	vhost    *vhost
	protocol Protocol
	ready    func()
	// dependency is, in a cluster, the ticket of the last metadata change that the next publishes
	// depend on. Only the publisher's goroutine uses it.
	dependency uint64
	// lastAborted is the value of committer.lastAborted before the first of those publishes was
	// routed. Only the publisher's goroutine uses it.
	lastAborted uint64

	// mu guards the following fields. The only callback that runs with it held is Take's emit.
	mu              sync.Mutex
	runs            []confirmRun
	last            uint64 // number of the last publish
	pushed          uint64 // highest number that is in a run
	acked           uint64 // highest number that Take has acked or nacked
	waiting         bool   // the log will call Durable
	closed          bool
	hasRemoteWrites bool // a run may be waiting for other nodes

	confirmed uint64 // publishes confirmed with basic.ack
}

// confirmRun covers the publishes after the previous run, up to number last. It is confirmed once
// the log is durable past pos and the metadata change with the given ticket is stored. If refused
// is set, the run gets basic.nack instead, because a queue did not accept the message. A refused
// run still waits for the earlier runs, because the multiple flag covers all earlier publishes.
type confirmRun struct {
	last, pos, ticket uint64
	refused           bool
	remote            *remoteWrite // nil if all queues are local, or the write is done
}

// remoteWrite is a write that other nodes must acknowledge before a run is confirmed.
type remoteWrite struct {
	*queue.PendingWrite
	before uint64 // number of the last publish before those in the write
}

// SelectConfirms handles confirm.select, after which the next publish has number 1. ready is
// called, on any goroutine, when Confirms.Take has something to send.
func (p *Publisher) SelectConfirms(ready func()) {
	if p.confirms == nil {
		p.confirms = &Confirms{b: p.s.b, vhost: p.s.vhost, protocol: p.protocol, ready: ready}
		p.checksRoutes = p.s.b.opt.MetadataLog != nil
	}
}

// Confirms returns nil until SelectConfirms is called.
func (p *Publisher) Confirms() *Confirms { return p.confirms }

// add records n publishes that are in the log at or before pos. pos is 0 if there is no log write
// to wait for. refused lists the publishes that a queue did not accept, counted from 1. write is
// the part that other nodes must store, or nil. add returns true if Take has something to send now,
// and does not call ready in that case.
func (c *Confirms) add(n, pos uint64, refused []uint32, write *queue.PendingWrite) bool {
	if n == 0 {
		return false
	}
	run := confirmRun{pos: pos}
	// A crash would lose a queue whose definition is not stored yet, along with its messages.
	if c.b.opt.MetadataLog != nil {
		run.ticket = c.dependency
	} else if t := c.b.commits.currentTicket(); t > c.b.commits.lastStored.Load() {
		run.ticket = t
	}
	c.mu.Lock()
	if write != nil {
		run.remote, c.hasRemoteWrites = &remoteWrite{write, c.last}, true
	}
	if waiting := len(c.runs); waiting > 0 {
		// Runs are confirmed in order, so this run waits for the earlier ones anyway. Giving it the
		// highest position means that only the newest run has to be watched.
		run.pos = max(run.pos, c.runs[waiting-1].pos)
	}
	for _, tag := range refused {
		c.push(run, c.last+uint64(tag)-1, false)
		c.push(run, c.last+uint64(tag), true)
	}
	c.last += n
	c.push(run, c.last, false)
	c.mu.Unlock()
	if run.ticket > 0 {
		c.b.commits.whenStored(run.ticket, func() { c.OnDurable(0) })
	}
	if write != nil {
		write.OnDone(func() { c.OnDurable(0) })
	}
	return c.wait()
}

// push adds a run that ends with publish number last, unless there already is one. c.mu must be
// held.
func (c *Confirms) push(run confirmRun, last uint64, refused bool) {
	if last == c.pushed {
		return
	}
	c.pushed = last
	run.last, run.refused = last, refused
	c.runs = append(c.runs, run)
}

// wait asks the log to call Durable once the newest run is durable, which covers all runs. It
// returns true if there is nothing to wait for.
func (c *Confirms) wait() bool {
	c.mu.Lock()
	if c.closed || c.waiting || len(c.runs) == 0 {
		c.mu.Unlock()
		return false
	}
	pos := c.runs[len(c.runs)-1].pos
	single := c.last == c.acked+1 // the client may be waiting for each confirm, so try to sync inline
	c.waiting = pos > 0
	c.mu.Unlock()
	if pos > 0 && !(single && c.b.opt.Log.TrySyncInline(pos)) && !c.b.opt.Log.Notify(pos, c) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = false
	return !c.closed
}

// OnDurable is called when a log position, remote write or metadata change that a run waits for is
// complete.
func (c *Confirms) OnDurable(uint64) {
	c.mu.Lock()
	c.waiting = false
	closed := c.closed
	c.mu.Unlock()
	if !closed {
		c.ready()
	}
}

// Take calls emit, in order, for the confirms that can be sent now. The connection's writer calls
// Take under its own locks, so emit must not call back into Confirms.
func (c *Confirms) Take(emit func(tag uint64, multiple, ack bool)) {
	durable := ^uint64(0)
	if c.b.opt.Log != nil {
		durable = c.b.opt.Log.Durable()
	}
	stored := c.b.commits.lastStored.Load()
	c.mu.Lock()
	if c.hasRemoteWrites {
		c.resolveRemoteWrites()
	}
	if c.b.opt.MetadataLog != nil {
		c.nackAborted()
	}
	n := 0
	for ; n < len(c.runs) && c.runs[n].remote == nil && (c.runs[n].pos == 0 || c.runs[n].pos < durable) &&
		c.runs[n].ticket <= stored; n++ {
		if n > 0 && c.runs[n].refused != c.runs[n-1].refused {
			c.emit(&c.runs[n-1], emit)
		}
	}
	if n > 0 {
		c.emit(&c.runs[n-1], emit)
	}
	c.runs = c.runs[:copy(c.runs, c.runs[n:])]
	// Remote writes and the metadata store call Durable themselves. Waiting again for a position
	// that is already durable would call Take in a busy loop until they complete.
	more := len(c.runs) > 0 && !c.waiting && c.runs[len(c.runs)-1].pos >= durable
	c.mu.Unlock()
	if more {
		c.rewait()
	}
}

// resolveRemoteWrites applies the results of completed remote writes. It splits their runs into
// publishes that all queues accepted and publishes that get a nack. c.mu must be held.
func (c *Confirms) resolveRemoteWrites() {
	runs, last := make([]confirmRun, 0, len(c.runs)), c.acked
	c.hasRemoteWrites = false
	for _, r := range c.runs {
		if r.remote != nil {
			refused, lost, acked := r.remote.Result()
			if !acked {
				c.hasRemoteWrites = true
				runs, last = append(runs, r), r.last
				continue
			}
			before := r.remote.before
			r.remote, r.refused = nil, r.refused || lost
			for _, tag := range refused {
				n := before + uint64(tag)
				if n <= last || n > r.last || r.refused {
					continue
				}
				if n > last+1 {
					runs = append(runs, confirmRun{last: n - 1, pos: r.pos, ticket: r.ticket})
				}
				runs, last = append(runs, confirmRun{last: n, pos: r.pos, ticket: r.ticket, refused: true}), n
			}
		}
		if r.last > last {
			runs, last = append(runs, r), r.last
		}
	}
	c.runs = runs
}

// nackAborted marks the runs as refused whose routes depend on an aborted metadata change. c.mu
// must be held.
func (c *Confirms) nackAborted() {
	for i := range c.runs {
		if r := &c.runs[i]; r.ticket > 0 && c.b.commits.isAborted(r.ticket) {
			r.ticket, r.refused = 0, true
		}
	}
}

// emit acks or nacks all outstanding publishes up to the end of r. c.mu must be held.
func (c *Confirms) emit(r *confirmRun, emit func(tag uint64, multiple, ack bool)) {
	emit(r.last, r.last > c.acked+1, !r.refused)
	if !r.refused {
		c.confirmed += r.last - c.acked
		c.vhost.counts[c.protocol].confirmed.Add(r.last - c.acked)
	}
	c.acked = r.last
}

// rewait is like wait, for the runs that remain after Take. It never calls ready on the calling
// goroutine, because Take runs under the writer's locks.
func (c *Confirms) rewait() {
	c.mu.Lock()
	var pos uint64
	if len(c.runs) > 0 && !c.waiting {
		pos = c.runs[len(c.runs)-1].pos
	}
	c.waiting = c.waiting || pos > 0
	c.mu.Unlock()
	if pos > 0 && c.b.opt.Log.Notify(pos, c) {
		c.b.commits.await(pos, func(error) { c.OnDurable(0) })
	}
}

func (c *Confirms) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
}
