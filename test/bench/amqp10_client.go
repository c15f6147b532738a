package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// amqp10Conn is a minimal AMQP 1.0 client with one session. A client library would use the CPU that the broker needs.
type amqp10Conn struct {
	net.Conn
	r   *wire.Reader
	out []byte
}

// dialAMQP10 opens a connection and a session.
func dialAMQP10(ctx context.Context, b *broker) (*amqp10Conn, error) {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", address(b.amqp))
	if err != nil {
		return nil, err
	}
	c := &amqp10Conn{Conn: nc, r: wire.NewReader(nc, nil, 128<<10)}
	if err := errors.Join(nc.SetDeadline(time.Now().Add(5*time.Minute)), c.handshake()); err != nil {
		return nil, errors.Join(err, nc.Close())
	}
	return c, nil
}

func (c *amqp10Conn) handshake() error {
	c.out = wire.AppendSASLInit([]byte(wire.SASLHeader), "PLAIN", []byte("\x00guest\x00guest"))
	if err := c.startLayer(wire.CodeSASLOutcome); err != nil {
		return err
	}
	c.out = (&wire.Open{ContainerID: "bench", MaxFrameSize: wire.Some(128 << 10)}).Append([]byte(wire.AMQPHeader))
	c.out = (&wire.Begin{IncomingWindow: math.MaxInt32, OutgoingWindow: math.MaxInt32}).Append(c.out, 0)
	return c.startLayer(wire.CodeBegin)
}

// startLayer sends the output, and reads a protocol header and the frames up to a performative.
func (c *amqp10Conn) startLayer(until uint64) error {
	err := c.flush()
	if err == nil {
		_, err = c.r.Header()
	}
	for code := uint64(0); err == nil && code != until; {
		code, _, err = c.next()
	}
	return err
}

func (c *amqp10Conn) flush() (err error) {
	if len(c.out) > 0 {
		_, err = c.Write(c.out)
		c.out = c.out[:0]
	}
	return err
}

// next returns the next frame. It sends the output before it waits.
func (c *amqp10Conn) next() (code uint64, body []byte, err error) {
	if !c.r.Buffered() {
		if err := c.flush(); err != nil {
			return 0, nil, err
		}
	}
	f, err := c.r.Next()
	if code = wire.Code(f.Body); err == nil && code >= wire.CodeDetach && code <= wire.CodeClose {
		err = fmt.Errorf("the broker sent %s: %q", wire.Name(code), f.Body)
	}
	return code, f.Body, err
}

// amqp10Load is a flow of messages with bodies of 128 bytes.
type amqp10Load struct {
	durable    bool // the messages are durable, and both links are unsettled
	properties bool
	watch      *stopwatch
}

func (l amqp10Load) message() (b []byte) {
	var start int
	if l.durable {
		b, start = amqp10.Begin(amqp10.AppendDescriptor(b, amqp10.SectionHeader))
		b = amqp10.EndList(amqp10.AppendBool(b, true), start, 1)
	}
	if l.properties {
		b, start = amqp10.Begin(amqp10.AppendDescriptor(b, amqp10.SectionProperties))
		b = amqp10.EndList(amqp10.AppendString(b, "order-0123456789"), start, 1)
		b, start = amqp10.Begin(amqp10.AppendDescriptor(b, amqp10.SectionApplicationProperties))
		b = amqp10.AppendString(amqp10.AppendString(b, "region"), "emea")
		b = amqp10.EndMap(amqp10.AppendInt(amqp10.AppendString(b, "attempt"), 1), start, 2)
	}
	return amqp10.AppendBinary(amqp10.AppendDescriptor(b, amqp10.SectionData), make([]byte, 128))
}

