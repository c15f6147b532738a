package stomp

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
	"github.com/leveretmq/leveret/queue"
)

// resolveReplyTo checks the reply-to header of SEND. It replaces a /temp-queue destination with the name of a queue of
// this connection, which it declares and subscribes to the first time.
func (c *conn) resolveReplyTo(h *wire.Header) error {
	d, err := c.parseDestination(h.Value)
	if err != nil {
		return errBadValue("reply-to", h.Value, "a destination, or a name without a slash")
	}
	if d.kind != toTempQueue {
		return nil
	}
	if len(h.Value) > maxNameBytes {
		return errLongValue("reply-to")
	}
	start := len(c.names)
	c.names = append(append(c.names, idTagPrefix+tempQueuePrefix...), d.key...)
	sub := c.subs.byTag[string(c.names[start:])]
	if sub == nil {
		if sub, err = c.subscribeToTempQueue(string(c.names[start:])); err != nil {
			return err
		}
	}
	c.names = append(c.names[:start], sub.queue...)
	h.Value = c.names[start:]
	return nil
}

func (c *conn) subscribeToTempQueue(tag string) (*subscription, error) {
	sub, err := c.newSubscription(tag, ackAuto)
	if err != nil {
		return nil, err
	}
	sub.destination = tag[len(idTagPrefix):]
	name, err := c.declare(broker.QueueDeclare{Exclusive: true, AutoDelete: true})
	if err == nil {
		err = c.consume(sub, name, queue.ConsumerOptions{Prefetch: c.subs.prefetch})
	}
	if err == nil {
		c.start(sub)
	}
	return sub, err
}

const (
	// directReplyQueue is the pseudo-queue of direct reply-to.
	directReplyQueue = "amq.rabbitmq.reply-to"
	// maxDirectReplyBytes is how many bytes may wait for the socket before further direct replies are dropped.
	maxDirectReplyBytes = 16 << 20
)

// subscribeToReplies lists a subscription to directReplyQueue.
func (c *conn) subscribeToReplies(sub *subscription) error {
	switch {
	case c.replyTo != "":
		return message.Errorf(message.PreconditionFailed, "reply consumer already set")
	case sub.mode != ackAuto:
		return message.Errorf(message.PreconditionFailed, "reply consumer cannot acknowledge")
	}
	c.list(sub, c.subs.prefetch)
	c.replyTo, sub.unregister = c.session.RegisterReplyTo(func(reply queue.Content) bool {
		s := c.out.Lock()
		defer c.out.Unlock()
		fits := !c.muted && !c.out.DiscardingLocked() && s.Size() <= maxDirectReplyBytes && c.subs.byTag[sub.tag] == sub
		if fits {
			sub.appendMessageLocked(s, &queue.Delivery{Content: reply})
		}
		return fits
	})
	c.publisher.SetReplyTo(c.replyTo)
	return nil
}

func (c *conn) endReplies(sub *subscription) {
	sub.unregister()
	c.replyTo = ""
	c.publisher.SetReplyTo("")
}
