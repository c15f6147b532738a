package broker

import (
	"strconv"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// With RabbitMQ's direct reply-to, a client consumes from the pseudo-queue amq.rabbitmq.reply-to.
// Its channel gets a generated name, which replaces the reply-to property of its requests. A
// message that is published to the default exchange with this name as its routing key goes directly
// to the channel.
//
// In a cluster, the name ends with the ID of the channel's node, and the other nodes forward
// replies to that node.
const (
	replyQueue  = "amq.rabbitmq.reply-to"
	replyPrefix = "amq.rabbitmq.reply-to"
)

// replyNameLen is the length of a direct reply-to name without the node ID.
const replyNameLen = len(replyQueue) + 1 + generatedNameLen

// directReplies holds the channels that consume direct replies, by their reply-to names.
type directReplies struct {
	byName  sync.Map
	cluster Cluster // nil on a standalone node
}

// Peer is another cluster node.
type Peer interface {
	// Reply forwards a direct reply. It never blocks, and drops a reply that cannot be sent
	// immediately.
	Reply(to []byte, c queue.Content)
	// HasReplyConsumer asks whether a channel with that name consumes direct replies. The result is
	// false if the node is down.
	HasReplyConsumer(to string, reply func(bool))
	// RemoteConsumers returns the status of the peer's consumers on this node's queues, by remote
	// consumer ID.
	RemoteConsumers() map[uint32]queue.ConsumerStatus
}

// RegisterReplyTo assigns a direct reply-to name to a channel. deliver is called with each reply,
// must copy it, and returns false if the channel has closed.
func (s *Session) RegisterReplyTo(deliver func(queue.Content) bool) (name string, unregister func()) {
	name, err := s.b.generateName(replyQueue + ".")
	if err != nil {
		return "", func() {}
	}
	if c := s.b.opt.Cluster; c != nil {
		name += "." + strconv.FormatUint(c.NodeID(), 10)
	}
	s.b.replies.byName.Store(name, deliver)
	return name, func() { s.b.replies.byName.Delete(name) }
}

// SetReplyTo sets the channel's direct reply-to name. An empty name clears it.
func (p *Publisher) SetReplyTo(name string) { p.replyTo = name }

// deliver sends a message to the channel whose name is the routing key. isReply is true for any
// well-formed name, even if its channel has closed.
func (r *directReplies) deliver(key []byte, c queue.Content) (isReply bool) {
	if len(key) < replyNameLen || string(key[:len(replyQueue)]) != replyQueue {
		return false
	}
	if len(key) > replyNameLen {
		n, ok := r.peerOf(string(key[replyNameLen:]))
		if n != nil {
			n.Reply(key, c)
		}
		if n != nil || !ok {
			return ok
		}
	}
	r.deliverLocal(key, c)
	return true
}

// deliverLocal sends a reply to its channel, if the channel is on this node.
func (r *directReplies) deliverLocal(key []byte, c queue.Content) {
	if to, ok := r.byName.Load(string(key)); ok {
		to.(func(queue.Content) bool)(c) // false only means that the channel has just closed
	}
}

// peerOf parses the node ID suffix of a name. The peer is nil if the ID is unknown or is this
// node's. ok is false if the suffix is malformed.
func (r *directReplies) peerOf(suffix string) (n Peer, ok bool) {
	if r.cluster == nil || suffix[0] != '.' {
		return nil, false
	}
	nodeID, err := strconv.ParseUint(suffix[1:], 10, 32)
	if err != nil {
		return nil, false
	}
	return r.cluster.Peer(nodeID), true
}

// declare handles queue.declare for amq.rabbitmq.reply-to or for a channel's direct reply-to name.
func (r *directReplies) declare(name, vhost string, reply func(QueueInfo, error)) {
	respond := func(exists bool) {
		if !exists {
			reply(QueueInfo{}, message.Errorf(message.NotFound, "no queue '%s' in vhost '%s'", name, vhost))
			return
		}
		reply(QueueInfo{Name: name, Consumers: 1}, nil)
	}
	if len(name) > replyNameLen {
		if n, _ := r.peerOf(name[replyNameLen:]); n != nil {
			n.HasReplyConsumer(name, respond)
			return
		}
	}
	respond(r.hasConsumer(name) || !strings.HasPrefix(name, replyQueue+"."))
}

// hasConsumer reports whether a channel on this node has that name.
func (r *directReplies) hasConsumer(name string) bool {
	_, ok := r.byName.Load(name)
	return ok
}

// Reply delivers a direct reply from another node to its channel.
func (pb PeerBackend) Reply(to []byte, c queue.Content) { pb.b.replies.deliverLocal(to, c) }

// HasReplyConsumer reports whether a channel on this node has that direct reply-to name.
func (pb PeerBackend) HasReplyConsumer(to string) bool { return pb.b.replies.hasConsumer(to) }
