package link

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

const (
	// stopTimeout is how long a stopping link waits for the confirms of the messages that it has published.
	stopTimeout = 5 * time.Second
	// cleanupTimeout limits the attempt to delete the queues and exchanges of a removed link. A link that has never
	// connected gets less, because a corrected link of the same name waits for it.
	cleanupTimeout      = 10 * time.Second
	shortCleanupTimeout = time.Second
	firstRetry          = 100 * time.Millisecond
)

// job is what one kind of link does. It lives as long as its runner, and only that goroutine calls it.
type job interface {
	// run connects and forwards messages. It returns errFinished if the link has done its work. If the link
	// is paused, it calls keepAlive instead of consuming.
	run(ctx context.Context) error
	// cleanUp deletes what the link has declared for itself, after the link has been removed.
	cleanUp(ctx context.Context) error
}

var errFinished = errors.New("the shovel has moved all its messages (src-delete-after)")

// runner runs one link on this node.
type runner struct {
	m      *Manager
	def    *definition
	queue  *queue.Queue // the local queue of a federated queue link
	logger *slog.Logger
	wake   signal
	status statusTracker

	// bindings holds the current bindings of a federated exchange; the manager signals bindingsChanged.
	bindings        atomic.Pointer[[]*meta.Binding]
	bindingsChanged signal

	limit limitGuard

	stop     func()          // makes the link complete its messages and exit
	abort    context.Context // ends stopTimeout after stop; the link then exits without waiting for anything
	abortNow func()
	removed  atomic.Bool   // set before stop if the link no longer exists
	done     chan struct{} // closed when the goroutine has exited

	// Only the goroutine uses the following fields.
	maxPrefetch int    // see pump.receive
	everUp      bool   // the link has connected at least once
	lastError   string // the last error that was logged
	wasUp       bool   // the link has connected since that error
	requeued    int    // how many messages the link had when it last disconnected from its source
	unsettled   unsettled
	counted     int // see countUnsettled
	internal    internalQueue
	remaining   *int // the count of src-delete-after when the job last returned, if it has one
}

// startRunner starts a link once its predecessor, which may be nil, has exited. Manager.wg tracks the goroutine.
// Manager.mu must be held.
func (m *Manager) startRunner(def *definition, q *queue.Queue, predecessor *runner) *runner {
	r := &runner{m: m, def: def, queue: q, logger: m.logger.With(def.logAttrs()...), wake: newSignal(),
		bindingsChanged: newSignal(), done: make(chan struct{}), maxPrefetch: unlimited}
	r.status.init(def.status(m.broker.NodeName(), Starting, ""))
	r.setBindings(def.bindings)
	r.limit.changed = newSignal()
	r.limit.restarted = predecessor != nil && !predecessor.def.paused || slices.Contains(m.startedStatic, def)
	if def.Kind == StaticShovel && !r.limit.restarted {
		m.startedStatic = append(m.startedStatic, def)
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(m.abort)) // keeps Options.Network
	r.stop = stop
	r.abort, r.abortNow = context.WithCancel(m.abort)
	m.wg.Go(func() {
		defer m.wake.notify() // the manager forgets runners that have exited
		defer close(r.done)
		if predecessor != nil {
			<-predecessor.done
			r.inherit(predecessor)
			predecessor = nil // frees its messages
		}
		r.run(ctx)
	})
	return r
}

func (r *runner) setBindings(all []*meta.Binding) {
	r.bindings.Store(&all)
	r.bindingsChanged.notify()
}

func (r *runner) run(ctx context.Context) {
	r.countUnsettled(r.unsettled.items)
	defer r.countUnsettled(nil)
	j := r.def.newJob(r)
	if r.internal = r.m.internalQueue(r.def); r.internal.name == "" {
		r.logger.Info("link starting")
	} else { // no other line names the queue of a static shovel that is removed from the configuration
		r.logger.Info("link starting", "internal_queue", broker.EscapeForLog(r.internal.name))
	}
	stopped := make(chan struct{})
	var timer sync.WaitGroup
	timer.Add(1)
	context.AfterFunc(ctx, func() { // ctx always ends, because retry returns only then
		defer timer.Done()
		if clocks.Sleep(stopTimeout, stopped) {
			r.abortNow()
		}
	})
	if r.def.paused {
		r.stayPaused(ctx, j)
	} else {
		r.guardLimit(ctx, func() { r.retry(ctx, j) })
	}
	close(stopped)
	timer.Wait()
	r.abortNow()
	if r.removed.Load() {
		timeout := shortCleanupTimeout
		if r.everUp {
			timeout = cleanupTimeout
		}
		r.abort, r.abortNow = context.WithTimeout(r.m.abort, timeout)
		defer r.abortNow()
		if err := j.cleanUp(r.abort); err != nil {
			r.m.warnOfAbandoned(r.internal, describe(err))
		}
	}
	r.warnOfOtherHost()
	r.logger.Info("link stopped")
}

// retry runs j until ctx ends.
func (r *runner) retry(ctx context.Context, j job) {
	delays := backoff{limit: r.def.reconnectDelay}
	for ctx.Err() == nil {
		started := time.Now()
		err := j.run(ctx)
		if ctx.Err() != nil {
			return
		}
		var retryAt <-chan time.Time
		switch {
		case err == errFinished:
			r.logger.Info("shovel has moved all its messages")
			r.status.set(Stopped, err.Error())
		case r.def.reconnectDelay == 0:
			r.failed(err)
			r.status.set(Stopped, describe(err)+"; reconnect-delay is 0, so restart the link")
		default:
			if r.wasUp && time.Since(started) > r.def.reconnectDelay {
				delays.reset()
			}
			r.failed(err)
			retryAt = time.After(delays.next())
		}
		select {
		case <-retryAt:
		case <-ctx.Done():
		}
	}
}

// connected records that the link can move messages. dest may be nil.
func (r *runner) connected(source, dest *endpoint) {
	if dest == nil {
		return
	}
	if !r.wasUp {
		r.logger.Info("link connected", "source", source.uri.String(), "destination", dest.uri.String())
	}
	r.everUp, r.wasUp, r.lastError = true, true, ""
	r.status.connected(source.uri.String(), dest.uri.String())
}

// failed records an error. It logs each error once, not once for each attempt.
func (r *runner) failed(err error) {
	text := describe(err)
	r.status.fail(text)
	if text != r.lastError {
		r.logger.Warn("link failed", "err", broker.EscapeForLog(text))
	}
	r.wasUp, r.lastError = false, text
}

// alongside runs task on another goroutine while work runs. An error of task ends work gracefully, and is returned.
func alongside(ctx context.Context, task, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := task(ctx); err != nil {
			cancel(err)
		}
	})
	err := work(ctx)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	cancel(nil)
	wg.Wait()
	return err
}

// backoff yields delays that double from firstRetry up to limit.
type backoff struct{ limit, last time.Duration }

// next returns the next delay, shortened by up to a fifth so that links that failed together do not retry together.
func (b *backoff) next() time.Duration {
	b.last = min(max(2*b.last, firstRetry), b.limit)
	return b.last - rand.N(b.last/5+1)
}

func (b *backoff) reset() { b.last = 0 }
