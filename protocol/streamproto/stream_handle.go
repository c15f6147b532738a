package streamproto

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

const (
	// maxNameBytes limits the name of a stream, which is stored as an AMQP short string.
	maxNameBytes = 255
	// handleCheckInterval is how soon the reader asks the leader to confirm stored offsets.
	handleCheckInterval = 250 * time.Millisecond
	// handleIdleTimeout is how long a handle without publishers and subscriptions is kept.
	handleIdleTimeout = 5 * time.Second
	// drainTimeout is how long a closing connection waits for its last publishes and offsets.
	drainTimeout = 2 * time.Second
)

// streamHandle is a connection's use of one stream. The reader owns it.
type streamHandle struct {
	c       *conn
	name    string
	stream  *broker.Stream
	session *leaderSession // nil if the handle has none
	users   int            // publishers and subscriptions
	idleAt  time.Time      // when the handle may be closed if it has no users
	closed  bool
	offsets pendingOffsets
	// lastPublisher sent the latest Publish frame. No other publisher of the handle has a staged batch.
	lastPublisher *publisher
}

// leaderSession is a session with the stream's leader, or the attempt to open one. It implements
// stream.Events.
type leaderSession struct {
	handle   *streamHandle
	cancel   context.CancelFunc // cancels the attempt
	ready    chan struct{}      // closed when the attempt is over, and leader or err is set
	leader   stream.Leader
	err      error
	open     bool         // the reader has seen the attempt succeed
	ended    atomic.Bool  // the session has ended, or an append has failed
	inFlight atomic.Int32 // appends without a result
}

// Ended implements stream.Events.
func (s *leaderSession) Ended(error) {
	if !s.ended.Swap(true) {
		s.handle.c.post(s.handle.update)
	}
}

// SetActive implements stream.Events.
func (s *leaderSession) SetActive(member uint64, active bool) {
	s.handle.c.post(func() { s.handle.c.setActive(member, active) })
}

// codeOf returns the response code for an error from the broker or the stream.
func codeOf(err error) wire.Code {
	e, isReply := errors.AsType[*message.Error](err)
	switch {
	case err == nil:
		return wire.OK
	case errors.Is(err, broker.ErrSuperStreamExists):
		return wire.StreamAlreadyExists
	case errors.Is(err, stream.ErrDeleted):
		return wire.StreamDoesNotExist
	case !isReply, e.Code == message.InternalError: // no leader, or no majority for the metadata
		return wire.StreamNotAvailable
	case e.Code == message.AccessRefused:
		return wire.AccessRefused
	case e.Code == message.NotFound:
		return wire.StreamDoesNotExist
	}
	return wire.PreconditionFailed
}

// findStream looks up a stream on which the user has a permission. It may block.
func (c *conn) findStream(name string, access broker.Access) (*broker.Stream, wire.Code) {
	if len(name) > maxNameBytes {
		return nil, wire.StreamDoesNotExist
	}
	st, err := c.session.Stream(name, access)
	if code := codeOf(err); code != wire.PreconditionFailed {
		return st, code
	}
	return nil, wire.StreamDoesNotExist // the queue has another type
}

// attach returns the handle to a stream on which the user has a permission, or the response code that
// refuses the command. As in all functions that may stall, an error closes the connection.
func (c *conn) attach(name string, access broker.Access) (*streamHandle, wire.Code, error) {
	h := c.handles[name]
	if h != nil {
		h.update()
	}
	if h == nil || h.closed {
		var st *broker.Stream
		var code wire.Code
		if err := c.await(func(context.Context) { st, code = c.findStream(name, access) }); err != nil {
			return nil, 0, err
		}
		if code != wire.OK {
			return nil, code, nil
		}
		h = &streamHandle{c: c, name: name, stream: st}
		c.handles[name] = h
	} else if denial, err := h.authorize(access); denial != nil || err != nil {
		return nil, wire.AccessRefused, err
	}
	if h.users == 0 {
		h.markIdle()
	}
	return h, wire.OK, nil
}

