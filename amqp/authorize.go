package amqp

import (
	"context"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// preauthorize returns a function that fetches the authorization decisions that m needs from an
// external backend. It returns nil if m can run immediately.
func (ch *channel) preauthorize(m wire.Method) (fetch func(context.Context)) {
	session := ch.conn.session
	if !session.IsExternalUser() {
		return nil
	}
	if err := ch.resolve(m); err != nil {
		return nil // the handler of m reports the error
	}
	return session.Preauthorize(requestOf(m), &ch.preauth)
}

// preauthorizeCC is preauthorize for the properties of a message.
func (ch *channel) preauthorizeCC(props []byte) (fetch func(context.Context)) {
	if !ch.conn.session.AsksBackend() {
		return nil
	}
	var view message.PropertyView
	if view.Scan(props) != nil {
		return nil // complete reports the error
	}
	return ch.publisher.PreauthorizeCC(view.Headers)
}

// requestOf returns the broker's request for a method, or nil if the method needs no permission.
func requestOf(m wire.Method) broker.Request {
	switch m := m.(type) {
	case *wire.ExchangeDeclare:
		return (*broker.ExchangeDeclare)(m)
	case *wire.ExchangeDelete:
		return (*broker.ExchangeDelete)(m)
	case *wire.ExchangeBind:
		return (*broker.ExchangeBind)(m)
	case *wire.ExchangeUnbind:
		return (*broker.ExchangeUnbind)(m)
	case *wire.QueueDeclare:
		return (*broker.QueueDeclare)(m)
	case *wire.QueueDelete:
		return (*broker.QueueDelete)(m)
	case *wire.QueuePurge:
		return (*broker.QueuePurge)(m)
	case *wire.QueueBind:
		return (*broker.QueueBind)(m)
	case *wire.QueueUnbind:
		return (*broker.QueueUnbind)(m)
	case *wire.BasicConsume:
		return &broker.QueueConsume{Queue: m.Queue}
	case *wire.BasicGet:
		return &broker.QueueGet{Queue: m.Queue}
	}
	return nil
}

// resolve fills in the queue name if m has an empty one.
func (ch *channel) resolve(m wire.Method) (err error) {
	switch m := m.(type) {
	case *wire.QueueBind:
		err = ch.resolveBinding(&m.Queue, &m.RoutingKey)
	case *wire.QueueUnbind:
		err = ch.resolveBinding(&m.Queue, &m.RoutingKey)
	case *wire.QueuePurge:
		m.Queue, err = ch.resolveQueue(m.Queue)
	case *wire.QueueDelete:
		m.Queue, err = ch.resolveQueue(m.Queue)
	case *wire.BasicConsume:
		m.Queue, err = ch.resolveQueue(m.Queue)
	case *wire.BasicGet:
		m.Queue, err = ch.resolveQueue(m.Queue)
	}
	return err
}

// parkDuring parks the channel while fetch waits, such as for a backend; other channels continue.
// The frame is handled again once fetch has returned.
func (ch *channel) parkDuring(fetch func(context.Context), kind uint8, payload []byte) {
	a := &pendingReply{ch: ch, noWait: true}
	ch.park.replies = append(ch.park.replies, a)
	ch.park.parked = true
	ch.deferFrame(kind, payload)
	ch.conn.srv.Go(func() { // ends with the wait, or at shutdown
		fetch(ch.conn.srv.Context())
		a.complete(nil, nil)
	})
	if ch.sendReplies(); len(ch.park.replies) == 0 {
		ch.conn.in.Wake() // fetch has already finished, so complete did not wake the reader
	}
}

// renewal is a connection.update-secret that has no reply yet.
type renewal struct {
	method *wire.ConnectionUpdateSecret
	done   <-chan struct{}
	err    error // set before done is closed
}

// updateSecret handles connection.update-secret.
func (c *conn) updateSecret(m *wire.ConnectionUpdateSecret) {
	if c.renewal != nil { // the method is synchronous, so only a client that ignores that waits here
		<-c.renewal.done
		if c.finishRenewal(); c.state != running {
			return
		}
	}
	r := &renewal{method: m}
	r.done = c.base.StartRenewal(func(ctx context.Context) { r.err = c.base.Renew(ctx, m.NewSecret) })
	c.renewal = r
	c.finishRenewal()
}

// finishRenewal replies to connection.update-secret if the backend has responded.
func (c *conn) finishRenewal() {
	r := c.renewal
	if r == nil || c.state != running || !frontend.IsDone(r.done) {
		return
	}
	if c.renewal = nil; r.err != nil {
		class, method := r.method.ID()
		c.fail(nil, class, method, r.err)
		return
	}
	c.logSecretUpdated(r.method.Reason)
	c.send(0, &wire.ConnectionUpdateSecretOk{})
	c.base.Recheck()
}
