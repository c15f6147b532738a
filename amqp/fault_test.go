package amqp

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// faultTest is a server in testing mode with the queue q, and a client with channel 1.
type faultTest struct {
	*client
	srv *Server
}

func runFaultTest(t *testing.T, name string, test func(f *faultTest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := startServerWith(t, Options{}, func(o *broker.Options) { o.Testing = true })
			f := &faultTest{pipe(t, s).open(0).channel(1), s}
			f.declare(1, "q")
			test(f)
		})
	})
}

var testRule = meta.ParameterName{Component: "fault", VHost: "/", Name: "r"}

func (f *faultTest) setRule(rule string) {
	f.t.Helper()
	p := meta.Parameter{ParameterName: testRule, Value: []byte(rule)}
	if err := f.srv.opt.Broker.Parameters.Put(f.t.Context(), p); err != nil {
		f.t.Fatal(err)
	}
}

func (f *faultTest) deleteRule() {
	f.t.Helper()
	if err := f.srv.opt.Broker.Parameters.Delete(f.t.Context(), testRule); err != nil {
		f.t.Fatal(err)
	}
}

func (f *faultTest) selectConfirms() {
	f.send(1, &wire.ConfirmSelect{})
	want[*wire.ConfirmSelectOk](f.client)
}

func (f *faultTest) selectTx() {
	f.send(1, &wire.TxSelect{})
	want[*wire.TxSelectOk](f.client)
}

// publish sends a mandatory message to q for each body, all in one write.
func (f *faultTest) publish(bodies ...string) {
	var b []byte
	for _, body := range bodies {
		b = wire.AppendMethod(b, 1, &wire.BasicPublish{RoutingKey: "q", Mandatory: true})
		b = wire.AppendBody(wire.AppendHeader(b, 1, uint64(len(body)), []byte{0, 0}), 1, []byte(body), 131072)
	}
	f.write(b)
}

func (f *faultTest) publishWithHeaders(headers ...message.Field) {
	p := message.Properties{Flags: message.FlagHeaders, Headers: headers}
	f.write(appendPublish(nil, 1, "q", []byte("h"), p.Append(nil)...))
}

// wantConfirms reads confirms until they cover len(outcome) publishes after the first from. outcome has a "+"
// for each ack and a "-" for each nack.
func (f *faultTest) wantConfirms(from int, outcome string) {
	f.t.Helper()
	got := ""
	for len(got) < len(outcome) {
		_, m, err := f.receive()
		tag, multiple, sign := uint64(0), false, "+"
		switch m := m.(type) {
		case *wire.BasicAck:
			tag, multiple = m.DeliveryTag, m.Multiple
		case *wire.BasicNack:
			tag, multiple, sign = m.DeliveryTag, m.Multiple, "-"
		default:
			f.t.Fatalf("got %+v, %v after the confirms %q", m, err, got)
		}
		n := int(tag) - from - len(got)
		if n < 1 || n > 1 && !multiple {
			f.t.Fatalf("got %+v after the confirms %q", m, got)
		}
		got += strings.Repeat(sign, n)
	}
	if got != outcome {
		f.t.Fatalf("got the confirms %q, want %q", got, outcome)
	}
}

// wantQueue consumes q on another connection. A "*" marks a redelivered message.
func (f *faultTest) wantQueue(bodies ...string) {
	f.t.Helper()
	synctest.Wait()
	c := pipe(f.t, f.srv).open(0).channel(1)
	for _, body := range bodies {
		c.send(1, &wire.BasicGet{Queue: "q", NoAck: true})
		redelivered := want[*wire.BasicGetOk](c).Redelivered
		got := string(c.body())
		if redelivered {
			got += "*"
		}
		if got != body {
			f.t.Fatalf("got the message %.20q, want %.20q", got, body)
		}
	}
	c.send(1, &wire.BasicGet{Queue: "q"})
	want[*wire.BasicGetEmpty](c)
}

func (f *faultTest) consume() {
	f.send(1, &wire.BasicConsume{Queue: "q", ConsumerTag: "c"})
	want[*wire.BasicConsumeOk](f.client)
}

