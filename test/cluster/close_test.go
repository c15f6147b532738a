package cluster

import (
	"net"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// pipeline is an AMQP 0-9-1 connection that can send several methods in one write.
type pipeline struct {
	t      *testing.T
	conn   net.Conn
	frames *wire.Reader
}

func dialPipeline(t *testing.T, n *node) *pipeline {
	conn, err := testkit.Dial(n.ClientIP() + ":5672")
	p := &pipeline{t, conn, wire.NewReader(conn)}
	p.check(err)
	t.Cleanup(func() { conn.Close() })
	_, err = conn.Write([]byte("AMQP\x00\x00\x09\x01"))
	p.check(err)
	p.until("connection.start")
	p.send(0, &wire.ConnectionStartOk{Mechanism: "PLAIN", Response: "\x00guest\x00guest", Locale: "en_US"})
	p.until("connection.tune")
	p.send(0, &wire.ConnectionTuneOk{ChannelMax: 100, FrameMax: 4096}, &wire.ConnectionOpen{VirtualHost: "/"})
	p.until("connection.open-ok")
	return p
}

func (p *pipeline) check(err error) {
	if p.t.Helper(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *pipeline) send(channel uint16, ms ...wire.Method) {
	var out []byte
	for _, m := range ms {
		out = wire.AppendMethod(out, channel, m)
	}
	_, err := p.conn.Write(out)
	p.check(err)
}

// until returns the names of the methods that arrive before the given one.
func (p *pipeline) until(name string) (before []string) {
	p.t.Helper()
	p.check(p.conn.SetReadDeadline(time.Now().Add(30 * time.Second)))
	for {
		if _, err := p.frames.Head(); err != nil {
			p.t.Fatalf("no %s after %v: %v", name, before, err)
		}
		payload, err := p.frames.Payload()
		p.check(err)
		m, err := wire.ParseMethod(payload)
		if p.check(err); m.Name() == name {
			return before
		}
		before = append(before, m.Name())
	}
}

// TestCloseBehindAFailedMethod sends each method that can wait for another node and then fail, with channel.close in
// the same write.
func TestCloseBehindAFailedMethod(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 3)
		owner := nodes[0].open()
		owner.Declare("held", true, amqp.Table{"x-queue-type": "quorum"})
		owner.Declare("used", true, nil)
		if _, err := owner.Consume("used", "", false, true, false, false, nil); err != nil {
			t.Fatal(err)
		}
		other := message.Table{{Name: "x-max-length", Value: int32(1)}}
		slow := &wire.ExchangeDeclare{Exchange: "slow", Type: "fanout", Durable: true}
		for _, n := range nodes {
			p := dialPipeline(t, n)
			for _, ms := range [][]wire.Method{
				{&wire.QueueDeclare{Queue: "missing", Passive: true}},
				{&wire.QueueDeclare{Queue: "held", Durable: true, Arguments: other}},
				{&wire.QueueDeclare{Queue: "held", Durable: true, Arguments: other, NoWait: true}, &wire.BasicQos{}},
				{&wire.QueueBind{Queue: "missing", Exchange: "amq.fanout"}},
				{&wire.QueueUnbind{Queue: "held", Exchange: ""}},
				{&wire.QueuePurge{Queue: "missing"}},
				{&wire.QueueDelete{Queue: "used", IfUnused: true}},
				{&wire.ExchangeDeclare{Exchange: "missing", Passive: true}},
				{&wire.ExchangeDeclare{Exchange: "amq.fanout", Type: "direct", Durable: true}},
				{&wire.ExchangeBind{Destination: "missing", Source: "amq.fanout"}},
				{&wire.ExchangeUnbind{Destination: "", Source: "amq.fanout"}},
				{slow, &wire.QueueBind{Queue: "held", Exchange: "slow"},
					&wire.ExchangeDelete{Exchange: "slow", IfUnused: true}},
				{&wire.BasicConsume{Queue: "missing"}},
				{&wire.BasicConsume{Queue: "used"}},
				{&wire.BasicGet{Queue: "missing"}},
				{&wire.TxSelect{}, &wire.BasicAck{DeliveryTag: 9}, &wire.TxCommit{}},
				{&wire.QueueDeclare{Exclusive: true}, &wire.BasicAck{DeliveryTag: 9}},
				{&wire.QueueDeclare{Exclusive: true}, &wire.BasicReject{DeliveryTag: 9}},
			} {
				t.Logf("%s: %s", n.ClientIP(), ms[len(ms)-1].Name())
				p.send(1, &wire.ChannelOpen{})
				p.until("channel.open-ok")
				p.send(1, append(ms, &wire.ChannelClose{ReplyCode: 200})...)
				if got := p.until("channel.close-ok"); len(got) == 0 || got[len(got)-1] != "channel.close" {
					t.Fatalf("got %v before channel.close-ok, want the error last", got)
				}
				p.send(1, &wire.ChannelCloseOk{})
			}
			p.send(1, &wire.ChannelOpen{}, &wire.QueueDeclare{Queue: "missing", Passive: true}, &wire.BasicQos{})
			p.send(0, &wire.ConnectionClose{ReplyCode: 200})
			p.until("connection.close-ok")
		}
	})
}
