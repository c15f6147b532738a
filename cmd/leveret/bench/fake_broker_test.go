package bench

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/message"
)

// A fakeBroker implements as much of a broker as the tool needs. It completes handshakes, replies
// to requests and delivers published messages. Its hooks make it misbehave.
type fakeBroker struct {
	t        *testing.T
	listener net.Listener

	// deliver returns the bodies to deliver for the n-th message of a queue, counting from 0: none,
	// one or several. If deliver is nil, each message is delivered once.
	deliver func(n int, body []byte) [][]byte
	// nack and mute report whether the n-th publish of a connection is nacked or left unconfirmed.
	// Other publishes are acked.
	nack, mute func(n uint64) bool
	// refuse names a method that is answered with a close.
	refuse      string
	refuseScope string

	wg       sync.WaitGroup
	mu       sync.Mutex
	queues   map[string]*fakeQueue
	bound    map[string][]string // exchange to queues
	declared []string            // in order
	acks     []wire.BasicAck
}

type fakeQueue struct {
	bodies    [][]byte // ready messages
	routed    int
	next      int // the next consumer in round-robin order
	consumers []fakeConsumer
}

type fakeConsumer struct {
	conn *fakeConn
	tag  string
}

// newFakeBroker listens until the test ends.
func newFakeBroker(t *testing.T) *fakeBroker {
	t.Helper()
	return startFakeBroker(t.Context(), t)
}

// inVirtualTime runs a test that waits for --grace to expire. In real time, a busy machine would look
// like a stalled broker. ctx has the simulated network on which p listens.
func inVirtualTime(t *testing.T, test func(ctx context.Context, t *testing.T, p *fakeBroker)) {
	synctest.Test(t, func(t *testing.T) {
		host := transporttest.New(nil).Host("127.0.0.1")
		host.Unbounded = true
		ctx := hostnet.With(t.Context(), host)
		test(ctx, t, startFakeBroker(ctx, t))
	})
}

func startFakeBroker(ctx context.Context, t *testing.T) *fakeBroker {
	t.Helper()
	l, err := hostnet.Of(ctx).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &fakeBroker{t: t, listener: l, queues: map[string]*fakeQueue{}, bound: map[string][]string{}}
	p.wg.Go(p.accept)
	t.Cleanup(func() {
		l.Close()
		p.wg.Wait()
	})
	return p
}

func (p *fakeBroker) uri() string { return "amqp://guest:guest@" + p.listener.Addr().String() + "/" }

func (p *fakeBroker) accept() {
	for {
		nc, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.wg.Go(func() {
			defer nc.Close()
			(&fakeConn{broker: p, net: nc, r: wire.NewReader(nc)}).serve()
		})
	}
}

// A fakeConn is one connection of a fakeBroker. mu guards out and serializes writes.
type fakeConn struct {
	broker *fakeBroker
	net    net.Conn
	r      *wire.Reader

	mu  sync.Mutex
	out uint64 // the last delivery tag

	confirms        bool
	published       uint64
	exchange, route string // of the current publish
	want            int    // its body size
	body            []byte
}

func (c *fakeConn) send(ch uint16, m wire.Method) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = c.net.Write(wire.AppendMethod(nil, ch, m)) // the client may have disconnected
}

func (c *fakeConn) serve() {
	head := make([]byte, 8)
	if _, err := io.ReadFull(c.net, head); err != nil {
		return
	}
	c.send(0, &wire.ConnectionStart{VersionMinor: 9, Mechanisms: "PLAIN AMQPLAIN", Locales: "en_US"})
	c.r.SetFrameMax(1 << 20)
	for {
		h, err := c.r.Head()
		if err != nil {
			return
		}
		payload, err := c.r.Payload()
		if err != nil || !c.frame(h, payload) {
			return
		}
	}
}

func (c *fakeConn) frame(h wire.FrameHead, payload []byte) bool {
	switch h.Type {
	case wire.FrameMethod:
		m, err := wire.ParseMethod(payload)
		if err != nil {
			c.broker.t.Errorf("fake broker: %v", err)
			return false
		}
		return c.method(h.Channel, m)
	case wire.FrameHeader:
		header, err := wire.ParseHeader(payload)
		if err != nil {
			c.broker.t.Errorf("fake broker: %v", err)
			return false
		}
		c.want, c.body = int(header.BodySize), nil
		if c.want == 0 {
			c.publish()
		}
	case wire.FrameBody:
		if c.body = append(c.body, payload...); len(c.body) == c.want {
			c.publish()
		}
	}
	return true
}

func (c *fakeConn) method(ch uint16, m wire.Method) bool {
	if m.Name() == c.broker.refuse {
		class, method := m.ID()
		if c.broker.refuseScope == "channel" {
			c.send(ch, &wire.ChannelClose{ReplyCode: 406, ReplyText: "PRECONDITION_FAILED - no", ClassID: class,
				MethodID: method})
			return true
		}
		c.send(0, &wire.ConnectionClose{ReplyCode: 530, ReplyText: "NOT_ALLOWED - no", ClassID: class,
			MethodID: method})
		return true
	}
	switch m := m.(type) {
	case *wire.BasicPublish:
		c.exchange, c.route = m.Exchange, m.RoutingKey
	case *wire.BasicConsume:
		c.consume(m)
	case *wire.BasicAck:
		c.broker.ack(m)
	case *wire.ConfirmSelect:
		c.confirms = true
		c.send(ch, &wire.ConfirmSelectOk{})
	case *wire.QueueDeclare:
		c.send(ch, c.broker.declare(m))
	case *wire.QueuePurge:
		c.broker.purge(m)
		c.send(ch, &wire.QueuePurgeOk{})
	case *wire.QueueBind:
		c.broker.bind(m)
		if !m.NoWait {
			c.send(ch, &wire.QueueBindOk{})
		}
	default:
		if reply := replyTo(m); reply != nil {
			c.send(ch, reply)
		}
	}
	return true
}