func (f *faultTest) wantDeliveries(bodies ...string) {
	f.t.Helper()
	for _, body := range bodies {
		want[*wire.BasicDeliver](f.client)
		if got := string(f.body()); got != body {
			f.t.Fatalf("got the delivery %q, want %q", got, body)
		}
	}
}

// takes fails the test unless step takes exactly d of virtual time.
func (f *faultTest) takes(d time.Duration, step func()) {
	f.t.Helper()
	start := time.Now()
	step()
	if got := time.Since(start); got != d {
		f.t.Fatalf("took %v, want %v", got, d)
	}
}

func (f *faultTest) wantChannelClose(text string) {
	f.t.Helper()
	if m := want[*wire.ChannelClose](f.client); m.ReplyCode != 406 || !strings.Contains(m.ReplyText, text) {
		f.t.Fatalf("got %d %s, want 406 with %q", m.ReplyCode, m.ReplyText, text)
	}
}

func TestPublishFaults(t *testing.T) {
	runFaultTest(t, "nack", func(f *faultTest) {
		f.selectConfirms()
		f.setRule(`{"on":"publish","match":"^q$","skip":1,"times":2,"do":"nack"}`)
		f.publish("a", "b", "c", "d")
		f.wantConfirms(0, "+--+")
		f.wantQueue("a", "d")
	})
	runFaultTest(t, "return", func(f *faultTest) {
		f.selectConfirms()
		f.setRule(`{"on":"publish","times":2,"do":"return"}`)
		f.publish("a")
		if m := want[*wire.BasicReturn](f.client); m.ReplyCode != 312 || string(f.body()) != "a" {
			f.t.Fatalf("got %+v", m)
		}
		f.wantConfirms(0, "+")
		f.write(appendPublish(nil, 1, "q", []byte("not mandatory")))
		f.wantConfirms(1, "+")
		f.wantQueue()
	})
	runFaultTest(t, "delay-confirm keeps the order of acks and nacks", func(f *faultTest) {
		f.selectConfirms()
		f.setRule(`{"on":"publish","skip":1,"times":1,"do":"delay-confirm","ms":5000}`)
		f.takes(0, func() {
			f.publish("a", "b", "c")
			f.wantConfirms(0, "+")
			f.publishWithHeaders(message.Field{Name: "x-fault", Value: "nack"})
			f.publish("e")
			f.wantQueue("a", "b", "c", "e")
		})
		f.takes(5*time.Second, func() { f.wantConfirms(1, "++-+") })
	})
	runFaultTest(t, "drop-before-confirm", func(f *faultTest) {
		f.selectConfirms()
		f.setRule(`{"on":"publish","skip":2,"times":1,"do":"drop-before-confirm"}`)
		f.publish("a", "b", "c", "d")
		f.wantConfirms(0, "++")
		f.expectClosed()
		f.wantQueue("a", "b", "c")
	})
	runFaultTest(t, "drop-before-confirm after a freeze", func(f *faultTest) {
		f.selectConfirms()
		f.setRule(`{"on":"publish","skip":1,"do":"drop-before-confirm","ms":200}`)
		f.publish("a", "b")
		f.takes(0, func() { f.wantConfirms(0, "+") })
		f.takes(200*time.Millisecond, f.expectClosed)
	})
	runFaultTest(t, "drop-before-confirm without confirms", func(f *faultTest) {
		f.setRule(`{"on":"publish","skip":1,"do":"drop-before-confirm"}`)
		f.publish("a", "b", "c")
		f.expectClosed()
		f.wantQueue("a", "b")
	})
	runFaultTest(t, "close-channel", func(f *faultTest) {
		f.setRule(`{"on":"publish","skip":1,"times":1,"do":"close-channel"}`)
		f.publish("a", "b", "c")
		f.wantChannelClose("channel closed by fault rule 'r'")
		f.wantQueue("a")
	})
}

