package state

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

// Errors of a Handle.
var (
	// ErrFenced means that the client has connected again, or that the cluster has given up this node's connections.
	ErrFenced = errors.New("the connection no longer owns its session")
	// ErrRecordLimit means that a limit has refused a session record or a change to it.
	ErrRecordLimit = fmt.Errorf("the state of MQTT sessions has reached a limit: mqtt.max_session_bytes, %d MiB for one "+
		"client, the virtual host's share of the node's memory, or the space for wills during an alarm", record.MaxItemBytes>>20)
)

// Failer is the connection of a Handle.
type Failer interface {
	// Fail starts to close the connection. It must not block.
	Fail(cause error)
}

// Handle is a connection's access to its session record. Its calls take effect in order, and are repeated until a
// leader answers. Only one goroutine at a time may use it.
type Handle struct {
	st              *Store
	vhost, clientID string
	epoch           takeover.Stamp
	conn            Failer
	number          uint64      // of the last update
	unsent          error       // why an update was not sent; later ones may depend on it
	late            atomic.Bool // Open has stopped waiting

	// Store.ownersMu guards the fields below.
	owns, ending bool // the leader has accepted the Open; End was called
}

// Open makes a connection the owner of its session record. c needs the client ID and the fields that describe the
// session. The Handle is nil if there is nothing to store.
//
// A session that starts and ends with its connection needs no majority: Open returns after a second, and the Store
// keeps trying. The answer is then zero, and a later refusal fails the connection.
func (st *Store) Open(
	ctx context.Context, vhost string, claim *takeover.Claim, c record.Call, conn Failer,
) (*Handle, record.Answer, error) {
	stores := c.Will != nil || c.Expiry > 0
	if !stores && st.isUnused(tableID{vhost, broker.WillTable}) {
		return nil, record.Answer{}, nil
	}
	timeout, mayBeLate := leaderTimeout, c.Expiry == 0 && !c.HasQueues
	if mayBeLate {
		timeout = endWillTimeout
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for c.Verb, c.Owner = record.Open, st.self; ; {
		c.Epoch = claim.Stamp()
		h := &Handle{st: st, vhost: vhost, clientID: c.ClientID, epoch: c.Epoch, conn: conn}
		st.addHandle(h)
		o := h.openOp(new(c))
		if !mayBeLate { // the Open of a refused client would cancel its pending will
			o.ctx = ctx
		}
		err := st.await(ctx, h.table(), o, timeout)
		if h.late.Store(true); err == ErrUnavailable && mayBeLate && st.hasHandle(h) {
			return h, record.Answer{}, nil
		} else if err == errLaneFull && mayBeLate && !stores {
			return nil, record.Answer{}, nil
		} else if err != nil {
			h.end(record.Call{Expiry: max(c.Expiry, 1)}, nil) // a refused client does not end its session
			return nil, record.Answer{}, err
		}
		switch a := o.answer.Record; {
		case a.Outcome == record.Done:
			return h, a, nil
		case a.Outcome == record.NoRecord && !stores:
			return nil, a, nil
		case a.Outcome != record.Fenced || !claim.Advance(a.Epoch): // the last owner's clock may be ahead
			return nil, a, errorOf(a)
		}
	}
}

func errorOf(a record.Answer) error {
	switch a.Outcome {
	case record.Done:
		return nil
	case record.Full:
		return ErrRecordLimit
	case record.Foreign:
		return takeover.ErrForeign
	}
	return ErrFenced
}

func (h *Handle) table() tableID { return tableID{h.vhost, broker.WillTable} }

func (h *Handle) openOp(c *record.Call) *op {
	o := &op{call: &call{Record: c}, creates: c.Will != nil || c.Expiry > 0, late: &h.late}
	o.done = func(err error) {
		if err == nil {
			err = errorOf(o.answer.Record)
		}
		if err == nil {
			h.st.setOwner(h)
			return
		}
		if h.st.removeHandle(h); h.late.Load() && (o.creates || o.answer.Record.Outcome == record.Fenced) {
			h.conn.Fail(err)
		}
	}
	return o
}

func (h *Handle) updateOp(c record.Call) *op {
	h.number++
	c.Verb, c.ClientID, c.Epoch, c.Number = record.Update, h.clientID, h.epoch, h.number
	return &op{call: &call{Record: &c}}
}

// Update changes items atomically. It keeps the slice and does not block. done is called as by Store.Retain. After an
// error, the connection must close.
func (h *Handle) Update(items []record.Item, done func(error)) {
	o := h.updateOp(record.Call{Items: items})
	o.done = func(err error) {
		if err == nil {
			err = errorOf(o.answer.Record)
		}
		done(err)
	}
	if o.call.Record.Size() > record.MaxItemBytes { // the lane would repeat a request beyond maxRequestBytes forever
		h.unsent = ErrRecordLimit
	} else if h.unsent == nil {
		h.unsent = h.st.enqueue(h.table(), o)
	}
	if h.unsent != nil {
		done(h.unsent)
	}
}

// NoteQueues records that the session has got its first queue.
func (h *Handle) NoteQueues() {
	h.st.submit(h.table(), h.updateOp(record.Call{HasQueues: true}))
}

// Check returns nil if a majority confirms within timeout that the connection still owns the record.
func (h *Handle) Check(ctx context.Context, timeout time.Duration) error {
	o := h.updateOp(record.Call{})
	if err := h.st.await(ctx, h.table(), o, timeout); err != nil {
		return err
	}
	return errorOf(o.answer.Record)
}

// End gives up the record; c has the fields of a record.End. It waits at most a second, and the Store keeps trying.
func (h *Handle) End(ctx context.Context, c record.Call) {
	ctx, cancel := context.WithTimeout(ctx, endWillTimeout)
	defer cancel()
	if h.end(c, cancel) {
		<-ctx.Done()
	}
}

// end reports whether it has made a call, after which it calls done unless that is nil.
func (h *Handle) end(c record.Call, done func()) bool {
	st := h.st
	st.ownersMu.Lock()
	h.ending = true
	st.ownersMu.Unlock()
	if !st.hasHandle(h) {
		st.removeHandle(h)
		return false
	}
	c.Verb, c.ClientID, c.Epoch = record.End, h.clientID, h.epoch
	st.submit(h.table(), &op{call: &call{Record: &c}, unlimited: true, done: func(error) {
		if st.removeHandle(h); done != nil {
			done()
		}
	}})
	return true
}
