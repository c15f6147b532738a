package state

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

const (
	// maxBatchOps and maxBatchBytes limit what a lane sends at a time. A single row may be larger.
	maxBatchOps   = 4096
	maxBatchBytes = 4 << 20
	// maxLaneBytes limits what waits in a lane. Connections limit their own share, but those that have closed
	// while the table had no leader leave theirs behind.
	maxLaneBytes = 256 << 20
	opOverhead   = 512 // about the memory of an operation without its row

	leaderTimeout = 12 * time.Second // how long a caller waits for a leader
	retryInterval = 50 * time.Millisecond
)

var (
	errLaneFull   = fmt.Errorf("%w: too many changes wait for the state queue", ErrLimit)
	errResultLost = errors.New("the state queue has failed over, and does not know whether it has stored the change")
)

// op is an operation on a table: a row to store, or else a call.
type op struct {
	row       queue.Content
	creates   bool         // the operation needs the table, which a deletion does not
	unlimited bool         // maxLaneBytes does not apply
	late      *atomic.Bool // the source of record.Call.Late, or nil
	call      *call
	// ctx, if not nil, is cancelled when the caller stops waiting for the response.
	ctx    context.Context
	answer answer
	done   func(error) // may be nil
}

func (o *op) size() int {
	n := opOverhead + o.row.Size()
	if o.call != nil && o.call.Record != nil {
		n += o.call.Record.Size()
	} else if o.call != nil {
		for _, filter := range o.call.Further {
			n += len(filter) + 1
		}
	}
	return n
}

func creates(o *op) bool { return o.creates }

func finish(ops []*op, err error) {
	for _, o := range ops {
		if o.done != nil {
			o.done(err)
		}
	}
}

// lane holds a node's unfinished operations on one table. It exists, with its goroutine, only while there are
// any. That goroutine sends one batch at a time, so the operations that arrive meanwhile share the next fsync.
type lane struct {
	id      tableID
	waiting []*op
	bytes   int
}

// submit adds an operation to the lane of a table. It does not block.
func (st *Store) submit(id tableID, o *op) {
	if err := st.enqueue(id, o); err != nil {
		finish([]*op{o}, err)
	}
}

// enqueue is submit, except that it does not finish an operation that it refuses.
func (st *Store) enqueue(id tableID, o *op) (err error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	switch l := st.lanes[id]; {
	case st.closed:
		err = ErrClosed
	case l == nil:
		l = &lane{id: id, waiting: []*op{o}, bytes: o.size()}
		st.lanes[id] = l
		st.lanesDone.Go(func() { st.drain(l) })
	case l.bytes >= maxLaneBytes && !o.unlimited:
		err = errLaneFull
	default:
		l.waiting, l.bytes = append(l.waiting, o), l.bytes+o.size()
	}
	return err
}

// isUnused reports whether a table does not exist, and no earlier operation of this node is about to create it.
func (st *Store) isUnused(id tableID) bool {
	st.mu.Lock()
	idle := st.lanes[id] == nil
	st.mu.Unlock()
	return idle && !st.b.StateQueues.HasTable(id.VHost, id.Kind)
}

// await submits an operation and waits for it, but for no longer than timeout. The operation may continue
// afterwards, so its answer is valid only if the error is nil.
func (st *Store) await(ctx context.Context, id tableID, o *op, timeout time.Duration) error {
	done, first := make(chan error, 1), o.done
	o.done = func(err error) {
		if first != nil {
			first(err)
		}
		done <- err
	}
	st.submit(id, o)
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timer.C:
		return ErrUnavailable
	case <-ctx.Done():
		return ctx.Err()
	}
}