// replyTo returns the reply to a request that does not change the fake broker's state.
func replyTo(m wire.Method) wire.Method {
	switch m := m.(type) {
	case *wire.ConnectionStartOk:
		return &wire.ConnectionTune{ChannelMax: 50, FrameMax: 1 << 16, Heartbeat: 60}
	case *wire.ConnectionOpen:
		return &wire.ConnectionOpenOk{}
	case *wire.ConnectionClose:
		return &wire.ConnectionCloseOk{}
	case *wire.ChannelOpen:
		return &wire.ChannelOpenOk{}
	case *wire.ChannelClose:
		return &wire.ChannelCloseOk{}
	case *wire.ExchangeDeclare:
		return &wire.ExchangeDeclareOk{}
	case *wire.ExchangeDelete:
		return &wire.ExchangeDeleteOk{}
	case *wire.QueueDelete:
		return &wire.QueueDeleteOk{}
	case *wire.BasicQos:
		return &wire.BasicQosOk{}
	case *wire.BasicCancel:
		return &wire.BasicCancelOk{ConsumerTag: m.ConsumerTag}
	}
	return nil
}

func (p *fakeBroker) queue(name string) *fakeQueue {
	if p.queues[name] == nil {
		p.queues[name] = &fakeQueue{}
	}
	return p.queues[name]
}

func (p *fakeBroker) ack(m *wire.BasicAck) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.acks = append(p.acks, *m)
}

func (p *fakeBroker) declare(m *wire.QueueDeclare) wire.Method {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.declared = append(p.declared, m.Queue)
	return &wire.QueueDeclareOk{Queue: m.Queue, MessageCount: uint32(len(p.queue(m.Queue).bodies))}
}

func (p *fakeBroker) purge(m *wire.QueuePurge) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue(m.Queue).bodies = nil
}

func (p *fakeBroker) bind(m *wire.QueueBind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bound[m.Exchange] = append(p.bound[m.Exchange], m.Queue)
}

func (c *fakeConn) consume(m *wire.BasicConsume) {
	c.broker.mu.Lock()
	defer c.broker.mu.Unlock()
	q := c.broker.queue(m.Queue)
	q.consumers = append(q.consumers, fakeConsumer{c, m.ConsumerTag})
	for _, b := range q.bodies {
		q.dispatch(b)
	}
	q.bodies = nil
}

// publish routes a complete message and confirms it. Every second confirm has the multiple flag, so
// that the client sees both kinds.
func (c *fakeConn) publish() {
	p := c.broker
	p.mu.Lock()
	targets := []string{c.route}
	if c.exchange != "" {
		targets = p.bound[c.exchange]
	}
	for _, name := range targets {
		p.enqueue(p.queue(name), c.body)
	}
	p.mu.Unlock()
	c.published++
	if !c.confirms || p.mute != nil && p.mute(c.published) {
		return
	}
	if p.nack != nil && p.nack(c.published) {
		c.send(1, &wire.BasicNack{DeliveryTag: c.published})
		return
	}
	c.send(1, &wire.BasicAck{DeliveryTag: c.published, Multiple: c.published%2 == 0})
}

func (p *fakeBroker) enqueue(q *fakeQueue, body []byte) {
	copies := [][]byte{body}
	if p.deliver != nil {
		copies = p.deliver(q.routed, body)
	}
	q.routed++
	for _, b := range copies {
		if len(q.consumers) == 0 {
			q.bodies = append(q.bodies, b)
			continue
		}
		q.dispatch(b)
	}
}

// dispatch delivers a message to the queue's consumers in round-robin order.
func (q *fakeQueue) dispatch(body []byte) {
	to := q.consumers[q.next%len(q.consumers)]
	q.next++
	c := to.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out++
	b := wire.AppendDeliver(nil, 1, to.tag, c.out, false, message.AppendRoute(nil, "", "key"))
	b = wire.AppendHeader(b, 1, uint64(len(body)), []byte{0, 0})
	_, _ = c.net.Write(wire.AppendBody(b, 1, body, 1<<16)) // as in send
}

// deliveries encodes n deliveries of stream 0 of producer 0, with sequence numbers starting at seq.
func deliveries(run uint32, seq uint64, n, size int) []byte {
	var b []byte
	body := make([]byte, size)
	route := message.AppendRoute(nil, "", "bench-0")
	for i := range uint64(n) {
		if size >= stampSize {
			stamp{run: run, seq: seq + i, time: 1}.put(body)
		}
		b = wire.AppendDeliver(b, 1, "0", seq+i+1, false, route)
		b = wire.AppendHeader(b, 1, uint64(size), []byte{0, 0})
		b = wire.AppendBody(b, 1, body, 0)
	}
	return b
}

// appendReturn adds n returned messages.
func appendReturn(dst []byte, n int) []byte {
	for range n {
		dst = wire.AppendMethod(dst, 1, &wire.BasicReturn{ReplyCode: 312, ReplyText: "NO_ROUTE", RoutingKey: "k"})
		dst = wire.AppendHeader(dst, 1, 1, []byte{0, 0})
		dst = wire.AppendBody(dst, 1, []byte{1}, 0)
	}
	return dst
}
