package broker

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
)

// Stream is a stream as a front end uses it by offset, wherever in the cluster it is. It is safe for
// concurrent use, and holds no resources.
type Stream struct {
	*streamIdentity
	b       *Broker
	session *Session // nil for QueueRef.Stream
	id      uint64
	name    string
	// allowed holds, for each Access, the permissions with which it was last granted.
	allowed [3]atomic.Pointer[permissions]
}

// streamIdentity is what stays the same when a stream's queueRef is replaced, which happens when the
// stream gets its first replica and when its removal is rolled back.
type streamIdentity struct {
	ref     atomic.Pointer[queueRef] // the current one
	removed chan struct{}            // closed when the removal is committed
	since   time.Time
}

// KnownSince returns when this node has learned of the stream, or has loaded it at its start.
func (st *Stream) KnownSince() time.Time { return st.since }

// trackStream makes q, which must be complete, the current queueRef of its stream. mu must be held.
func (b *Broker) trackStream(q *queueRef) {
	if q.stream = b.streams[q.def.ID]; q.stream == nil {
		q.stream = &streamIdentity{removed: make(chan struct{}), since: time.Now()}
		b.streams[q.def.ID] = q.stream
	} else {
		q.usage.Store(q.stream.ref.Load().streamUsage())
	}
	q.stream.ref.Store(q)
}

// Stream returns a stream if the user has the permission r on it. The error is a *message.Error:
// 403, 404, or 406 if the queue is not a stream.
func (s *Session) Stream(name string, r Access) (*Stream, error) {
	if _, err := s.Queue(name, r); err != nil {
		return nil, err
	}
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	q, err := s.findQueue(name)
	if err != nil {
		return nil, err
	}
	if !q.IsStream() {
		return nil, message.Errorf(message.PreconditionFailed, "queue '%s' in vhost '%s' is not a stream",
			name, s.vhost.name)
	}
	return &Stream{streamIdentity: q.stream, b: s.b, session: s, id: q.def.ID, name: name}, nil
}

// CheckLookupAccess checks the permission to look up the nodes of a stream (kind "queue") or the
// partitions of a super stream (kind "exchange"). If the compatibility level requires a permission for
// that, it returns a 403 error unless the user has one of anyOf. It may block.
func (s *Session) CheckLookupAccess(kind, name string, anyOf ...Access) (err error) {
	if !s.b.Compat.lookupNeedsPermission {
		return nil
	}
	for _, r := range anyOf {
		if err = s.checkAccess(r, kind, name); err == nil {
			break
		}
	}
	return err
}

// CatchUp waits until this node has the cluster's latest metadata. It returns a 541 error if there is
// no majority.
func (s *Session) CatchUp() error { return s.recheckAfterCatchUp(nil, func() error { return nil }) }

// Stream returns the queue as a stream, or nil if it is not one. It checks no permission.
func (r QueueRef) Stream() *Stream {
	if !r.q.IsStream() {
		return nil
	}
	return r.vw.asStream(r.q)
}

// Name returns the name of the stream.
func (st *Stream) Name() string { return st.name }

// IsGranted reports whether an earlier CheckAccess has granted r, and that decision still applies. It
// does not block.
func (st *Stream) IsGranted(r Access) bool {
	perms := st.session.access.Load()
	if perms == nil || st.allowed[r].Load() != perms {
		return false
	}
	if perms.cache != nil {
		perms.cache.touch() // otherwise the cache of a busy connection would expire as idle
	}
	return true
}

// CheckAccess returns a 403 error if the session's user no longer has the permission r. For an external
// user, it may wait for the authorization backend.
func (st *Stream) CheckAccess(r Access) error {
	if st.IsGranted(r) {
		return nil
	}
	perms := st.session.access.Load()
	if perms != nil && perms.cache != nil {
		return st.checkExternalAccess(perms, r)
	}
	err := st.session.checkAccess(r, "queue", st.name)
	if err == nil {
		st.allowed[r].Store(perms)
	}
	return err
}