func TestBlockFault(t *testing.T) {
	for name, body := range map[string]string{"empty": "", "small": "b", "large": strings.Repeat("b", 300_000)} {
		runFaultTest(t, name, func(f *faultTest) {
			f.selectConfirms()
			f.setRule(`{"on":"publish","times":1,"do":"block","ms":5000}`)
			f.publish(body)
			want[*wire.ConnectionBlocked](f.client)
			f.publish("overwrites the read buffer")
			f.wantQueue()
			f.takes(5*time.Second, func() { want[*wire.ConnectionUnblocked](f.client) })
			f.wantConfirms(0, "++")
			f.wantQueue(body, "overwrites the read buffer")
		})
	}
	runFaultTest(t, "ends with its rule", func(f *faultTest) {
		f.setRule(`{"on":"publish","do":"block","ms":5000}`)
		f.publish("a")
		want[*wire.ConnectionBlocked](f.client)
		f.channel(2).write(appendPublish(nil, 2, "q", []byte("a")))
		f.wantQueue()
		f.deleteRule()
		f.takes(0, func() { want[*wire.ConnectionUnblocked](f.client) })
		f.wantQueue("a", "a")
	})
}

func TestFaultsInTransactions(t *testing.T) {
	commit := func(f *faultTest, action string) {
		f.selectTx()
		f.setRule(`{"on":"publish","skip":1,"times":1,"do":"` + action + `"}`)
		f.publish("a", "b", "c")
		f.send(1, &wire.TxCommit{})
	}
	runFaultTest(t, "nack", func(f *faultTest) {
		commit(f, "nack")
		f.wantChannelClose("partial tx completion")
		f.wantQueue("a", "c")
	})
	runFaultTest(t, "return", func(f *faultTest) {
		commit(f, "return")
		if m := want[*wire.BasicReturn](f.client); m.RoutingKey != "q" || string(f.body()) != "b" {
			f.t.Fatalf("got %+v", m)
		}
		want[*wire.TxCommitOk](f.client)
		f.wantQueue("a", "c")
	})
	runFaultTest(t, "delay-confirm", func(f *faultTest) {
		commit(f, "delay-confirm")
		f.wantQueue("a", "b", "c")
		f.takes(time.Second, func() { want[*wire.TxCommitOk](f.client) })
		f.send(1, &wire.TxCommit{})
		f.takes(0, func() { want[*wire.TxCommitOk](f.client) })
	})
	runFaultTest(t, "drop-before-confirm", func(f *faultTest) {
		commit(f, "drop-before-confirm")
		f.expectClosed()
		f.wantQueue("a", "b", "c")
	})
	runFaultTest(t, "rollback", func(f *faultTest) {
		f.selectTx()
		f.publishWithHeaders(message.Field{Name: "x-fault", Value: "nack"})
		f.publishWithHeaders(message.Field{Name: "x-fault", Value: "drop-before-confirm"})
		f.send(1, &wire.TxRollback{}, &wire.TxCommit{})
		want[*wire.TxRollbackOk](f.client)
		want[*wire.TxCommitOk](f.client)
	})
}