// authorize returns a denial if the user lacks a permission on the handle's stream. It stalls if it
// needs a decision that handleOrDefer has not fetched.
func (h *streamHandle) authorize(access broker.Access) (denial, err error) {
	if h.stream.IsGranted(access) {
		return nil, nil
	}
	if !h.c.asksBackend {
		return h.stream.CheckAccess(access), nil
	}
	var decision error
	if err := h.c.await(func(context.Context) { decision = h.stream.CheckAccess(access) }); err != nil {
		return nil, err
	}
	return decision, nil
}

// markIdle schedules the closing of a handle that has no users.
func (h *streamHandle) markIdle() {
	h.idleAt = time.Now().Add(handleIdleTimeout)
	h.c.maintainHandlesBy(h.idleAt)
}

// removeUser is called when a publisher or a subscription of the handle has ended.
func (h *streamHandle) removeUser() {
	if h.users--; h.users == 0 {
		h.markIdle()
	}
}

// connect starts an attempt to open a session, unless the handle has a session or an attempt.
func (h *streamHandle) connect() *leaderSession {
	if h.session != nil {
		return h.session
	}
	ctx, cancel := context.WithCancel(h.c.ctx)
	s := &leaderSession{handle: h, cancel: cancel, ready: make(chan struct{})}
	h.session = s
	h.c.base.Go(func() {
		s.leader, s.err = h.stream.Connect(ctx, s)
		close(s.ready)
		h.c.post(h.update)
	})
	return s
}

// closeSession ends the handle's session or attempt.
func (h *streamHandle) closeSession() {
	s := h.session
	if s == nil {
		return
	}
	h.session = nil
	s.ended.Store(true)
	s.cancel()
	finish := func() {
		if <-s.ready; s.err == nil {
			s.leader.Close()
		}
	}
	if frontend.IsDone(s.ready) {
		finish()
	} else {
		h.c.base.Go(finish)
	}
}

// update brings the handle's state in line with that of its stream and its session.
func (h *streamHandle) update() {
	s := h.session
	switch {
	case h.closed:
	case frontend.IsDone(h.stream.Deleted()):
		h.end(stream.ErrDeleted)
	case s == nil || !frontend.IsDone(s.ready):
	case s.err != nil:
		if h.closeSession(); h.mayRetryOffsets(s.err) {
			h.connect()
		} else {
			h.dropOffsets(s.err)
		}
	case s.ended.Load():
		h.closeSession()
		if h.dependsOnLeader() {
			h.evict(stream.ErrUnavailable)
		}
		if h.offsets.count() > 0 {
			h.connect()
		}
	case !s.open:
		s.open = true
		h.resendOffsets()
	}
}

// leader returns the handle's session, and stalls while it is being opened.
func (h *streamHandle) leader() (*leaderSession, wire.Code, error) {
	for range 2 { // a session can end just as it opens
		if h.update(); h.closed {
			break
		}
		s := h.connect()
		if err := h.c.awaitClosed(s.ready); err != nil {
			return nil, 0, err
		}
		if h.update(); s.err != nil {
			return nil, codeOf(s.err), nil
		}
		if h.session == s {
			return s, wire.OK, nil
		}
	}
	if h.closed {
		return nil, wire.StreamDoesNotExist, nil
	}
	return nil, wire.StreamNotAvailable, nil
}

// query asks the leader, and stalls until it has the answer. If the leader fails, it asks the next.
func (h *streamHandle) query(q stream.Query) (stream.Answer, wire.Code, error) {
	for range 2 {
		s, code, err := h.leader()
		if s == nil {
			return stream.Answer{}, code, err
		}
		var answer stream.Answer
		var failure error
		done := make(chan struct{})
		s.leader.Query(q, func(a stream.Answer, err error) {
			answer, failure = a, err
			close(done)
		})
		if err := h.c.awaitClosed(done); err != nil {
			return stream.Answer{}, 0, err
		}
		if failure == nil { // the answer follows the commit of everything that the session has sent
			h.offsets.forget(h.offsets.stored)
		}
		if !errors.Is(failure, stream.ErrUnavailable) {
			return answer, codeOf(failure), nil
		}
		s.Ended(failure)
	}
	return stream.Answer{}, wire.StreamNotAvailable, nil
}