func (st *Stream) checkExternalAccess(perms *permissions, r Access) error {
	q, running := st.accessRequest(r), st.session.preauthorization()
	allowed, preauthorized := running.find(q)
	if !preauthorized {
		allowed = perms.cache.authorize(q)
	}
	// As with a queue, a reader continues while the backend is unreachable.
	if !allowed && (r != Read || st.allowed[r].Load() == nil || !perms.cache.isUndecided(q)) {
		st.allowed[r].Store(nil)
		return st.session.accessRefused(r, "queue", st.name)
	}
	if !preauthorized || running.cache == perms.cache { // a grant must expire with the cache that it came from
		st.allowed[r].Store(perms)
	}
	return nil
}

func (st *Stream) accessRequest(r Access) AccessRequest {
	return AccessRequest{VHost: st.session.vhost.name, Kind: "queue", Name: st.name, Permission: r.String()}
}

// Deleted returns a channel that is closed when the stream is deleted.
func (st *Stream) Deleted() <-chan struct{} { return st.removed }

// Members returns the name of the leader's node, or "" if the stream has no reachable leader, and the
// names of the reachable nodes with a follower.
func (st *Stream) Members() (leader string, replicas []string) {
	b := st.b
	b.mu.RLock()
	defer b.mu.RUnlock()
	q := st.ref.Load()
	node, ok := b.Nodes.streamLeaderLocked(q)
	if ok {
		leader = b.Nodes.name(node)
	}
	if b.Nodes.isReplicated(q.def) {
		for _, r := range remainingReplicas(q.def.Replicas) {
			if (!ok || r.Node != node) && b.Nodes.isOnline(r.Node) {
				replicas = append(replicas, b.Nodes.name(r.Node))
			}
		}
	}
	return leader, replicas
}

const (
	// streamLeaderTimeout is how long Connect and Query wait for a stream to have a leader.
	streamLeaderTimeout = 10 * time.Second
	streamRetryInterval = 20 * time.Millisecond // doubles up to maxStreamRetryDelay
	maxStreamRetryDelay = 320 * time.Millisecond
)

