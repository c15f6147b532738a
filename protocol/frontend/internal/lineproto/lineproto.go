// Package lineproto is a minimal text protocol that only tests use. It proves that a front end needs
// nothing from package amqp and no change to packages broker and mgmt, and it is the example for
// adding a protocol.
//
// Each frame is one line. A connection has one publisher, which is always in confirm mode, and at
// most one consumer. The client sends:
//
//	LOGIN mechanism vhost response   must be first; the SASL response is in base64
//	PUB queue body                   publishes through the default exchange
//	SUB queue                        starts the consumer
//	ACK tag                          acknowledges one delivery
//
// The server sends:
//
//	OK                               the reply to LOGIN and SUB
//	CONFIRM n, NACK n                the outcome of all publishes up to the nth
//	MSG tag body                     a delivery; the body is quoted as in Go
//	BLOCKED reason, UNBLOCKED        an alarm blocks the connection's publishes, or has cleared
//	ERR code text                    any error, after which the connection closes
package lineproto

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

const (
	maxLineBytes = 64 << 10
	channel      = 1 // the number under which the management API shows the publisher
	consumerTag  = "sub"
)

// New returns the front end for b.
func New(b *broker.Broker, logger *slog.Logger, timeouts frontend.Timeouts) (a *frontend.Acceptor) {
	auth := &frontend.Authenticator{Mechanisms: []string{"PLAIN", "EXTERNAL"}}
	a = frontend.NewAcceptor(frontend.Options{
		Broker: b, Logger: logger, Protocol: "Line 1", Label: "line", LogName: "line", Timeouts: timeouts,
		NewHandler: func(base *frontend.Conn) frontend.Handler {
			return &conn{acceptor: a, auth: auth, base: base, in: base.Socket(), out: base.Writer()}
		},
	})
	return a
}

// conn implements frontend.Handler, and queue.Sink for its consumer. The reader owns its fields,
// except for the atomic ones and those that mu guards.
type conn struct {
	acceptor *frontend.Acceptor
	auth     *frontend.Authenticator
	base     *frontend.Conn
	in       *frontend.Socket
	out      *frontend.Writer

	mechanism string
	session   *broker.Session
	publisher *broker.Publisher
	confirmer *frontend.Confirmer
	acks      *queue.Batch
	blocked   atomic.Bool

	mu       sync.Mutex      // guards the following fields
	consumer *queue.Consumer // only the reader writes it, so the reader may read it without mu
	unacked  frontend.Unacked
}

// Serve implements frontend.Handler.
func (c *conn) Serve() (err error) {
	for r := bufio.NewReaderSize(c, maxLineBytes); err == nil; {
		var line []byte
		if line, err = r.ReadSlice('\n'); err == nil {
			err = c.handle(string(line[:len(line)-1]))
		}
	}
	return err
}

// Close implements frontend.Handler.
func (c *conn) Close(cause error) {
	c.release()
	if reply, ok := errors.AsType[*message.Error](cause); ok {
		c.send("ERR %d %s", reply.Code, strconv.Quote(reply.Text))
		c.base.HangUp(c.base.Timeouts().Close)
	}
}

// release frees what the connection has in the broker, which requeues its unacked deliveries.
func (c *conn) release() {
	c.base.MarkClosed()
	if c.session == nil {
		return
	}
	c.commit()
	c.confirmer.Stop()
	c.publisher.Close()
	c.base.CountChannelClosed()
	if c.consumer != nil {
		c.session.Release(c.consumer)
	}
	c.session.Close()
}

// HandleWakeup implements frontend.Handler. The protocol has no timers of its own.
func (c *conn) HandleWakeup(time.Time) (next time.Time, err error) { return next, nil }

// Read reads from the socket. It first commits the work of the previous read and applies
// backpressure.
func (c *conn) Read(b []byte) (int, error) {
	if c.session != nil {
		c.commit()
		if err := c.awaitCapacity(); err != nil {
			return 0, err
		}
	}
	return c.in.Read(b)
}

// commit commits the publishes before the acks, so that a crash cannot lose a forwarded message.
func (c *conn) commit() {
	if c.publisher.Flush() {
		c.confirmer.Schedule()
	}
	if !c.acks.Empty() {
		c.acks.Commit(nil)
	}
}

// awaitCapacity waits for other nodes, the disk and the client to catch up.
func (c *conn) awaitCapacity() error {
	var congested atomic.Bool
	if remote := c.publisher.WaitForCapacity(); remote != nil {
		congested.Store(true)
		remote.OnCapacity(func() { congested.Store(false); c.in.Wake() })
	}
	if err := c.base.Stall(nil, congested.Load); err != nil {
		return err
	}
	if err := c.base.AwaitDisk(); err != nil {
		return err
	}
	return c.base.AwaitOutput()
}

// send appends a line, which the reader's next flush writes.
func (c *conn) send(format string, args ...any) {
	appendLine(c.out.Lock(), format, args...)
	c.out.UnlockBuffered()
}

func appendLine(s *frontend.Segment, format string, args ...any) {
	s.Extend(append(fmt.Appendf(s.Bytes(), format, args...), '\n'))
}

func (c *conn) handle(line string) error {
	verb, args, _ := strings.Cut(line, " ")
	switch open := c.session != nil; {
	case verb == "LOGIN" && !open:
		return c.login(args)
	case verb == "PUB" && open:
		return c.publish(args)
	case verb == "SUB" && open && c.consumer == nil:
		return c.subscribe(args)
	case verb == "ACK" && open:
		return c.ack(args)
	}
	return message.Errorf(message.CommandInvalid, "unexpected command %q", verb)
}

