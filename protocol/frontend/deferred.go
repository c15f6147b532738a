package frontend

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
)

const (
	// maxDeferredBytes is the size of a connection's deferred frames from which the reader stops reading.
	maxDeferredBytes = 1 << 20
	// A frame also counts deferredOverhead, laneOverhead for each lane, and fetchOverhead while it has a goroutine.
	deferredOverhead = 256
	laneOverhead     = 64
	fetchOverhead    = 2 << 10
)

// Step tries to handle a frame, on the reader. If the frame must wait for a backend, Step changes nothing and returns
// the function that waits. It is then called again with the same Preauthorization. An error closes the connection.
type Step func(*broker.Preauthorization) (fetch func(context.Context), err error)

// Deferred holds the frames of a connection that wait for an authorization backend, and the frames that must not
// overtake them. It is for protocols that have no channel to park.
//
// The protocol states its ordering rules as lanes, of type L: frames that share a lane are handled in order, and all
// others are independent. The reader owns a Deferred. It must call Run after Add, and between two frames whenever
// Ready is true. It is woken when Ready becomes true.
type Deferred[L comparable] struct {
	c     *Conn
	flush func()
	last  map[L]*deferredFrame[L] // the newest frame in each lane
	bytes int                     // counted in MemoryBudgets.BlockedPublishes; 0 if there is no frame

	hasReady atomic.Bool   // len(ready) > 0
	fetched  chan struct{} // has capacity 1; signalled after a fetch
	mu       sync.Mutex    // guards ready
	ready    []*deferredFrame[L]
}

type deferredFrame[L comparable] struct {
	step      Step
	lanes     []L
	bytes     int
	decisions broker.Preauthorization
	fetching  bool
	ahead     int                 // how often the frame is listed in the field behind of other frames
	behind    []*deferredFrame[L] // the next frame in each lane
}

// NewDeferred returns an empty Deferred. flush commits the work of earlier frames before the reader waits.
func NewDeferred[L comparable](c *Conn, flush func()) *Deferred[L] {
	return &Deferred[L]{c: c, flush: flush, fetched: make(chan struct{}, 1)}
}

// Empty reports whether no frame is deferred. d may be nil.
func (d *Deferred[L]) Empty() bool { return d == nil || d.bytes == 0 }

// Ready reports whether Run has a frame to handle. d may be nil.
func (d *Deferred[L]) Ready() bool { return !d.Empty() && d.hasReady.Load() }

// HasRoom reports whether a further frame of size bytes would stay within the limit. d may be nil.
func (d *Deferred[L]) HasRoom(size int) bool {
	return d != nil && d.bytes+size <= d.budget().PerClient(maxDeferredBytes)
}

// Holds reports whether a new frame in these lanes must be deferred behind an earlier one.
func (d *Deferred[L]) Holds(lanes []L) bool {
	return !d.Empty() && slices.ContainsFunc(lanes, func(l L) bool { return d.last[l] != nil })
}

// Add defers a frame of size bytes. step must not refer to the read buffer. A Step may call Add.
func (d *Deferred[L]) Add(lanes []L, size int, step Step) {
	f := &deferredFrame[L]{step: step, lanes: lanes, bytes: size + deferredOverhead + laneOverhead*len(lanes)}
	if d.count(f.bytes); d.last == nil {
		d.last = map[L]*deferredFrame[L]{}
	}
	for _, l := range lanes {
		if before := d.last[l]; before != nil && before != f {
			before.behind = append(before.behind, f)
			f.ahead++
		}
		d.last[l] = f
	}
	if f.ahead == 0 {
		d.push(f)
	}
}

func (d *Deferred[L]) budget() *broker.Budget {
	return &d.c.acceptor.opt.Broker.Budgets.BlockedPublishes
}

func (d *Deferred[L]) count(bytes int) {
	d.budget().Add(bytes)
	if d.bytes += bytes; d.bytes == 0 {
		d.last = nil
	}
	d.c.deferring = d.bytes > 0
}

func (d *Deferred[L]) push(f *deferredFrame[L]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ready = append(d.ready, f)
	d.hasReady.Store(true)
}

func (d *Deferred[L]) takeReady() (ready []*deferredFrame[L]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	ready, d.ready = d.ready, nil
	d.hasReady.Store(false)
	return ready
}

// Run handles the frames that no longer have to wait, and stalls while the others exceed their limit. d may be nil.
func (d *Deferred[L]) Run() error {
	if d.Empty() {
		return nil
	}
	return d.runDownTo(d.budget().PerClient(maxDeferredBytes))
}

// Drain stalls until all frames are handled. d may be nil.
func (d *Deferred[L]) Drain() error { return d.runDownTo(0) }

func (d *Deferred[L]) runDownTo(limit int) error {
	for {
		if err := d.runReady(); err != nil || d.Empty() || d.bytes <= limit {
			return err
		}
		d.flush()
		if err := d.c.awaitBackend(d.fetched, func() bool { return !d.Ready() }); err != nil {
			return err
		}
	}
}

func (d *Deferred[L]) runReady() error {
	for d.Ready() {
		for _, f := range d.takeReady() {
			if err := d.try(f); err != nil {
				d.count(-d.bytes) // no frame may follow the one that has failed
				return err
			}
		}
	}
	return nil
}

func (d *Deferred[L]) try(f *deferredFrame[L]) error {
	if f.fetching {
		d.c.in.EndOperation()
		d.count(-fetchOverhead)
	}
	fetch, err := f.step(&f.decisions)
	if err != nil {
		return err
	}
	if f.fetching = fetch != nil; f.fetching {
		d.c.in.BeginOperation()
		d.count(fetchOverhead)
		ctx := d.c.backendContext()
		d.c.Go(func() {
			fetch(ctx)
			d.push(f)
			Signal(d.fetched)
			d.c.in.Wake()
		})
		return nil
	}
	for _, l := range f.lanes {
		if d.last[l] == f {
			delete(d.last, l)
		}
	}
	for _, next := range f.behind {
		if next.ahead--; next.ahead == 0 {
			d.push(next)
		}
	}
	d.count(-f.bytes)
	return nil
}

// Finish ends Handler.Serve, which must return its result instead of cause. It still handles the deferred frames,
// because a client may publish and then close its socket or reconnect, without waiting for a response. It drops them
// after an error of the client, a forced close or the expiry of the login, and if the backend takes too long. d may be
// nil.
func (d *Deferred[L]) Finish(cause error) error {
	if d.Empty() {
		return cause
	}
	defer func() { d.count(-d.bytes) }()
	if cause == errAbandoned || !IsDisconnect(cause) && !errors.Is(cause, d.c.Failure()) {
		return cause
	}
	for start := time.Now(); time.Since(start) < d.c.finishTimeout(); {
		if err := d.runReady(); err != nil {
			return err
		}
		if d.flush(); d.Empty() {
			break
		}
		d.c.out.Flush()
		select {
		case <-d.fetched:
		case <-time.After(stallInterval):
		}
	}
	return cause
}

// finishTimeout returns how long Deferred.Finish may take.
func (c *Conn) finishTimeout() time.Duration {
	switch _, expired := c.checkExpiry(time.Now()); {
	case expired != nil, c.refused.Load(), c.acceptor.ctx.Err() != nil, errors.As(c.Failure(), new(Forced)):
		return 0
	case c.Failure() != nil: // the client's next connection may be waiting
		return c.Timeouts().Close
	}
	return max(c.Timeouts().Abandoned, clientCheckDelay)
}