// retry calls try with the node that hosts or leads the stream until it succeeds. It fails with
// stream.ErrDeleted or with the error of ctx. Only this node's metadata decides that the stream is
// deleted, because another node reports the same when it has merely lost its replica.
func (st *Stream) retry(ctx context.Context, try func(leader StreamPeer) error) error {
	for delay := streamRetryInterval; ; delay = min(2*delay, maxStreamRetryDelay) {
		select {
		case <-st.removed:
			return stream.ErrDeleted
		default:
		}
		if try(st.leader()) == nil {
			return nil
		}
		select {
		case <-time.After(delay):
		case <-st.removed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// leader returns the node that hosts or leads the stream. If there is none, it returns this node,
// which then refuses the request.
func (st *Stream) leader() StreamPeer {
	b := st.b
	b.mu.RLock()
	node, ok := b.Nodes.streamLeaderLocked(st.ref.Load())
	b.mu.RUnlock()
	if ok && b.opt.StreamCluster != nil {
		if peer := b.opt.StreamCluster.StreamPeer(node); peer != nil {
			return peer
		}
	}
	return localStreams{b}
}

// withLeader is retry with streamLeaderTimeout, after which it fails with stream.ErrUnavailable.
func (st *Stream) withLeader(ctx context.Context, try func(ctx context.Context, leader StreamPeer) error) error {
	limited, cancel := context.WithTimeout(ctx, streamLeaderTimeout)
	defer cancel()
	err := st.retry(limited, func(leader StreamPeer) error { return try(limited, leader) })
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return stream.ErrUnavailable
	}
	return err
}

// Connect opens a session with the stream's current leader. The caller must close it.
func (st *Stream) Connect(ctx context.Context, events stream.Events) (session stream.Leader, err error) {
	err = st.withLeader(ctx, func(ctx context.Context, leader StreamPeer) (err error) {
		session, err = leader.Connect(ctx, st.id, events)
		return err
	})
	return session, err
}

// Query asks the leader through a session of its own, and asks again after a failover. The answer follows
// the commit of the offsets in first.
func (st *Stream) Query(
	ctx context.Context, q stream.Query, first ...stream.OffsetWrite,
) (answer stream.Answer, err error) {
	err = st.call(ctx, func(session stream.Leader, done func(error)) {
		for _, w := range first {
			session.WriteOffset(w)
		}
		session.Query(q, func(a stream.Answer, err error) {
			answer = a
			done(err)
		})
	})
	return answer, err
}

// MarkStream commits a marker on the leader of the stream with the given ID, wherever that is.
func (pb PeerBackend) MarkStream(ctx context.Context, id uint64, m stream.Marker) error {
	b := pb.b
	st := b.StreamByID(id)
	if st == nil {
		if deleted, err := b.DeletedStreams(ctx, []uint64{id}); err == nil && len(deleted) > 0 {
			return stream.ErrDeleted
		}
		return stream.ErrUnavailable
	}
	return st.Mark(ctx, m)
}

// Mark commits a marker on the leader.
func (st *Stream) Mark(ctx context.Context, m stream.Marker) (result error) {
	if err := st.call(ctx, func(session stream.Leader, done func(error)) {
		session.Mark(m, func(err error) {
			if result = err; stream.IsMarkRefusal(err) {
				err = nil
			}
			done(err)
		})
	}); err != nil {
		return err
	}
	return result
}

// call starts an operation in a session of its own, and repeats that until done gets nil; see withLeader.
func (st *Stream) call(ctx context.Context, start func(session stream.Leader, done func(error))) error {
	return st.withLeader(ctx, func(ctx context.Context, leader StreamPeer) error {
		session, err := leader.Connect(ctx, st.id, noEvents{})
		if err != nil {
			return err
		}
		defer session.Close() // afterwards the callback no longer runs
		done := make(chan error, 1)
		start(session, func(err error) { done <- err })
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// noEvents is the stream.Events of a session that only makes a query.
type noEvents struct{}

func (noEvents) SetActive(uint64, bool) {}
func (noEvents) Ended(error)            {}

// Next implements stream.Source. It reads from this node's replica if that is in sync, and otherwise
// from the leader. It waits through failovers, and fails only with stream.ErrDeleted or the error of
// ctx.
func (st *Stream) Next(ctx context.Context, offset uint64, buf *[]byte) (page stream.Page, err error) {
	for err == nil && page.Empty() {
		err = st.retry(ctx, func(leader StreamPeer) (err error) {
			if f, ok := st.follower(); ok {
				if page, err = f.Next(ctx, offset, buf); err == nil || ctx.Err() != nil {
					return err
				}
			}
			page, err = leader.Read(ctx, st.id, offset, buf)
			return err
		})
	}
	return page, err
}

func (st *Stream) follower() (stream.Follower, bool) {
	if c := st.b.opt.StreamCluster; c != nil && st.ref.Load().replicated != nil {
		return c.StreamFollower(st.id)
	}
	return stream.Follower{}, false
}

// OffsetAtTime implements stream.Source. It asks the leader, because a follower may lack the newest
// messages.
func (st *Stream) OffsetAtTime(ctx context.Context, ms int64) (offset uint64, err error) {
	err = st.retry(ctx, func(leader StreamPeer) (err error) {
		offset, err = leader.OffsetAtTime(ctx, st.id, ms)
		return err
	})
	return offset, err
}

// LocalBounds returns the oldest offset and the end of the committed messages in this node's replica,
// or false if the node has none.
func (st *Stream) LocalBounds() (start, end uint64, ok bool) {
	if f, ok := st.follower(); ok {
		start, end = f.Bounds()
		return start, end, true
	}
	store := st.b.localStore(st.id)
	if store == nil {
		return 0, 0, false
	}
	status := store.Status()
	return status.Start, max(status.Committed, status.Start), true
}

// LocalStore returns this node's replica, or nil.
func (st *Stream) LocalStore() *stream.Store {
	if f, ok := st.follower(); ok {
		return f.Store
	}
	return st.b.localStore(st.id)
}

// ReserveStreamPublish reserves disk space for an append of the given size. If ok is true, the caller must call
// ReleaseStreamPublish after the append. Otherwise the disk alarm stays raised until there is space. An error
// means that the append can never fit.
func (s *Session) ReserveStreamPublish(bytes int) (ok bool, err error) {
	p := Publisher{s: s}
	return p.reserve(bytes)
}

// ReleaseStreamPublish ends a reservation, whether or not the append was made.
func (s *Session) ReleaseStreamPublish(bytes int) {
	if log := s.b.opt.Log; log != nil && bytes >= largePublishBytes {
		log.Release(bytes)
	}
}

// StreamStats returns the statistics of this node's segment writer.
func (b *Broker) StreamStats() stream.Stats { return b.opt.Streams.Stats() }
