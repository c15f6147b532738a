package link

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// localChannel is the channel number under which a link appears in traces and events.
const localChannel = 1

// localTransport is a session in this broker. It respects alarms, disk space and the expiry of its login. It is not a
// client connection, so the limits on connections, channels and consumers do not apply, and the mailbox bounds its
// memory. It has no consumer timeout, because a link keeps its messages while the destination refuses them.
type localTransport struct {
	m       *Manager
	mailbox *mailbox
	session *broker.Session
	expiry  *time.Timer // nil unless the login expires
	native  bool        // see queue.ConsumerOptions.Native

	consumer *queue.Consumer // nil if there is none
	acks     *queue.Batch
	acked    uint64 // the last delivery ID that was acknowledged

	publisher    *broker.Publisher // nil until the first publish or selectConfirms
	congested    queue.Remote      // a node for which the next publish must wait
	route, props []byte            // of the item that is being published

	// What Channel reads from other goroutines.
	view            frontend.ConnectionView // constant
	listedConsumer  atomic.Pointer[queue.Consumer]
	listedPublisher atomic.Pointer[broker.Publisher]
}

// openLocal opens a session as the URI's user, or else as the link's user.
func (r *runner) openLocal(ctx context.Context, u client.URI, m *mailbox) (transport, error) {
	var user *broker.User
	var err error
	if u.HasLogin {
		user, err = r.m.broker.Auth.Login(ctx, broker.LoginAttempt{User: u.User, Password: u.Password,
			Loopback: r.def.user == ""})
	} else {
		user, err = r.m.store.User(r.def.user)
	}
	if err != nil {
		return nil, inStep("login failed", err)
	}
	session, err := r.m.broker.OpenSession(broker.SessionOptions{User: user, VHost: u.VHost,
		Name: r.def.connectionName(), Context: r.abort})
	if err != nil {
		return nil, err
	}
	t := &localTransport{m: r.m, mailbox: m, session: session, native: r.def.usesAMQP10()}
	if at := session.ExpiresAt(); !at.IsZero() {
		t.expiry = time.AfterFunc(time.Until(at), func() { m.Failed(errors.New("the credentials have expired")) })
	}
	t.view = frontend.ConnectionView{Name: r.def.connectionName(), Protocol: frontend.DirectProtocol,
		User: user.Name(), VHost: u.VHost}
	r.m.clients.AddDirect(t)
	return t, nil
}

// Channel implements frontend.DirectClient.
func (t *localTransport) Channel() *frontend.ChannelView {
	ch := &frontend.ChannelView{Connection: &t.view}
	if p := t.listedPublisher.Load(); p != nil {
		ch.Publish = p.Counts()
	}
	if c := t.listedConsumer.Load(); c != nil {
		o, q, status := c.Options(), c.Queue().Options(), c.Status()
		ch.Consumers = []frontend.ConsumerView{{Channel: ch, Queue: q.Name, Tag: o.Tag, Prefetch: int(o.Prefetch),
			Arguments: o.Arguments, Active: status.Active, Status: status, SingleActive: q.Arguments.SingleActive}}
	}
	return ch
}

func (t *localTransport) call(ctx context.Context, ms ...wire.Method) (reply wire.Method, err error) {
	for i := 0; i < len(ms) && err == nil; i++ {
		reply, err = t.callOne(ctx, ms[i])
	}
	return reply, err
}

