package kafka

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/fnv"
	"net"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// maxTopicName is the longest name that a stream or an exchange can have.
const maxTopicName = 255

// anyAccess makes findTopic accept a user with any permission on the topic.
const anyAccess broker.Access = -1

// findTopic returns a topic if the user has a permission on all its partitions or, for anyAccess, any
// permission on one of them. Pass its error to codeOf. A user learns that a topic is missing only with
// a permission on its name, and only after this node has caught up with the cluster. It may block.
func (c *conn) findTopic(name string, access broker.Access) (broker.Topic, error) {
	if name == "" || len(name) > maxTopicName {
		return broker.Topic{}, errorf(codeInvalidTopicException, "a topic name must have 1 to %d bytes", maxTopicName)
	}
	if err := c.ctx.Err(); err != nil { // an authorization backend can be slow for each of many names
		return broker.Topic{}, err
	}
	t, ok := c.session.Topic(name)
	if ok {
		return t, c.checkTopicAccess(t, access)
	}
	if !mayKnowTopic(c.session, name) {
		return broker.Topic{}, c.errForbidden(name)
	}
	if t.Unusable != nil {
		// The topic must not count as missing: OffsetFetch would make consumers reset their positions.
		err := errorf(codeInvalidRequest, "super stream '%s' in vhost '%s' cannot be a topic: %v; bind each stream "+
			"with its own partition number, counting from 0", name, c.vhost, t.Unusable)
		c.warnOnce("topic refused", "err", err)
		return t, err
	}
	switch again, err := c.catchUp(); {
	case err != nil:
		return t, errorf(codeLeaderNotAvailable, "cannot look up topic '%s': %s", name, *messageOf(err))
	case again:
		return c.findTopic(name, access)
	}
	return t, errorf(codeUnknownTopicOrPartition, "no topic '%s' in vhost '%s'", name, c.vhost)
}

// topicID returns the UUID of a topic. Its second half is the ID in the broker's metadata. The first is a hash of
// the name, because another cluster or a restored backup can give that ID to a different topic.
func topicID(t broker.Topic) (id [16]byte) {
	name := fnv.New64a()
	name.Write([]byte(t.Name))
	// The leading bits 01 avoid Kafka's reserved IDs, and a text form that starts with a hyphen.
	binary.BigEndian.PutUint64(id[:], name.Sum64()>>2|1<<62)
	binary.BigEndian.PutUint64(id[8:], t.ID)
	return id
}

// metadataID returns the broker.Topic.ID within a topic's UUID.
func metadataID(id [16]byte) uint64 { return binary.BigEndian.Uint64(id[8:]) }

var errUnknownTopicID = errorf(codeUnknownTopicID, "no topic has this ID")

// topicRef is how a request names a topic: by its ID, unless that is zero.
type topicRef struct {
	name string
	id   [16]byte
}

func newTopicRef(name *string, id [16]byte) (ref topicRef) {
	if ref.id = id; name != nil && !ref.hasID() {
		ref.name = *name
	}
	return ref
}

func (ref topicRef) hasID() bool { return ref.id != [16]byte{} }

// nameOf returns the name of a topic. It checks no permission, so an error must not reveal the result. It may block.
func (c *conn) nameOf(ref topicRef) (string, error) {
	if !ref.hasID() {
		return ref.name, nil
	}
	t := broker.Topic{ID: metadataID(ref.id)}
	if t.Name = c.session.TopicName(t.ID); t.Name != "" && topicID(t) == ref.id {
		return t.Name, nil
	}
	switch again, err := c.catchUp(); {
	case err != nil:
		return "", errorf(codeLeaderNotAvailable, "cannot look up a topic ID: %s", *messageOf(err))
	case again:
		return c.nameOf(ref)
	}
	return "", errUnknownTopicID
}

// verify checks the result of looking up the name that nameOf has returned, which may now be another topic's.
func (ref topicRef) verify(t broker.Topic, err error) error {
	if ref.hasID() && (err == nil && topicID(t) != ref.id || codeOf(err) == codeUnknownTopicOrPartition) {
		return errUnknownTopicID
	}
	return err
}

// visibleTopics returns the topics on which the user has any permission, sorted by name.
func (c *conn) visibleTopics() (topics []broker.Topic) {
	for _, name := range c.session.TopicNames() {
		if t, ok := c.session.Topic(name); ok && c.checkTopicAccess(t, anyAccess) == nil {
			topics = append(topics, t)
		}
	}
	return topics
}

// catchUp waits for the cluster's metadata after a lookup has found nothing, and reports whether the lookup
// must be repeated. A request waits only once, even if that fails, because each failure takes seconds.
func (c *conn) catchUp() (again bool, err error) {
	if again = !c.caughtUp; again {
		c.caughtUp, c.catchUpErr = true, c.session.CatchUp()
	}
	return again, c.catchUpErr
}

