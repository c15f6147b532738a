package streamproto

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/stream"
)

const (
	// maxNameBytes limits the name of a stream, which is stored as an AMQP short string.
	maxNameBytes = 255
	// linkCheckInterval is how soon the reader asks the leader to confirm stored offsets.
	linkCheckInterval = 250 * time.Millisecond
	// linkIdleTimeout is how long a link without publishers and subscriptions is kept.
	linkIdleTimeout = 5 * time.Second
	// drainTimeout is how long a closing connection waits for its last publishes and offsets.
	drainTimeout = 2 * time.Second
)

// link is a connection's use of one stream. The reader owns it.
type link struct {
	c       *conn
	name    string
	stream  *broker.Stream
	session *leaderSession // nil if the link has none
	users   int            // publishers and subscriptions
	idleAt  time.Time      // when the link may be closed if it has no users
	closed  bool
	offsets pendingOffsets
	// lastPublisher sent the latest Publish frame. No other publisher of the link has a staged batch.
	lastPublisher *publisher
}

// leaderSession is a session with the stream's leader, or the attempt to open one. It implements
// stream.Events.
type leaderSession struct {
	link     *link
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
		s.link.c.post(s.link.update)
	}
}

// SetActive implements stream.Events.
func (s *leaderSession) SetActive(member uint64, active bool) {
	s.link.c.post(func() { s.link.c.setActive(member, active) })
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

// attach returns the link to a stream on which the user has a permission, or the response code that
// refuses the command. As in all functions that may stall, an error closes the connection.
func (c *conn) attach(name string, access broker.Access) (*link, wire.Code, error) {
	l := c.links[name]
	if l != nil {
		l.update()
	}
	if l == nil || l.closed {
		var st *broker.Stream
		var code wire.Code
		if err := c.await(func(context.Context) { st, code = c.findStream(name, access) }); err != nil {
			return nil, 0, err
		}
		if code != wire.OK {
			return nil, code, nil
		}
		l = &link{c: c, name: name, stream: st}
		c.links[name] = l
	} else if denial, err := l.authorize(access); denial != nil || err != nil {
		return nil, wire.AccessRefused, err
	}
	if l.users == 0 {
		l.markIdle()
	}
	return l, wire.OK, nil
}

// authorize returns a denial if the user lacks a permission on the link's stream. It stalls while an
// authorization backend decides.
func (l *link) authorize(access broker.Access) (denial, err error) {
	if l.stream.IsGranted(access) {
		return nil, nil
	}
	if !l.c.session.IsExternalUser() {
		return l.stream.CheckAccess(access), nil
	}
	var decision error
	if err := l.c.await(func(context.Context) { decision = l.stream.CheckAccess(access) }); err != nil {
		return nil, err
	}
	return decision, nil
}

// markIdle schedules the closing of a link that has no users.
func (l *link) markIdle() {
	l.idleAt = time.Now().Add(linkIdleTimeout)
	l.c.maintainLinksBy(l.idleAt)
}

// removeUser is called when a publisher or a subscription of the link has ended.
func (l *link) removeUser() {
	if l.users--; l.users == 0 {
		l.markIdle()
	}
}

// connect starts an attempt to open a session, unless the link has a session or an attempt.
func (l *link) connect() *leaderSession {
	if l.session != nil {
		return l.session
	}
	ctx, cancel := context.WithCancel(l.c.ctx)
	s := &leaderSession{link: l, cancel: cancel, ready: make(chan struct{})}
	l.session = s
	l.c.goroutines.Go(func() {
		s.leader, s.err = l.stream.Connect(ctx, s)
		close(s.ready)
		l.c.post(l.update)
	})
	return s
}

// closeSession ends the link's session or attempt.
func (l *link) closeSession() {
	s := l.session
	if s == nil {
		return
	}
	l.session = nil
	s.ended.Store(true)
	s.cancel()
	finish := func() {
		if <-s.ready; s.err == nil {
			s.leader.Close()
		}
	}
	if isClosed(s.ready) {
		finish()
	} else {
		l.c.goroutines.Go(finish)
	}
}

// update brings the link's state in line with that of its stream and its session.
func (l *link) update() {
	s := l.session
	switch {
	case l.closed:
	case isClosed(l.stream.Deleted()):
		l.end(stream.ErrDeleted)
	case s == nil || !isClosed(s.ready):
	case s.err != nil:
		if l.closeSession(); l.mayRetryOffsets(s.err) {
			l.connect()
		} else {
			l.dropOffsets(s.err)
		}
	case s.ended.Load():
		l.closeSession()
		if l.dependsOnLeader() {
			l.evict(stream.ErrUnavailable)
		}
		if l.offsets.count() > 0 {
			l.connect()
		}
	case !s.open:
		s.open = true
		l.resendOffsets()
	}
}

// leader returns the link's session, and stalls while it is being opened.
func (l *link) leader() (*leaderSession, wire.Code, error) {
	for range 2 { // a session can end just as it opens
		if l.update(); l.closed {
			break
		}
		s := l.connect()
		if err := l.c.awaitClosed(s.ready); err != nil {
			return nil, 0, err
		}
		if l.update(); s.err != nil {
			return nil, codeOf(s.err), nil
		}
		if l.session == s {
			return s, wire.OK, nil
		}
	}
	if l.closed {
		return nil, wire.StreamDoesNotExist, nil
	}
	return nil, wire.StreamNotAvailable, nil
}

// query asks the leader, and stalls until it has the answer. If the leader fails, it asks the next.
func (l *link) query(q stream.Query) (stream.Answer, wire.Code, error) {
	for range 2 {
		s, code, err := l.leader()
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
		if err := l.c.awaitClosed(done); err != nil {
			return stream.Answer{}, 0, err
		}
		if failure == nil { // the answer follows the commit of everything that the session has sent
			l.offsets.forget(l.offsets.stored)
		}
		if !errors.Is(failure, stream.ErrUnavailable) {
			return answer, codeOf(failure), nil
		}
		s.Ended(failure)
	}
	return stream.Answer{}, wire.StreamNotAvailable, nil
}

// dependsOnLeader reports whether the link has a publisher or a single active consumer.
func (l *link) dependsOnLeader() bool {
	for _, p := range l.c.publishers {
		if p.link == l {
			return true
		}
	}
	for _, s := range l.c.subscriptions {
		if s.link == l && s.group != "" {
			return true
		}
	}
	return false
}

// checkAccess evicts the link's users if the user has lost a permission that one of them needs.
func (l *link) checkAccess() error {
	var denial, err error
	for _, p := range l.c.publishers {
		if p.link == l && denial == nil && err == nil {
			denial, err = l.authorize(broker.Write)
		}
	}
	for _, s := range l.c.subscriptions {
		if s.link == l && denial == nil && err == nil {
			denial, err = l.authorize(broker.Read)
		}
	}
	if denial != nil {
		l.evict(denial)
	}
	return err
}

// evict ends the link's publishers and subscriptions, and tells the client. It ends all of them,
// because MetadataUpdate names only the stream.
func (l *link) evict(cause error) {
	if l.users == 0 {
		return
	}
	l.removeUsers()
	c := l.c
	c.log.Info("stream is no longer available to the connection's publishers and consumers",
		"stream", l.name, "cause", cause)
	c.srv.countError(wire.StreamNotAvailable)
	c.send(wire.MetadataUpdate, func(f wire.Frame) wire.Frame { return f.Code(wire.StreamNotAvailable).Text(l.name) })
}

func (l *link) removeUsers() {
	for _, p := range l.c.publishers {
		if p.link == l {
			p.remove()
		}
	}
	for _, s := range l.c.subscriptions {
		if s.link == l {
			s.remove()
		}
	}
}

// end evicts the link's users and closes the link.
func (l *link) end(cause error) {
	l.evict(cause)
	l.close()
}

// close removes the link from its connection.
func (l *link) close() {
	l.closeSession() // first, so that the leader activates no group member that is about to leave too
	l.removeUsers()
	l.closed = true
	delete(l.c.links, l.name)
}

// maintainLinksBy makes maintainLinks run no later than t.
func (c *conn) maintainLinksBy(t time.Time) {
	if c.linksDue.IsZero() || t.Before(c.linksDue) {
		c.linksDue = t
		c.in.Wake()
	}
}

// maintainLinks has stored offsets confirmed, and closes the links that are no longer used.
func (c *conn) maintainLinks(now time.Time) {
	if !isDue(c.linksDue, now) {
		return
	}
	var next time.Time
	for _, l := range c.links {
		switch {
		case l.offsets.count() > 0:
			l.confirmOffsets()
			next = frontend.Earlier(next, now.Add(linkCheckInterval))
		case l.users > 0:
		case now.Before(l.idleAt):
			next = frontend.Earlier(next, l.idleAt)
		case l.hasAppends():
			next = frontend.Earlier(next, now.Add(linkIdleTimeout))
		default:
			l.close()
		}
	}
	c.linksDue = next
}

func (l *link) hasAppends() bool { return l.session != nil && l.session.inFlight.Load() > 0 }

// drainLinks waits for the leaders to commit what the client has sent. Closing a session could discard
// that, and clients commonly store an offset just before they disconnect.
func (c *conn) drainLinks() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	commits := map[*link]chan error{}
	for _, l := range c.links {
		if l.session == nil || l.offsets.count() == 0 && !l.hasAppends() {
			continue
		}
		select {
		case <-l.session.ready:
		case <-ctx.Done():
		}
		if l.update(); l.session != nil && l.session.open {
			done := make(chan error, 1)
			commits[l] = done
			l.session.leader.Query(stream.Query{}, func(_ stream.Answer, err error) { done <- err })
		}
	}
	for l, done := range commits {
		select {
		case err := <-done:
			if err == nil {
				l.offsets.forget(l.offsets.stored)
			}
		case <-ctx.Done():
		}
	}
}
