package amqp

import (
	"errors"
	"sync"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// closeRequests holds requests from other goroutines to close a channel or a
// consumer. The reader takes them in HandleWakeup. mu guards all fields.
type closeRequests struct {
	mu       sync.Mutex
	timeouts []consumerTimeout
	cancels  []cancelRequest

	revocations []revocation
}

// cancelRequest is a request to cancel a consumer, from an operator or after a failover.
type cancelRequest struct {
	k      *consumer
	reason string
}

// consumerTimeout records that a consumer has not acked a delivery within the timeout (RabbitMQ's
// consumer_timeout).
type consumerTimeout struct {
	k       *consumer
	timeout time.Duration
}

// takeTimeouts returns and clears the recorded consumer timeouts.
func (f *closeRequests) takeTimeouts() []consumerTimeout {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := f.timeouts
	f.timeouts = nil
	return list
}

// takeCancels returns and clears the recorded cancel requests.
func (f *closeRequests) takeCancels() []cancelRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := f.cancels
	f.cancels = nil
	return list
}

// StartClose implements frontend.CloseHandshaker.
func (c *conn) StartClose(cause error) error {
	reply, ok := errors.AsType[*message.Error](cause)
	switch {
	case !ok:
		return cause
	case c.state == handshaking:
		return errClosed
	}
	c.fail(nil, 0, 0, reply)
	return nil
}

// onTimeout is called by the queue when a delivery to k has been unacked for longer than timeout.
// It runs on any goroutine with the queue's mutex held, so it only records a request for the
// reader.
func (k *consumer) onTimeout(timeout time.Duration) {
	f := &k.ch.conn.requests
	f.mu.Lock()
	f.timeouts = append(f.timeouts, consumerTimeout{k, timeout})
	f.mu.Unlock()
	k.ch.conn.in.Wake()
}

// handleConsumerTimeouts ends the consumers whose deliveries were not acked in time. RabbitMQ
// closes their channels, with class and method 0. Since 4.3 it cancels only the consumer, if the
// client supports consumer cancel notifications.
func (c *conn) handleConsumerTimeouts() {
	for _, o := range c.requests.takeTimeouts() {
		ch := o.k.ch
		switch {
		case c.channels.open[ch.id] != ch || ch.state != channelOpen:
		case !o.k.isGetter && c.peer.can.cancelNotify && c.srv.opt.ConsumerTimeoutResponse == notifyConsumer:
			ch.cancelByServer(o.k, func(k *queue.Consumer) { c.session.Release(k) })
		default:
			c.fail(ch, 0, 0, message.Errorf(message.PreconditionFailed, "delivery acknowledgement on channel %d timed out. "+
				"Timeout value used: %d ms. This timeout value can be configured, see consumers doc guide to learn more",
				ch.id, o.timeout.Milliseconds()))
		}
	}
}

// CancelConsumer implements frontend.Handler. It only records a request for handleCancelRequests.
func (c *conn) CancelConsumer(number uint16, tag, reason string) (found bool) {
	for _, ch := range c.channels.list() {
		if k := ch.findConsumer(tag); ch.id == number && k != nil {
			found = true
			k.requestCancel(reason)
		}
	}
	return found
}

// FailedOver implements queue.FailoverWatcher for a consumer with x-cancel-on-ha-failover.
func (k *consumer) FailedOver() { k.requestCancel("the queue failed over to another node") }

// requestCancel asks the reader to cancel k. Any goroutine may call it.
func (k *consumer) requestCancel(reason string) {
	c := k.ch.conn
	c.requests.mu.Lock()
	c.requests.cancels = append(c.requests.cancels, cancelRequest{k, reason})
	c.requests.mu.Unlock()
	c.in.Wake()
}

// handleCancelRequests cancels the consumers of the recorded requests. A client that does not
// understand basic.cancel would wait for messages forever, so its channel is closed instead.
func (c *conn) handleCancelRequests() {
	for _, u := range c.requests.takeCancels() {
		ch := u.k.ch
		switch {
		case c.channels.open[ch.id] != ch || ch.state != channelOpen || ch.findConsumer(u.k.tag) != u.k:
			// The consumer has ended since the request.
		case c.peer.can.cancelNotify:
			ch.cancelByServer(u.k, c.session.Cancel)
		default:
			c.fail(ch, 0, 0, message.Errorf(message.PreconditionFailed, "consumer '%s' was cancelled: %s", u.k.tag, u.reason))
		}
	}
}