func (t *localTransport) callOne(ctx context.Context, m wire.Method) (wire.Method, error) {
	type result struct {
		reply wire.Method
		err   error
	}
	done := make(chan result, 1)
	finish := func(err error) { done <- result{nil, err} }
	switch m := m.(type) { // each request is a copy, because the session may change it
	case *wire.QueueDeclare:
		t.session.DeclareQueue(new(broker.QueueDeclare(*m)), func(q broker.QueueInfo, err error) {
			done <- result{&wire.QueueDeclareOk{Queue: q.Name, MessageCount: uint32(q.Messages),
				ConsumerCount: uint32(q.Consumers)}, err}
		})
	case *wire.QueueDelete:
		t.session.DeleteQueue(new(broker.QueueDelete(*m)), func(_ int, err error) { finish(err) })
	case *wire.QueueBind:
		t.session.BindQueue(new(broker.QueueBind(*m)), finish)
	case *wire.QueueUnbind:
		t.session.UnbindQueue(new(broker.QueueUnbind(*m)), finish)
	case *wire.ExchangeDeclare:
		t.session.DeclareExchange(new(broker.ExchangeDeclare(*m)), finish)
	case *wire.ExchangeDelete:
		t.session.DeleteExchange(new(broker.ExchangeDelete(*m)), finish)
	case *wire.ExchangeBind:
		t.session.BindExchange(new(broker.ExchangeBind(*m)), finish)
	case *wire.ExchangeUnbind:
		t.session.UnbindExchange(new(broker.ExchangeUnbind(*m)), finish)
	default:
		return nil, fmt.Errorf("a local endpoint does not support %s", m.Name())
	}
	select {
	case r := <-done:
		return r.reply, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (t *localTransport) consume(_ context.Context, m *wire.BasicConsume, prefetch uint16) error {
	t.releaseConsumer()
	sink := &localSink{t: t}
	c, err := t.session.Consume(m.Queue, queue.ConsumerOptions{Tag: m.ConsumerTag, Prefetch: prefetch,
		Arguments: m.Arguments, Sink: sink, Channel: sink, Eager: true, Native: t.native})
	if err != nil {
		return err
	}
	sink.queue, t.consumer, t.acks, t.acked = c.Queue(), c, queue.NewBatch(), 0
	t.listedConsumer.Store(c)
	c.Start()
	return nil
}

func (t *localTransport) cancel() {
	t.listedConsumer.Store(nil)
	t.session.Cancel(t.consumer) // nothing is delivered after it returns
	t.mailbox.ConsumerEnded(false)
}

func (t *localTransport) ack(tag uint64) {
	t.acks.Settle(t.consumer, t.acked+1, tag)
	t.acks.Commit(nil)
	t.acked = tag
}

func (t *localTransport) ackOne(tag uint64) {
	t.acks.Settle(t.consumer, tag, tag)
	t.acks.Commit(nil)
}

func (t *localTransport) resume() { t.consumer.Resume() }

func (t *localTransport) releaseConsumer() {
	if t.consumer != nil {
		t.listedConsumer.Store(nil)
		t.session.Release(t.consumer)
		t.consumer = nil
	}
}

// localSink is the queue.Sink of a local consumer.
type localSink struct {
	t     *localTransport
	queue *queue.Queue
}

// Deliver implements queue.Sink.
func (s *localSink) Deliver(ds []queue.Delivery) (n int) {
	m := s.t.mailbox
	m.update(func() {
		for ; n < len(ds) && !m.closed; n++ {
			d := &ds[n]
			if !m.admitLocked(d.Size()) {
				break
			}
			if d.Shared != nil {
				d.Shared.Retain() // never released, so that the body is not reused but garbage collected
			}
			m.addLocked(&client.Delivery{Tag: d.ID, Redelivered: d.Redelivered, Route: d.Route, Props: d.Props,
				Body: d.Body, OwnsBody: d.Shared != nil}, d.Native, d.Hidden)
		}
	})
	if s.t.session.Tracing() {
		s.t.session.TraceDeliveries(localChannel, s.queue, ds[:n])
	}
	return n
}

// Admit implements queue.Sink. A link has no channel-wide prefetch.
func (s *localSink) Admit() bool { return true }

// Cancelled implements queue.Sink.
func (s *localSink) Cancelled() { s.t.mailbox.ConsumerEnded(true) }

func (t *localTransport) openPublisher() *broker.Publisher {
	if t.publisher == nil {
		t.publisher = t.session.NewPublisher(localChannel, t)
		t.publisher.IgnoreCCForQueues()
		t.publisher.CountHistoryAsRouted()
		t.listedPublisher.Store(t.publisher)
	}
	return t.publisher
}

func (t *localTransport) selectConfirms(context.Context) error {
	t.openPublisher().SelectConfirms(t.mailbox.wake.notify)
	return nil
}

// sharedBodyBytes is the size from which queues keep a reference to a body instead of copying it.
const sharedBodyBytes = 16 << 10

func (t *localTransport) publish(it *item) (blocked string, err error) {
	if blocked = t.backpressure(); blocked != "" {
		return blocked, nil
	}
	p := t.openPublisher()
	if ok, err := p.Reserve(len(it.body)); !ok {
		return "the destination has too little free disk space", err
	}
	var view message.PropertyView
	if err := view.Scan(it.props); err != nil {
		return "", err
	}
	pub := message.Publish{Route: it.route, Mandatory: true}
	pub.Exchange, pub.RoutingKey = message.SplitRoute(it.route)
	c := queue.Content{Route: it.keptRoute, Props: it.props, Native: it.native, Body: it.body, Hidden: it.hidden}
	if len(it.body) >= sharedBodyBytes {
		c.Shared = message.NewBody(it.body)
	}
	if t.route, t.props = it.route, it.props; it.keptRoute != nil {
		return "", p.PublishMoved(pub.RoutingKey, c, &view)
	}
	return "", p.Forward(&pub, c, &view)
}

// backpressure returns why publishers must wait, or "".
func (t *localTransport) backpressure() string {
	if alarm := *t.m.alarm.Load(); alarm != "" {
		return "the destination blocks publishers: " + alarm
	}
	if t.congested != nil && t.congested.Congested() {
		return "the node of the destination queue is slow or unreachable"
	}
	if t.congested = nil; t.session.DiskBacklogged() {
		return "the destination's disk is behind"
	}
	return ""
}

func (t *localTransport) flush() {
	if t.publisher.Flush() {
		t.mailbox.wake.notify()
	}
	if remote := t.publisher.WaitForCapacity(); remote != nil {
		t.congested = remote
	}
}

func (t *localTransport) poll() {
	if t.publisher != nil && t.publisher.Confirms() != nil {
		t.publisher.Confirms().Take(t.mailbox.Confirmed)
	}
}

// Return implements broker.Returner. It is called during the publish.
func (t *localTransport) Return(_ message.Code, _ string, c queue.Content) {
	t.mailbox.Returned(t.route, t.props, crc32.ChecksumIEEE(c.Body))
}

func (t *localTransport) close() error {
	t.m.clients.RemoveDirect(t)
	if t.expiry != nil {
		t.expiry.Stop()
	}
	if t.publisher != nil {
		t.publisher.Close()
	}
	t.releaseConsumer()
	t.session.Close()
	return nil
}