// run publishes and consumes count messages, on two connections.
func (l amqp10Load) run(ctx context.Context, b *broker, count int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var group sync.WaitGroup
	var errs [2]error
	for i, run := range []func(*amqp10Conn, uint32) error{l.consume, l.publish} {
		c, err := dialAMQP10(ctx, b)
		if err != nil {
			errs[i] = err
			cancel()
			break
		}
		context.AfterFunc(ctx, func() { c.Close() })
		c.out = l.attach(i == 0).Append(c.out, 0)
		group.Go(func() {
			if errs[i] = run(c, uint32(count)); errs[i] != nil {
				cancel()
			}
		})
	}
	group.Wait()
	return errors.Join(errs[:]...)
}

func (l amqp10Load) attach(receiver bool) *wire.Attach {
	node, own := wire.Terminus{Address: "/queues/" + amqp10Queue}, wire.Terminus{}
	a := &wire.Attach{Name: "bench", Receiver: receiver, SenderSettleMode: wire.Some(wire.SettleSettled),
		Source: node.Source(), Target: own.Target()}
	if !receiver {
		a.Source, a.Target, a.InitialDeliveryCount = own.Source(), node.Target(), wire.Some(0)
	}
	if l.durable {
		a.SenderSettleMode = wire.Some(wire.SettleUnsettled)
	}
	return a
}

// publish sends as fast as the link credit and the session window allow, and waits until all messages are accepted.
func (l amqp10Load) publish(c *amqp10Conn, count uint32) error {
	message := l.message()
	var sent, accepted, credit, window uint32
	for sent < count || l.durable && accepted < count {
		code, body, err := c.next()
		switch {
		case err != nil:
			return err
		case code == wire.CodeDisposition:
			var d wire.Disposition
			if err := d.Parse(body); err != nil || d.State.Code != wire.Accepted {
				return errors.Join(err, fmt.Errorf("the outcome of a message is %s", wire.Name(d.State.Code)))
			}
			accepted += d.Last - d.First + 1
		case code == wire.CodeFlow:
			var f wire.Flow
			if err := f.Parse(body); err != nil {
				return err
			}
			if window = wire.Remaining(f.NextIncomingID.N, f.IncomingWindow, sent); f.Handle.Set {
				credit = wire.Remaining(f.DeliveryCount.N, f.LinkCredit.N, sent)
			}
		}
		for ; sent < count && credit > 0 && window > 0; sent, credit, window = sent+1, credit-1, window-1 {
			l.watch.sent(int(sent))
			start, head := len(c.out), wire.TransferHead{DeliveryID: sent, Settled: !l.durable}
			c.out = append(head.Append(c.out), message...)
			wire.FinishTransfer(c.out[start:], len(message), false)
		}
	}
	return c.flush()
}

// consume accepts each unsettled delivery with a disposition of its own, and renews its credit when half is used. The
// credit corresponds to the prefetch of the AMQP 0-9-1 rows, which is unlimited with automatic acknowledgement.
func (l amqp10Load) consume(c *amqp10Conn, count uint32) error {
	credit := uint32(100_000)
	if l.durable {
		credit = 1000
	}
	grant := func(received uint32) {
		c.out = (&wire.Flow{NextIncomingID: wire.Some(received), IncomingWindow: math.MaxInt32, Handle: wire.Some(0),
			DeliveryCount: wire.Some(received), LinkCredit: wire.Some(credit)}).Append(c.out, 0)
	}
	grant(0)
	for received := uint32(0); received < count; {
		code, body, err := c.next()
		if err != nil {
			return err
		}
		if code != wire.CodeTransfer {
			continue
		}
		var t wire.Transfer
		if err := t.Parse(body); err != nil {
			return err
		}
		if id := t.DeliveryID.N; l.durable {
			d := wire.Disposition{Receiver: true, First: id, Last: id, Settled: true,
				State: wire.State{Code: wire.Accepted}}
			c.out = d.Append(c.out, 0)
		}
		l.watch.received(int(received))
		if received++; received%(credit/2) == 0 {
			grant(received)
		}
	}
	// The broker's close shows that it has handled the last dispositions.
	c.out = wire.AppendClose(c.out, nil)
	for {
		if code, _, err := c.next(); code == wire.CodeClose {
			return nil
		} else if err != nil {
			return err
		}
	}
}