// fail closes the channel or the connection because of err. It is the only function that turns
// errors into channel.close and connection.close; the reply code determines which of the two is
// sent. class and method identify the method that failed, and are 0 if there is none. ch is nil for
// errors that concern no channel.
func (c *conn) fail(ch *channel, class, method uint16, err error) {
	if c.state >= closing {
		return
	}
	var reply *message.Error
	if !errors.As(err, &reply) {
		reply = &message.Error{Code: message.InternalError, Text: "see the server log for details", Cause: err}
	}
	if reply.Code == message.InternalError {
		class, method = 0, 0 // as in RabbitMQ, where the channel's process has crashed
	}
	switch {
	case ch != nil && ch.deferError(class, method, err):
	case ch != nil && !reply.Connection && !reply.Code.Hard():
		c.logChannelError(ch, wire.MethodName(class, method), reply)
		ch.close(class, method, reply)
	default:
		c.logError(ch, wire.MethodName(class, method), reply)
		c.close(class, method, reply)
	}
}

// handleDecodeError handles a method frame that cannot be decoded. For an unknown method or a
// malformed table, RabbitMQ closes the socket without connection.close. The returned error has that
// effect here.
func (c *conn) handleDecodeError(ch *channel, err error) error {
	var bad *wire.MethodError
	switch {
	case errors.Is(err, wire.ErrUnknownMethod), errors.Is(err, message.ErrBadTable):
		return protocolError(err)
	case errors.As(err, &bad):
		c.fail(ch, bad.Class, bad.Method, bad.Reply)
	default:
		c.fail(ch, 0, 0, err)
	}
	return nil
}

// replyText returns the text of e, truncated to the 255 bytes of a short string.
func replyText(e *message.Error) string {
	s := e.Error()
	return s[:min(len(s), 255)]
}

// close sends connection.close. From then on every frame except close-ok is dropped.
func (c *conn) close(class, method uint16, e *message.Error) {
	c.base.MarkClosed()
	c.releaseChannels()
	c.send(0, &wire.ConnectionClose{
		ReplyCode: uint16(e.Code), ReplyText: replyText(e), ClassID: class, MethodID: method,
	})
	c.state = closing
	wait := c.srv.opt.CloseTimeout
	if errors.Is(e, broker.ErrVHostDeleted) {
		wait = min(wait, vhostDeletedTimeout)
	}
	c.base.BeginClose(wait)
}

// vhostDeletedTimeout is how long a connection waits for close-ok after its virtual host was
// deleted. RabbitMQ closes the socket immediately, often before the client has read the reason.
const vhostDeletedTimeout = time.Second

// closedByClient handles connection.close. As in RabbitMQ, exclusive queues are
// deleted before close-ok is sent, and the client closes the socket.
func (c *conn) closedByClient() {
	c.base.MarkClosed()
	c.releaseChannels()
	c.session.Close()
	c.session = nil
	c.send(0, &wire.ConnectionCloseOk{})
	c.state = closed
	c.base.BeginClose(c.srv.opt.CloseTimeout)
}

// frameWhileClosing handles a frame of a connection that is closing.
func (c *conn) frameWhileClosing(h wire.FrameHead, payload []byte) error {
	if h.Channel != 0 || h.Type != wire.FrameMethod {
		return nil
	}
	if c.version8 {
		payload = wire.FromVersion8(payload)
	}
	class, method, _ := wire.MethodID(payload)
	switch {
	case c.state == closing && class == classConnection && method == connectionCloseOk:
		return errClosed
	case c.state == closing && class == classConnection && method == connectionClose:
		// Both sides are closing at the same time.
		c.send(0, &wire.ConnectionCloseOk{})
	}
	return nil
}

// drain discards the client's frames for at most d.
func (c *conn) drain(d time.Duration) {
	c.r.Close()
	c.base.Drain(d)
}