// streamAt returns the stream of a topic's partition, or nil if there is none.
func streamAt(partitions []*broker.Stream, index int32) *broker.Stream {
	if index < 0 || int(index) >= len(partitions) {
		return nil
	}
	return partitions[index]
}

func (c *conn) checkTopicAccess(t broker.Topic, access broker.Access) error {
	for _, st := range t.Partitions {
		if err := c.ctx.Err(); err != nil {
			return err
		}
		if st == nil {
			continue
		}
		if access == anyAccess {
			if hasAnyAccess(c.session, st.Name()) {
				return nil
			}
		} else if err := st.CheckAccess(access); err != nil {
			return err
		}
	}
	if access == anyAccess {
		return c.errForbidden(t.Name)
	}
	return nil
}

// mayKnowTopic reports whether the user has a permission on the first stream that a topic would have.
func mayKnowTopic(s *broker.Session, name string) bool {
	return hasAnyAccess(s, name) || hasAnyAccess(s, name+"-0")
}

func hasAnyAccess(s *broker.Session, queue string) bool {
	return s.CheckQueueAccess(queue, broker.Read) == nil ||
		s.CheckQueueAccess(queue, broker.Write) == nil ||
		s.CheckQueueAccess(queue, broker.Configure) == nil
}

func (c *conn) errForbidden(topic string) error {
	return errorf(codeTopicAuthorizationFailed, "access to topic '%s' in vhost '%s' refused for user '%s'",
		topic, c.vhost, c.login.user)
}

// awaitLeader calls start with the callback for an operation of a stream.Leader, and waits for the result.
func awaitLeader[T any](ctx context.Context, start func(done func(T, error))) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	start(func(value T, err error) { done <- result{value, err} })
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return *new(T), ctx.Err()
	}
}

// node is a cluster node as Kafka clients know it.
type node struct {
	// id is the node's permanent ID in the cluster's metadata, which counts from 0.
	id int32
	frontend.Address
}

// ownNode returns this node, with the address that it advertises on the connection.
func (c *conn) ownNode() node {
	a := c.srv.Advertised(c.srv.opt.Advertised)
	if c.base.IsTLS() {
		a = c.srv.opt.AdvertisedTLS
	}
	if local, ok := c.base.LocalAddr().(*net.TCPAddr); ok {
		a.Host, a.Port = cmp.Or(a.Host, local.IP.String()), cmp.Or(a.Port, local.Port)
	}
	return node{int32(c.srv.opt.Broker.Nodes.LocalID()), a}
}

// nodes returns the reachable nodes that have an address for this kind of connection, sorted by ID.
func (c *conn) nodes() (list []node) {
	b, lookUp, own := c.srv.opt.Broker, c.srv.opt.NodeAddress, c.ownNode()
	for _, n := range b.Nodes.List() {
		if int32(n.ID) == own.id {
			list = append(list, own)
		} else if lookUp != nil && b.Nodes.IsReachable(n.ID) {
			if a, ok := lookUp(n.Name, c.base.IsTLS()); ok {
				list = append(list, node{int32(n.ID), a})
			}
		}
	}
	if len(list) == 0 {
		return []node{own}
	}
	return list
}

// brokers returns the nodes that Metadata lists. A node in a minority adds those that it cannot reach. Clients
// forget every broker that is not listed, so they would otherwise never find the majority.
func (c *conn) brokers(reachable []node) []node {
	members, list := c.srv.opt.Broker.Nodes.List(), slices.Clone(reachable)
	// A zone can have most of the nodes, but only one voter.
	inMajority := 2*len(reachable) > len(members) && c.srv.opt.Broker.Nodes.HasMetadataQuorum()
	if inMajority || c.srv.opt.LastNodeAddress == nil {
		return list
	}
	for _, m := range members {
		a, ok := c.srv.opt.LastNodeAddress(m.Name, c.base.IsTLS())
		if ok && !c.srv.opt.Broker.Nodes.IsReachable(m.ID) &&
			!slices.ContainsFunc(reachable, func(n node) bool { return n.id == int32(m.ID) }) {
			list = append(list, node{int32(m.ID), a})
		}
	}
	return list
}

// leaderNode returns the node that leads a stream. It fails with stream.ErrUnavailable if there is
// none, or if clients cannot reach it.
func (c *conn) leaderNode(st *broker.Stream) (node, error) {
	if placement := st.Nodes(); placement.HasLeader {
		for _, n := range c.nodes() {
			if n.id == int32(placement.Leader) {
				return n, nil
			}
		}
	}
	return node{}, stream.ErrUnavailable
}