func (c *conn) login(args string) error {
	var vhost, encoded string
	_, _ = fmt.Sscan(args, &c.mechanism, &vhost, &encoded) // missing arguments fail below
	response, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return message.Errorf(message.SyntaxError, "the SASL response is not in base64")
	}
	user, _, err := c.auth.Authenticate(c.base, c.mechanism, string(response))
	if err != nil {
		return &message.Error{Code: message.AccessRefused, Text: "login refused", Cause: err}
	}
	session, err := c.base.OpenSession(user, vhost)
	if err != nil {
		return err
	}
	if err := session.CheckChannelLimit(); err != nil {
		session.Close()
		return err
	}
	c.session = session
	c.publisher, c.acks = c.session.NewPublisher(channel, c), queue.NewBatch()
	c.confirmer = c.out.NewConfirmer(c.publisher, func(s *frontend.Segment, tag uint64, _, ack bool) {
		if ack {
			appendLine(s, "CONFIRM %d", tag)
		} else {
			appendLine(s, "NACK %d", tag)
		}
	})
	c.base.CountChannelOpened()
	c.base.MarkOpen()
	c.send("OK")
	return nil
}

func (c *conn) publish(args string) error {
	name, body, _ := strings.Cut(args, " ")
	if err := c.awaitAlarm(); err != nil {
		return err
	}
	props := []byte{0, 0} // no property is set
	var view message.PropertyView
	if err := view.Scan(props); err != nil {
		return err
	}
	pub := message.Publish{RoutingKey: []byte(name), Route: message.AppendRoute(nil, "", name)}
	return c.publisher.Publish(&pub, props, &view, []byte(body), nil)
}

// awaitAlarm blocks a publish during an alarm. Like RabbitMQ, it stops reading the whole connection.
func (c *conn) awaitAlarm() error {
	reason := c.acceptor.Alarm()
	if reason == "" {
		return nil
	}
	c.commit()
	c.send("BLOCKED %s", reason)
	if err := c.base.AwaitAlarm(&c.blocked); err != nil {
		return err
	}
	c.send("UNBLOCKED")
	return nil
}

// Return implements broker.Returner. It is never called, because no publish is mandatory.
func (c *conn) Return(message.Code, string, queue.Content) {}

func (c *conn) subscribe(name string) error {
	consumer, err := c.session.Consume(name, queue.ConsumerOptions{Tag: consumerTag, Sink: c, Channel: c})
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.consumer = consumer
	c.mu.Unlock()
	consumer.OnTimeout(func(after time.Duration) {
		c.base.Fail(message.Errorf(message.PreconditionFailed, "a delivery was not acknowledged within %v", after))
	})
	c.send("OK")
	consumer.Start()
	return nil
}

// Deliver implements queue.Sink.
func (c *conn) Deliver(ds []queue.Delivery) (n int) {
	n = c.appendDeliveries(ds)
	if c.session.Tracing() {
		c.session.TraceDeliveries(channel, c.consumer.Queue(), ds[:n])
	}
	return n
}

// appendDeliveries appends as many deliveries as fit into the output, and returns their number.
func (c *conn) appendDeliveries(ds []queue.Delivery) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.out.Lock()
	defer c.out.Unlock()
	before, limit := s.Size(), c.out.DeliveryLimit()
	for ; n < len(ds) && s.Size() < limit && !c.out.DiscardingLocked(); n++ {
		appendLine(s, "MSG %d %q", c.unacked.Push(0, ds[n].ID), ds[n].Body)
	}
	c.out.CountDeliveriesLocked(s.Size() - before)
	if n < len(ds) {
		c.out.ResumeLaterLocked(c.consumer)
	}
	return n
}

// Admit implements queue.Sink. The protocol has no shared prefetch.
func (c *conn) Admit() bool { return true }

// Cancelled implements queue.Sink.
func (c *conn) Cancelled() { c.base.Fail(message.Errorf(message.NotFound, "the queue was deleted")) }

func (c *conn) ack(args string) error {
	tag, _ := strconv.ParseUint(args, 10, 64) // 0 is never a valid tag
	c.mu.Lock()
	defer c.mu.Unlock()
	i, _, ok := c.unacked.Span(tag, false)
	if !ok {
		return message.Errorf(message.PreconditionFailed, "unknown delivery tag %q", args)
	}
	d := c.unacked.At(i)
	c.acks.Settle(c.consumer, d.ID(), d.ID())
	c.unacked.Drop(d)
	c.unacked.Trim()
	return nil
}

// Describe implements frontend.Handler.
func (c *conn) Describe(v *frontend.ConnectionView) {
	v.Mechanism, v.Channels = c.mechanism, 1
	if c.blocked.Load() {
		v.State = "blocked"
	}
}

// Channels implements frontend.Handler. The connection appears as one channel.
func (c *conn) Channels(v *frontend.ConnectionView) []*frontend.ChannelView {
	view := &frontend.ChannelView{Connection: v, Number: channel, Confirm: true, Publish: c.publisher.Counts()}
	c.mu.Lock()
	consumer := c.consumer
	view.Unacked = c.unacked.Len()
	c.mu.Unlock()
	if consumer != nil {
		status := consumer.Status() // locks the queue, so mu must not be held
		view.Consumers = []frontend.ConsumerView{{
			Channel: view, Queue: consumer.Queue().Options().Name, Tag: consumerTag,
			Active: status.Active, Status: status,
		}}
	}
	return []*frontend.ChannelView{view}
}

// CancelConsumer implements frontend.Handler. The protocol can report a cancellation only by closing
// the connection.
func (c *conn) CancelConsumer(number uint16, tag, reason string) bool {
	c.mu.Lock()
	found := number == channel && tag == consumerTag && c.consumer != nil
	c.mu.Unlock()
	if found {
		c.base.Fail(message.Errorf(message.PreconditionFailed, "the consumer was cancelled: %s", reason))
	}
	return found
}