// dependsOnLeader reports whether the handle has a publisher or a single active consumer.
func (h *streamHandle) dependsOnLeader() bool {
	for _, p := range h.c.publishers {
		if p.handle == h {
			return true
		}
	}
	for _, s := range h.c.subscriptions {
		if s.handle == h && s.group != "" {
			return true
		}
	}
	return false
}

// neededAccess returns the permissions that the handle's publishers and subscriptions need.
func (h *streamHandle) neededAccess() (needed []broker.Access) {
	for _, p := range h.c.publishers {
		if p.handle == h {
			needed = append(needed, broker.Write)
			break
		}
	}
	for _, s := range h.c.subscriptions {
		if s.handle == h {
			return append(needed, broker.Read)
		}
	}
	return needed
}

// checkAccess evicts the handle's users if the user has lost a permission that one of them needs.
func (h *streamHandle) checkAccess() error {
	for _, access := range h.neededAccess() {
		denial, err := h.authorize(access)
		if denial != nil {
			h.evict(denial)
		}
		if denial != nil || err != nil {
			return err
		}
	}
	return nil
}

// evict ends the handle's publishers and subscriptions, and tells the client. It ends all of them,
// because MetadataUpdate names only the stream.
func (h *streamHandle) evict(cause error) {
	if h.users == 0 {
		return
	}
	h.removeUsers()
	c := h.c
	c.log.Info("stream is no longer available to the connection's publishers and consumers",
		"stream", h.name, "cause", cause)
	c.srv.countError(wire.StreamNotAvailable)
	c.send(wire.MetadataUpdate, func(f wire.Frame) wire.Frame { return f.Code(wire.StreamNotAvailable).Text(h.name) })
}

func (h *streamHandle) removeUsers() {
	for _, p := range h.c.publishers {
		if p.handle == h {
			p.remove()
		}
	}
	for _, s := range h.c.subscriptions {
		if s.handle == h {
			s.remove()
		}
	}
}

// end evicts the handle's users and closes the handle.
func (h *streamHandle) end(cause error) {
	h.evict(cause)
	h.close()
}

// close removes the handle from its connection.
func (h *streamHandle) close() {
	h.closeSession() // first, so that the leader activates no group member that is about to leave too
	h.removeUsers()
	h.closed = true
	delete(h.c.handles, h.name)
}

// maintainHandlesBy makes maintainHandles run no later than t.
func (c *conn) maintainHandlesBy(t time.Time) {
	if c.handlesDue.IsZero() || t.Before(c.handlesDue) {
		c.handlesDue = t
		c.in.Wake()
	}
}

// maintainHandles has stored offsets confirmed, and closes the handles that are no longer used.
func (c *conn) maintainHandles(now time.Time) {
	if !frontend.IsDue(c.handlesDue, now) {
		return
	}
	var next time.Time
	for _, h := range c.handles {
		switch {
		case h.offsets.count() > 0:
			h.confirmOffsets()
			next = frontend.Earlier(next, now.Add(handleCheckInterval))
		case h.users > 0:
		case now.Before(h.idleAt):
			next = frontend.Earlier(next, h.idleAt)
		case h.hasAppends():
			next = frontend.Earlier(next, now.Add(handleIdleTimeout))
		default:
			h.close()
		}
	}
	c.handlesDue = next
}

func (h *streamHandle) hasAppends() bool { return h.session != nil && h.session.inFlight.Load() > 0 }

// drainHandles waits for the leaders to commit what the client has sent. Closing a session could discard
// that, and clients commonly store an offset just before they disconnect.
func (c *conn) drainHandles() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	commits := map[*streamHandle]chan error{}
	for _, h := range c.handles {
		if h.session == nil || h.offsets.count() == 0 && !h.hasAppends() {
			continue
		}
		select {
		case <-h.session.ready:
		case <-ctx.Done():
		}
		if h.update(); h.session != nil && h.session.open {
			done := make(chan error, 1)
			commits[h] = done
			h.session.leader.Query(stream.Query{}, func(_ stream.Answer, err error) { done <- err })
		}
	}
	for h, done := range commits {
		select {
		case err := <-done:
			if err == nil {
				h.offsets.forget(h.offsets.stored)
			}
		case <-ctx.Done():
		}
	}
}
