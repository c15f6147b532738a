package broker

import (
	"context"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// StreamCluster is the broker's interface to the streams of other nodes, and to the replicas on this
// one. Its methods must not block.
type StreamCluster interface {
	// StreamPeer returns the node with the given ID, or nil if the ID is unknown or is this node's.
	StreamPeer(node uint64) StreamPeer
	// StreamFollower returns this node's replica of a replicated stream, or false if it has none.
	StreamFollower(id uint64) (stream.Follower, bool)
}

// StreamPeer reaches the streams that one node hosts or leads. Its methods block.
type StreamPeer interface {
	Connect(ctx context.Context, id uint64, events stream.Events) (stream.Leader, error)
	// Read is stream.Source.Next, but may return an empty page so that the caller checks whether the
	// node is still the leader.
	Read(ctx context.Context, id, offset uint64, buf *[]byte) (stream.Page, error)
	OffsetAtTime(ctx context.Context, id uint64, ms int64) (uint64, error)
}

// localStreams is this node as a StreamPeer.
type localStreams struct{ b *Broker }

// Connect implements StreamPeer.
func (l localStreams) Connect(ctx context.Context, id uint64, events stream.Events) (stream.Leader, error) {
	return l.b.PeerBackend().ConnectStream(ctx, id, events)
}

// Read implements StreamPeer. It is used for a replicated stream only while the replica is unfit to
// serve as a follower, and such a leader is about to be replaced, so it does not wait for messages.
func (l localStreams) Read(ctx context.Context, id, offset uint64, buf *[]byte) (stream.Page, error) {
	store := l.b.localStore(id)
	if store == nil {
		return stream.Page{}, stream.ErrUnavailable
	}
	if !l.b.hasReplicas(id) {
		return store.Next(ctx, offset, buf)
	}
	page, err := store.Read(offset, buf)
	if err == nil && page.Empty() {
		err = stream.ErrUnavailable
	}
	return page, err
}

// OffsetAtTime implements StreamPeer.
func (l localStreams) OffsetAtTime(ctx context.Context, id uint64, ms int64) (uint64, error) {
	source, err := l.b.PeerBackend().StreamSource(id)
	if err != nil {
		return 0, err
	}
	return source.OffsetAtTime(ctx, ms)
}

// localStore returns the Store of a stream that this node hosts or leads, or nil.
func (b *Broker) localStore(id uint64) *stream.Store {
	if q := b.localQueue(id); q != nil {
		return q.StreamStore()
	}
	return nil
}

// StreamSource returns the source of a stream that this node hosts or leads.
func (pb PeerBackend) StreamSource(id uint64) (stream.Source, error) {
	if store := pb.b.localStore(id); store != nil {
		return store, nil
	}
	return nil, stream.ErrUnavailable
}

// ConnectStream opens a session with a stream that this node hosts or leads. It first waits until the
// stream's definition is stored, because a crash would otherwise lose confirmed messages.
func (pb PeerBackend) ConnectStream(ctx context.Context, id uint64, events stream.Events) (stream.Leader, error) {
	q, c := pb.b.localQueue(id), pb.b.commits
	if q == nil {
		return nil, stream.ErrUnavailable
	}
	if ticket := c.dependencyTicket([]*queue.Queue{q}); ticket > 0 {
		stored := make(chan struct{})
		c.whenStored(ticket, func() { close(stored) })
		select {
		case <-stored:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if c.isAborted(ticket) {
			return nil, stream.ErrUnavailable
		}
	}
	return q.ConnectStream(events)
}

// ID returns the stream's queue ID, which no other queue of the cluster has or will have.
func (st *Stream) ID() uint64 { return st.id }

// ConnectLocal opens a session with the stream if this node hosts or leads it, and otherwise fails
// with stream.ErrUnavailable. The caller must close the session.
func (st *Stream) ConnectLocal(ctx context.Context, events stream.Events) (stream.LocalLeader, error) {
	session, err := st.b.PeerBackend().ConnectStream(ctx, st.id, events)
	if err != nil {
		return nil, err
	}
	return session.(stream.LocalLeader), nil
}
