package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/stream"
)

// The replicas of a stream are managed like those of a quorum queue (replicas_admin.go), with one
// addition. A stream that was declared on a standalone node has no Raft group. It gets one when the
// other nodes have room for it (replicas_default.go), or when an operator adds a replica or moves it.

// Errors of AddStreamReplica and RestartStream.
var (
	// ErrHomeDown means that the only copy of a stream is on a node that is down.
	ErrHomeDown = errors.New("the stream is not replicated, and its node is down; start that node first")
	// ErrConversionPending means that the stream's node has not created the first replica yet.
	ErrConversionPending = errors.New("the replica was not added, because the stream's node is still preparing " +
		"the stream for replication; check that node's log and disk space, and repeat the command")
	// ErrNoSuccessor means that no other replica can take over the leadership.
	ErrNoSuccessor = errors.New("no other replica of the stream can become the leader; " +
		"add a replica, or start or revive the nodes of the other replicas")
	// ErrTransferFailed means that the leadership has not moved in time.
	ErrTransferFailed = errors.New("the other replica did not take over; wait until it is in sync, and repeat the command")
)

func isStream(q *meta.Queue) bool {
	kind, _ := q.Arguments.Get("x-queue-type")
	return kind == "stream"
}

// conversionMark returns the replica with which an operator's command marks an unreplicated queue;
// see meta.Queue.ConversionPending. The mark pins a stream's number of replicas, so that the stream
// is not copied to further nodes that the operator has not named.
func conversionMark(q *meta.Queue) meta.Replica {
	return meta.Replica{Node: q.Home, ID: q.ID, Added: true, SetByOperator: isStream(q)}
}

// AddStreamReplica is Replicas.Add for a stream. An unreplicated stream first becomes a Raft group
// while it keeps running.
func (rp *Replicas) AddStreamReplica(ctx context.Context, q *meta.Queue, node string) error {
	if !q.Unreplicated() {
		return rp.Add(ctx, q, node)
	}
	switch nodeID, ok := rp.nodes.idOf(node); {
	case !ok || rp.nodes.isDown(nodeID):
		return ErrNoNode
	case nodeID == q.Home:
		return nil
	}
	if err := rp.markStream(ctx, q); err != nil {
		return err
	}
	var converted meta.Queue
	var err error
	if !rp.poll(ctx, conversionTimeout, func() bool {
		rp.mu.RLock()
		defer rp.mu.RUnlock()
		var ref *queueRef
		if ref, err = rp.findQueue(q); err == nil {
			converted = *ref.def
		}
		return err != nil || !converted.Unreplicated()
	}) {
		return ErrConversionPending
	}
	if err != nil {
		return err
	}
	return rp.Add(ctx, &converted, node)
}

// markStream marks a stream for conversion, unless that has happened already.
func (rp *Replicas) markStream(ctx context.Context, q *meta.Queue) error {
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		switch ref, err := rp.findQueue(q); {
		case err != nil:
			return nil, err
		case ref.def.Moving():
			return nil, ErrMoving
		case rp.nodes.isDown(ref.def.Host()):
			return nil, ErrHomeDown
		case len(ref.def.Replicas) > 0:
			return nil, nil
		default:
			return rp.set(ref, []meta.Replica{conversionMark(ref.def)}), nil
		}
	})
}

// PreferredNodeError means that the node that an operator has named cannot lead a stream.
type PreferredNodeError struct{ Node string }

// Error implements error.
func (e PreferredNodeError) Error() string {
	return fmt.Sprintf("node %.255q has no replica that can become the leader; choose a running node that "+
		"stream_status lists and that is not in maintenance mode", e.Node)
}

// RestartStream transfers the leadership of a stream that this node hosts or leads to the replica on
// the preferred node, and returns the new leader's name. If preferred is empty, it chooses the most
// up-to-date follower. Nothing changes if preferred is this node, or the stream has one replica.
func (rp *Replicas) RestartStream(ctx context.Context, q *meta.Queue, preferred string) (string, error) {
	switch {
	case q.Moving():
		return "", ErrMoving
	case preferred == rp.opt.NodeName, preferred == "" && (q.SingleCopy() || !rp.nodes.isReplicated(q)):
		return rp.opt.NodeName, nil
	}
	candidates := slices.DeleteFunc(rp.nodes.ReplicasOf(q), func(r ReplicaView) bool {
		return r.IsLeader || !r.IsVoter || !rp.nodes.isOnline(r.Node) || rp.opt.Cluster.InMaintenance(r.Node) ||
			replicaIndex(remainingReplicas(q.Replicas), r.Node) < 0 || preferred != "" && r.Name != preferred
	})
	switch {
	case len(candidates) == 0 && preferred != "":
		return "", PreferredNodeError{preferred}
	case len(candidates) == 0:
		return "", ErrNoSuccessor
	}
	successor := slices.MaxFunc(candidates, func(x, y ReplicaView) int { return cmp.Compare(x.Last, y.Last) })
	rp.opt.Cluster.TransferLeadership(q.ID, successor.Node)
	if !rp.poll(ctx, transferTimeout, func() bool { return rp.nodes.LeaderOf(q) == successor.Name }) {
		return "", ErrTransferFailed
	}
	return successor.Name, nil
}

// LocalStreamStatus returns the status of this node's copy of a stream, or false if it has none.
func (b *Broker) LocalStreamStatus(id uint64) (stream.Status, bool) {
	store := b.localStore(id)
	if c := b.opt.StreamCluster; store == nil && c != nil {
		if f, ok := c.StreamFollower(id); ok {
			store = f.Store
		}
	}
	if store == nil {
		return stream.Status{}, false
	}
	return store.Status(), true
}

// ErrNoStoredOffset means that ResetOffset found no offset to reset.
var ErrNoStoredOffset = errors.New("the stream has no offset with that name")

// ResetOffset sets the offset that is stored under a name to 0, and waits until that is committed.
func (st *Stream) ResetOffset(ctx context.Context, name string) error {
	query := stream.Query{Kind: stream.QueryOffset, Name: name}
	if stored, err := st.Query(ctx, query); err != nil || !stored.Found {
		return cmp.Or(err, ErrNoStoredOffset)
	}
	return st.withLeader(ctx, func(ctx context.Context, leader StreamPeer) error {
		session, err := leader.Connect(ctx, st.id, noEvents{})
		if err != nil {
			return err
		}
		defer session.Close()
		committed := make(chan error, 1)
		session.StoreOffset(name, 0)
		session.Query(query, func(_ stream.Answer, err error) { committed <- err })
		select {
		case err := <-committed:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}
