package amqp

import (
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// replyToQueue is the pseudo-queue of RabbitMQ's direct reply-to. A client (the requester) consumes
// from it and publishes requests with reply-to set to its name. The replies are not stored in any
// queue: the connection that publishes a reply writes it to the requester's channel.
const replyToQueue = "amq.rabbitmq.reply-to"

// maxReplyToBytes is how many bytes may wait for the requester's socket before further replies are
// dropped.
const maxReplyToBytes = 16 << 20

// replyConsumer is a channel's consumer on replyToQueue.
type replyConsumer struct {
	tag        string // empty if the channel has none
	unregister func()
}

// consumeReplies handles basic.consume on replyToQueue.
func (ch *channel) consumeReplies(m *wire.BasicConsume) error {
	if ch.reply.tag != "" {
		return message.Errorf(message.PreconditionFailed, "reply consumer already set")
	}
	if !m.NoAck {
		return message.Errorf(message.PreconditionFailed, "reply consumer cannot acknowledge")
	}
	tag, err := ch.consumerTag(m.ConsumerTag)
	if err != nil {
		return err
	}
	if !m.NoWait {
		ch.send(&wire.BasicConsumeOk{ConsumerTag: tag})
	}
	name, unregister := ch.conn.session.RegisterReplyTo(func(c queue.Content) bool { return ch.deliverReply(tag, c) })
	ch.reply = replyConsumer{tag, unregister}
	ch.publisher.SetReplyTo(name)
	return nil
}

// deliverReply sends a reply to the requester. The reader of the replying connection
// calls it. It returns false if the reply was dropped.
func (ch *channel) deliverReply(tag string, c queue.Content) bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	w := ch.conn.out
	s := w.Lock()
	defer w.Unlock()
	if ch.muted || w.DiscardingLocked() || s.Size() > maxReplyToBytes {
		return false
	}
	s.Extend(wire.AppendDeliver(s.Bytes(), ch.id, tag, ch.unacked.NextTag(), false, c.Route))
	appendContent(s, ch.id, &c, ch.conn.frameMax)
	return true
}

// endReplies cancels the consumer on replyToQueue, if there is one.
func (ch *channel) endReplies() {
	if ch.reply.unregister != nil {
		ch.reply.unregister()
		ch.publisher.SetReplyTo("")
	}
	ch.reply = replyConsumer{}
}