// call returns the leader's answer to a call that changes nothing. A table that does not exist gives the zero answer.
func (st *Store) call(ctx context.Context, id tableID, c call) (answer, error) {
	if st.isUnused(id) {
		return answer{}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := &op{call: new(c), ctx: ctx}
	if err := st.await(ctx, id, o, leaderTimeout); err != nil {
		return answer{}, err
	}
	return o.answer, nil
}

// drain runs the operations of a lane until none is left.
func (st *Store) drain(l *lane) {
	for {
		rows, calls := st.take(l)
		if len(rows)+len(calls) == 0 {
			return
		}
		if len(rows) > 0 {
			st.write(l.id, rows)
		}
		st.send(l.id, calls)
	}
}

// take removes the next batch from a lane. If there is none, it removes the lane.
func (st *Store) take(l *lane) (rows, calls []*op) {
	st.mu.Lock()
	defer st.mu.Unlock()
	n, bytes := 0, 0
	for ; n < min(len(l.waiting), maxBatchOps) && (n == 0 || bytes+l.waiting[n].size() <= maxBatchBytes); n++ {
		o := l.waiting[n]
		if bytes += o.size(); o.call != nil {
			calls = append(calls, o)
		} else {
			rows = append(rows, o)
		}
	}
	clear(l.waiting[:n])
	if l.waiting, l.bytes = l.waiting[n:], l.bytes-bytes; n == 0 {
		delete(st.lanes, l.id)
	}
	return rows, calls
}

// write stores rows, and finishes their operations.
func (st *Store) write(id tableID, ops []*op) {
	refused, err := st.writeOnce(id, ops)
	if err == errResultLost { // storing a row twice does no harm
		refused, err = st.writeOnce(id, ops)
	}
	for i := range ops {
		if _, found := slices.BinarySearch(refused, uint32(i)); found {
			finish(ops[i:i+1], ErrLimit)
		} else {
			finish(ops[i:i+1], st.orClosed(err))
		}
	}
}

func (st *Store) writeOnce(id tableID, ops []*op) (refused []uint32, err error) {
	creates := slices.ContainsFunc(ops, creates)
	switch {
	case st.b.StateQueues.HasTable(id.VHost, id.Kind):
	case creates:
		err = st.b.StateQueues.CreateTable(st.ctx, id.VHost, id.Kind)
	default: // a node that lags must not report that there is nothing to delete
		err = st.b.StateQueues.CatchUpTables(st.ctx)
	}
	if err != nil {
		return nil, err
	}
	// A leader checks the limits only once it has loaded its index, and answers no earlier.
	ready, cancel := context.WithTimeout(st.ctx, leaderTimeout)
	for _, err := st.ask(ready, id, nil); err != nil && clocks.Sleep(retryInterval, ready.Done()); {
		_, err = st.ask(ready, id, nil)
	}
	cancel()
	t, ok := st.b.StateQueues.Table(id.VHost, id.Kind)
	if !ok && creates { // it was removed with its virtual host or its node
		return nil, ErrUnavailable
	} else if !ok {
		return nil, nil
	}
	rows := make([]queue.Content, len(ops))
	for i, o := range ops {
		rows[i] = o.row
	}
	if refused, err = t.Write(st.ctx, rows); len(refused) == len(rows) {
		if now, _ := st.b.StateQueues.Table(id.VHost, id.Kind); now.Leader != t.Leader {
			return nil, errResultLost
		}
	}
	return refused, err
}

// send makes calls until each is answered or abandoned, and finishes their operations.
func (st *Store) send(id tableID, ops []*op) {
	for {
		if ops = slices.DeleteFunc(ops, func(o *op) bool { return o.ctx != nil && o.ctx.Err() != nil }); len(ops) == 0 {
			return
		}
		calls := make([]*call, len(ops))
		for i, o := range ops {
			if calls[i] = o.call; o.late != nil {
				o.call.Record.Late = o.late.Load()
			}
		}
		var answers []answer
		err := st.createFor(id, ops)
		if err == nil {
			answers, err = st.ask(st.ctx, id, calls)
		}
		if err != nil && !clocks.Sleep(retryInterval, st.ctx.Done()) {
			finish(ops, ErrClosed)
			return
		}
		for i := range answers {
			ops[i].answer = answers[i]
		}
		finish(ops[:len(answers)], nil)
		ops = ops[len(answers):]
	}
}

// createFor creates a table if a call needs it, unless its virtual host is gone.
func (st *Store) createFor(id tableID, ops []*op) error {
	if !slices.ContainsFunc(ops, creates) || st.b.StateQueues.HasTable(id.VHost, id.Kind) {
		return nil
	}
	err := st.b.StateQueues.CreateTable(st.ctx, id.VHost, id.Kind)
	if _, missing := st.b.VHosts.Get(id.VHost); missing != nil {
		return nil
	}
	return err
}

// orClosed replaces an error that Close has caused with ErrClosed.
func (st *Store) orClosed(err error) error {
	if err != nil && st.ctx.Err() != nil {
		return ErrClosed
	}
	return err
}
