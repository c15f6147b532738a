package broker

import (
	"fmt"
	"math"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// Topic is what a Kafka client knows by a name: the super stream of that name, or else a stream as a
// single partition. The partitions of a super stream are not topics, or a client that asks for the new
// topic "orders-1" would write to a partition of "orders".
type Topic struct {
	Name  string
	Super bool
	ID    uint64 // of the exchange, or of the single stream; it is never reused
	// Partitions is in partition order, and never empty. A partition is nil if its stream was deleted or
	// unbound. The later ones keep their numbers, or clients would use their offsets in other streams.
	Partitions []*Stream
	// Unusable is set in a result that is not ok, if it is a super stream whose partitions have no numbers.
	Unusable error
}

// Topic returns a topic of the session's virtual host. It checks no permission and does not wait for
// the cluster; see Stream.CheckAccess and CatchUp.
func (s *Session) Topic(name string) (t Topic, ok bool) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	t.Name = name
	var streams []string
	if x := s.vhost.exchanges[name]; x != nil && isSuperStream(x) {
		t.Super, t.ID = true, x.def.ID
		streams, t.Unusable = numberPartitions(s.b.partitionBindings(x))
	} else if q := s.vhost.queues[name]; q != nil && q.IsStream() && !s.b.isPartitionOfSuperStream(q) {
		streams, t.ID = []string{name}, q.def.ID
	}
	for _, stream := range streams {
		var st *Stream
		if q := s.vhost.queues[stream]; q != nil {
			st = &Stream{streamIdentity: q.stream, b: s.b, session: s, id: q.def.ID, name: stream}
		}
		t.Partitions = append(t.Partitions, st)
	}
	return t, len(t.Partitions) > 0
}

// TopicName returns the only name for which Topic can return the given ID, or "" if there is none.
func (s *Session) TopicName(id uint64) string {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	if x := s.b.exchangesByID[id]; x != nil && x.vhost == s.vhost {
		return x.def.Name
	}
	if st := s.b.streams[id]; st != nil && st.ref.Load().vhost == s.vhost {
		return st.ref.Load().def.Name
	}
	return ""
}

// numberPartitions returns the stream of each partition number, or "" if no binding has that number. The
// number is the binding's x-stream-partition-order, and never its position among the others, which changes
// when a stream is deleted. bindings must be in partition order.
func numberPartitions(bindings []*meta.Binding) (streams []string, err error) {
	numbers := make(map[string]int64, len(bindings))
	for _, bd := range bindings {
		n := partitionOrder(bd)
		first, seen := numbers[bd.Dest]
		switch {
		case seen && (n == first || n == math.MaxInt64): // a further binding key
			continue
		case seen:
			return nil, fmt.Errorf("stream '%s' is bound with %s %d and %d", bd.Dest, partitionOrderArg, first, n)
		case n < 0 || n >= MaxPartitions:
			return nil, fmt.Errorf("stream '%s' is bound without an %s from 0 to %d", bd.Dest, partitionOrderArg,
				MaxPartitions-1)
		case n < int64(len(streams)):
			return nil, fmt.Errorf("streams '%s' and '%s' are both bound with %s %d", streams[n], bd.Dest,
				partitionOrderArg, n)
		}
		numbers[bd.Dest] = n
		streams = append(append(streams, make([]string, int(n)-len(streams))...), bd.Dest)
	}
	return streams, nil
}

// TopicNames returns the sorted names of the super streams of the session's virtual host, and of the
// streams that are not their partitions. It checks no permission.
func (s *Session) TopicNames() (names []string) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	partitions := map[string]bool{}
	for name, x := range s.vhost.exchanges {
		if isSuperStream(x) {
			names = append(names, name)
			for _, bd := range s.b.partitionBindings(x) {
				partitions[bd.Dest] = true
			}
		}
	}
	for name, q := range s.vhost.queues {
		if q.IsStream() && !partitions[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// CheckQueueAccess returns a 403 error if the user lacks a permission on a queue. The queue need not
// exist. It may block.
func (s *Session) CheckQueueAccess(name string, r Access) error {
	return s.checkAccess(r, "queue", name)
}

// StreamNodes holds the IDs of the nodes of a stream. A standalone node has the ID 0.
type StreamNodes struct {
	Leader    uint64
	HasLeader bool      // the leader is known and reachable
	Replicas  []uint64  // includes the leader
	Move      meta.Move // valid if IsMoving
	IsMoving  bool
}

// Nodes returns the nodes that have a replica of the stream.
func (st *Stream) Nodes() (n StreamNodes) {
	b := st.b
	b.mu.RLock()
	defer b.mu.RUnlock()
	q := st.ref.Load()
	if b.opt.Cluster == nil {
		return StreamNodes{HasLeader: true, Replicas: []uint64{0}}
	}
	n.Leader, n.HasLeader = b.Nodes.streamLeaderLocked(q)
	if !b.Nodes.isReplicated(q.def) {
		n.Replicas = []uint64{q.def.Home}
		return n
	}
	n.Move, n.IsMoving = q.def.Move()
	for _, r := range remainingReplicas(q.def.Replicas) {
		n.Replicas = append(n.Replicas, r.Node)
	}
	if n.HasLeader && !slices.Contains(n.Replicas, n.Leader) {
		n.Replicas = append(n.Replicas, n.Leader)
	}
	return n
}

// LocalBytes returns the size of this node's replica, or false if the node has none.
func (st *Stream) LocalBytes() (int64, bool) {
	if f, ok := st.follower(); ok {
		return f.Store.Status().Bytes, true
	}
	if store := st.b.localStore(st.id); store != nil {
		return store.Status().Bytes, true
	}
	return 0, false
}

// A super stream and a stream of the same name would be the same Kafka topic, and the super stream would hide the
// stream. The following checks keep clients from creating the second of the two. mu must be held for them.

// isStreamTopic reports whether a stream has the name, and is not a partition of a super stream.
func (top *topology) isStreamTopic(v *vhost, name string) bool {
	q := v.queues[name]
	return q != nil && q.IsStream() && !top.isPartitionOfSuperStream(q)
}

// checkHidesNoStream checks a new exchange.
func (top *topology) checkHidesNoStream(v *vhost, name string, args message.Table) error {
	if marksSuperStream(args) && top.isStreamTopic(v, name) {
		return message.Errorf(message.PreconditionFailed, "cannot declare super stream '%s' in vhost '%s': it would "+
			"hide the stream of the same name from Kafka clients; choose another name", name, v.name)
	}
	return nil
}

// checkNotHidden checks a new queue.
func (v *vhost) checkNotHidden(name string, args message.Table) error {
	if x := v.exchanges[name]; x != nil && isSuperStream(x) && declaresStream(args) {
		return message.Errorf(message.PreconditionFailed, "cannot declare stream '%s' in vhost '%s': the super stream "+
			"of the same name would hide it from Kafka clients; choose another name", name, v.name)
	}
	return nil
}

func declaresStream(args message.Table) bool {
	kind, _ := args.Get("x-queue-type")
	return kind == "stream"
}