func TestDeliverFaults(t *testing.T) {
	start := func(f *faultTest, action string) {
		f.publish("a", "b", "c")
		f.setRule(`{"on":"deliver","match":"^q$","skip":1,"times":1,"do":` + action + `}`)
		f.consume()
		f.wantDeliveries("a", "b")
	}
	runFaultTest(t, "cancel-consumer", func(f *faultTest) {
		start(f, `"cancel-consumer"`)
		want[*wire.BasicCancel](f.client)
		f.send(1, &wire.BasicAck{DeliveryTag: 2, Multiple: true}, &wire.ChannelClose{})
		want[*wire.ChannelCloseOk](f.client)
		f.wantQueue("c")
	})
	runFaultTest(t, "drop-connection", func(f *faultTest) {
		start(f, `"drop-connection"`)
		f.takes(0, f.expectClosed)
		f.wantQueue("a*", "b*", "c")
	})
	runFaultTest(t, "drop-connection after a freeze", func(f *faultTest) {
		start(f, `"drop-connection","ms":3000`)
		f.takes(3*time.Second, f.expectClosed)
	})
	runFaultTest(t, "freeze sends no heartbeats", func(f *faultTest) {
		f.client = pipe(f.t, f.srv).open(1).channel(1)
		start(f, `"freeze","ms":10000`)
		f.takes(10*time.Second, func() {
			if _, _, err := f.next(); err != nil { // a heartbeat or the next delivery
				f.t.Fatal(err)
			}
		})
	})
	runFaultTest(t, "freeze holds back deliveries and cancellations", func(f *faultTest) {
		f.declare(1, "other")
		f.send(1, &wire.BasicConsume{Queue: "other", NoWait: true})
		start(f, `"freeze","ms":10000`)
		synctest.Wait()
		admin := pipe(f.t, f.srv).open(0).channel(1)
		admin.send(1, &wire.QueueDelete{Queue: "other"})
		want[*wire.QueueDeleteOk](admin)
		f.srv.registry().Settle()
		f.takes(10*time.Second, func() { want[*wire.BasicCancel](f.client) })
		f.wantDeliveries("c")
	})
	runFaultTest(t, "an operator can close a frozen connection", func(f *faultTest) {
		start(f, `"freeze","ms":10000`)
		synctest.Wait()
		f.srv.registry().CloseConnection(f.srv.registry().Connections()[0].Name, "test")
		f.takes(0, func() { want[*wire.ConnectionClose](f.client) })
	})
	runFaultTest(t, "basic.get", func(f *faultTest) {
		f.publish("a", "b")
		for _, action := range []string{"cancel-consumer", "drop-connection"} {
			f.setRule(`{"on":"deliver","times":1,"do":"` + action + `"}`)
			f.send(1, &wire.BasicGet{Queue: "q"})
			want[*wire.BasicGetOk](f.client)
			f.body()
		}
		f.expectClosed()
		f.wantQueue("a*", "b*")
	})
}

func TestAckAndConnectFaults(t *testing.T) {
	runFaultTest(t, "redeliver", func(f *faultTest) {
		f.publish("a", "b", "c")
		f.setRule(`{"on":"ack","skip":1,"times":1,"do":"redeliver"}`)
		f.consume()
		f.wantDeliveries("a", "b", "c")
		f.send(1, &wire.BasicAck{DeliveryTag: 3, Multiple: true})
		f.wantDeliveries("b")
		f.send(1, &wire.BasicAck{DeliveryTag: 4}, &wire.ChannelClose{})
		want[*wire.ChannelCloseOk](f.client)
		f.wantQueue()
	})
	runFaultTest(t, "refuse", func(f *faultTest) {
		f.setRule(`{"on":"connect","match":"^guest$","times":1,"do":"refuse"}`)
		c := pipe(f.t, f.srv)
		c.login(allCapabilities())
		c.send(0, &wire.ConnectionTuneOk{ChannelMax: 1, FrameMax: 131072}, &wire.ConnectionOpen{VirtualHost: "/"})
		if m := want[*wire.ConnectionClose](c); m.ReplyText != "NOT_ALLOWED - connection refused by fault rule 'r'" {
			f.t.Fatalf("got %+v", m)
		}
		f.wantQueue() // connects again
	})
}

func TestFaultHeader(t *testing.T) {
	action := func(name any) message.Field { return message.Field{Name: "x-fault", Value: name} }
	runFaultTest(t, "duration", func(f *faultTest) {
		f.selectConfirms()
		f.publish("a")
		f.wantConfirms(0, "+")
		f.publishWithHeaders(action("delay-confirm"), message.Field{Name: "x-fault-ms", Value: int32(250)})
		f.takes(250*time.Millisecond, func() { f.wantConfirms(1, "+") })
	})
	runFaultTest(t, "invalid", func(f *faultTest) {
		f.publishWithHeaders(action("freeze"))
		f.wantChannelClose("header x-fault must be nack, return, ")
	})
	t.Run("outside testing mode", func(t *testing.T) {
		f := &faultTest{client: dial(t, startServer(t, Options{})).open(0).channel(1)}
		f.declare(1, "q")
		f.selectConfirms()
		f.publishWithHeaders(action("nack"))
		f.wantConfirms(0, "+")
		f.send(1, &wire.BasicGet{Queue: "q"})
		want[*wire.BasicGetOk](f.client)
		if _, header, err := f.next(); err != nil || !bytes.Contains(header, []byte("x-fault")) {
			t.Errorf("got the content header %q, %v", header, err)
		}
	})
}
