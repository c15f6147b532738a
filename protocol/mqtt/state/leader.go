package state

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

const (
	// maxSteps limits the keys that are examined or removed while the queue's mutex is held.
	maxSteps = 4096
	// maxServeBytes and maxServeSteps limit the work for one batch of calls. Its other calls are sent again.
	maxServeBytes = 4 << 20
	maxServeSteps = 1 << 18
	// maxTimerWait makes a leader notice a change of the wall clock, in which deadlines are stored.
	maxTimerWait = time.Minute
)

// leader runs a table while this node hosts or leads its queue.
type leader struct {
	st      *Store
	table   broker.Table
	q       *queue.Queue
	ctx     context.Context // ends with the leadership
	cancel  context.CancelFunc
	loaded  chan struct{} // closed when the index is complete
	wakeup  chan struct{} // has capacity 1
	records *records      // set before loaded is closed; always empty for retained messages

	flightsDone sync.WaitGroup // also waits for watchOwners
	// The queue's mutex guards the fields below.
	index   *index
	flights limits // the wills that are being published
	// holdUntil delays the wills that a new leader has loaded; see willGrace.
	holdUntil int64
	expiring  []string // the clients whose heads are due
}

func newLeader(st *Store, t broker.Table) *leader {
	l := &leader{st: st, table: t, q: t.Local, loaded: make(chan struct{}), wakeup: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancel(st.ctx)
	l.index = newIndex(limits{st.opt.MaxMessages, st.opt.MaxBytes}, l.wake)
	l.index.quotas, l.index.vhost = st.b.Budgets.Quotas, t.VHost
	return l
}

func (l *leader) wake() {
	select {
	case l.wakeup <- struct{}{}:
	default:
	}
}

func (l *leader) now() int64 { return l.st.b.Now().UnixMilli() }

// run loads the index, and then handles deadlines and compaction until the leadership ends.
func (l *leader) run() {
	defer l.release()
	defer l.flightsDone.Wait()
	defer l.q.WithLock(l.cancel) // no flight starts from here on
	// The caller's snapshot may be older than the last call from StateQueues.OnTableChange.
	if now, _ := l.st.b.StateQueues.Table(l.table.VHost, l.table.Kind); now.Local != l.q || l.load() != nil {
		return
	}
	if l.table.Kind == broker.WillTable {
		l.flightsDone.Go(l.records.watchOwners)
	}
	for {
		next, err := l.step()
		if err != nil {
			return
		}
		stop := func() bool { return false }
		if next != 0 {
			stop = l.wakeAt(next)
		}
		select {
		case <-l.wakeup:
		case <-l.ctx.Done():
		}
		if stop(); l.ctx.Err() != nil {
			return
		}
	}
}

// release returns the leader's shares of the node's memory.
func (l *leader) release() {
	if l.q.WithLock(l.index.release); l.records != nil {
		l.records.mu.Lock()
		defer l.records.mu.Unlock()
		l.records.report()
	}
}

// wakeAt sets a timer for a time in Unix milliseconds.
func (l *leader) wakeAt(at int64) (stop func() bool) {
	now := l.now()
	stop = l.st.b.AfterFunc(time.Duration(min(at-now, maxTimerWait.Milliseconds()))*time.Millisecond, l.wake)
	if l.now() > now+1 { // the clock of testing mode may have jumped before the timer was set
		l.wake()
	}
	return stop
}

func (l *leader) load() error {
	unreadable, err := l.table.Load(l.ctx, l.index)
	if unreadable > 0 {
		l.st.opt.Logger.Error("cannot read MQTT retained messages or session records from disk; they are skipped",
			"vhost", l.table.VHost, "queue", l.table.Kind.QueueName(), "count", unreadable)
	}
	if err != nil {
		return err
	}
	_, err = l.q.UseTable(func(*queue.Table) {
		if l.table.Kind == broker.WillTable && l.index.byKey.Len() > 0 {
			l.holdUntil = l.now() + willGrace.Milliseconds()
		}
		l.records = l.loadRecords()
		close(l.loaded)
	})
	return err
}

// step does some of the work that is due. It returns when more is, or 0 if a wakeup will tell.
func (l *leader) step() (next int64, err error) {
	now, alarms, compact := l.now(), l.st.b.Alarms.Raised(), false
	var expiring []string
	_, err = l.q.UseTable(func(t *queue.Table) {
		if compact = l.index.needsCompaction(); compact {
			l.index.added = 0
		}
		next = l.handleDue(t, now, alarms)
		expiring, l.expiring = l.expiring, nil
	})
	if err == nil && expiring != nil {
		err = l.records.expire(expiring)
	}
	if err == nil && compact {
		err = l.table.Compact(l.ctx)
	}
	return next, err
}

// handleDue removes expired messages and starts to publish the wills that are due.
func (l *leader) handleDue(t *queue.Table, now int64, alarms []broker.Alarm) (next int64) {
	alarm, diskAlarm := len(alarms) > 0, slices.Contains(alarms, broker.DiskAlarm)
	for range maxSteps {
		switch e := l.index.earliest(); {
		case e == nil:
			return 0
		case max(e.deadline, l.holdUntil) > now:
			return max(e.deadline, l.holdUntil)
		case strings.HasSuffix(e.key, keySeparator):
			l.index.setDeadline(e, 0)
			l.expiring = append(l.expiring, strings.TrimSuffix(e.key, keySeparator))
		case e.will == nil:
			l.remove(t, e)
		case diskAlarm || alarm && now-e.deadline < memoryAlarmPatience.Milliseconds():
			return now + alarmRetry.Milliseconds()
		case !alarm && e.will.principal != "" && // a new deadline would restart the wait for the alarm
			(l.flights.rows >= maxFlights/2 || l.flights.bytes >= maxFlightBytes/2):
			l.index.setDeadline(e, now+alarmRetry.Milliseconds()) // a slow backend must not delay the other wills
		case l.flights.rows >= maxFlights || l.flights.bytes >= maxFlightBytes:
			return 0
		default:
			l.startFlight(e, false)
		}
	}
	l.wake()
	return 0
}

func (l *leader) remove(t *queue.Table, e *entry) {
	l.index.remove(e)
	if t.Remove(e.seq); e.will != nil {
		if head := l.index.get(e.key + keySeparator); head != nil {
			l.index.setDeadline(head, 1)
		}
	}
}

func (l *leader) usage() (a answer, err error) {
	select {
	case <-l.loaded:
		a.Sessions = l.records.usage()
	default:
	}
	_, err = l.q.UseTable(func(*queue.Table) {
		a.Usage = Usage{l.index.used.rows, l.index.used.bytes, l.index.refused}
	})
	return a, err
}

// work accumulates what the calls of one batch have done.
type work struct {
	bytes, steps int
	changed      bool
	flights      []chan struct{} // see endWill
}

// serve implements Store.ask on the leader's node.
func (l *leader) serve(ctx context.Context, calls []*call) (answers []answer, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	select {
	case <-l.loaded:
	case <-ctx.Done():
	}
	if ctx.Err() != nil || l.ctx.Err() != nil {
		return nil, ErrUnavailable
	} else if len(calls) == 0 {
		return nil, nil
	}
	var w work
	for len(answers) < len(calls) && w.bytes < maxServeBytes && w.steps < maxServeSteps {
		next, err := l.answerNext(ctx, calls[len(answers):], &w)
		if err != nil {
			return nil, err
		}
		answers = append(answers, next...)
	}
	// A wrong digest does no harm, so an idle table writes nothing.
	if c := calls[0]; len(calls) == 1 && c != nil && c.Heartbeat != nil && !c.Heartbeat.List {
		return answers, nil
	}
	awaitFlights(ctx, w.flights)
	if err := l.table.Confirm(ctx, w.changed); err != nil {
		return nil, err
	}
	return answers, nil
}

// answerNext answers the first call, or several if they can share an append.
func (l *leader) answerNext(ctx context.Context, calls []*call, w *work) (_ []answer, err error) {
	var a answer
	switch c := cmp.Or(calls[0], &call{}); {
	case c.Record != nil:
		if end := slices.IndexFunc(calls, func(c *call) bool { return c == nil || c.Record == nil }); end > 0 {
			calls = calls[:end]
		}
		return l.records.serve(ctx, calls, w)
	case c.Heartbeat != nil:
		a = l.records.heartbeat(c.Heartbeat)
	case c.Search != nil:
		a, err = l.searchEach(*c.Search, c.Further, w)
	default:
		a, err = l.usage()
	}
	return []answer{a}, err
}
