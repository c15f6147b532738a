package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
)

// This file has what the MQTT and STOMP rows share: a flow of messages from one publisher to its subscribers.

const (
	flowBodyBytes = 128
	// flowWindow limits the messages that are not yet confirmed or not yet received by every subscriber. Without it, a
	// broker would drop QoS 0 messages or page to disk.
	flowWindow = 1000
	// flowStep is the number of messages by which the window moves.
	flowStep = 100
	// flowCycle is the number of distinct messages, which are sent over and over. It exceeds the window, so that no
	// packet ID is in use twice.
	flowCycle = 2 * flowWindow
)

// A flowProtocol is the client side of MQTT or STOMP. Its methods append their output to the connection.
type flowProtocol interface {
	// login connects the publisher if subscriber is negative, and otherwise subscribes.
	login(c *rawConn, subscriber int) error
	// message returns message number n of the cycle.
	message(n int, body []byte) []byte
	// confirms reports whether the broker confirms each message.
	confirms() bool
	readConfirm(c *rawConn) error
	// readDelivery returns the body of the next message, and acknowledges it if that is required.
	readDelivery(c *rawConn) ([]byte, error)
	// logout returns when the broker has handled all input.
	logout(c *rawConn) error
}

// A messageFlow is one publisher and its subscribers, each with a connection of its own.
type messageFlow struct {
	protocol    flowProtocol
	port        int
	subprotocol string // of WebSocket; empty for plain TCP
	subscribers int
	watch       *stopwatch // of the first subscriber
}

// flowBody returns the body of message number n. It is text, and starts with the position in the cycle.
func flowBody(n int) []byte { return fmt.Appendf(nil, "%-*d", flowBodyBytes, n) }

// measure connects the clients, warms up, and then measures count messages. The metrics are per delivery.
func (f messageFlow) measure(ctx context.Context, b *broker, count int) (fs []metric, err error) {
	count = (count + flowCycle - 1) / flowCycle * flowCycle
	f.watch = newStopwatch(count) // the measurement overwrites the samples of the warm-up
	err = f.connected(ctx, func(send func(int) error) error {
		if err := send(max(count/5/flowCycle, 1) * flowCycle); err != nil {
			return err
		}
		fs, err = cluster{b}.timed("", count*f.subscribers, 0, func() error { return send(count) })
		return err
	})
	return append(fs, f.watch.metrics()...), err
}

// connected calls use while the clients are connected. send publishes a multiple of flowCycle messages, and fails
// unless every subscriber receives all of them, once and in order.
func (f messageFlow) connected(ctx context.Context, use func(send func(count int) error) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()                             // closes the connections
	conns := make([]*rawConn, 1+f.subscribers) // the publisher is first
	for i := range conns {
		var err error
		if conns[i], err = dialRaw(ctx, f.port, f.subprotocol, 64<<10); err == nil {
			err = f.protocol.login(conns[i], i-1)
		}
		if err != nil {
			return fmt.Errorf("connect: %w", err)
		}
	}
	if err := use(func(count int) error { return f.send(ctx, cancel, conns, count) }); err != nil {
		return err
	}
	for _, c := range conns {
		if err := f.protocol.logout(c); err != nil {
			return fmt.Errorf("disconnect: %w", err)
		}
	}
	return nil
}

// flowProgress holds how many messages each reader has counted, rounded down to flowStep.
type flowProgress struct {
	counts []atomic.Int64
	moved  chan struct{}
}

// count calls read total times, on behalf of reader i.
func (p *flowProgress) count(i, total int, read func(n int) error) error {
	for n := range total {
		if err := read(n); err != nil {
			return fmt.Errorf("after %d of %d messages: %w", n, total, err)
		}
		if (n+1)%flowStep == 0 {
			p.counts[i].Store(int64(n + 1))
			select {
			case p.moved <- struct{}{}:
			default:
			}
		}
	}
	return nil
}

func (p *flowProgress) slowest() int {
	least := int64(math.MaxInt32)
	for i := range p.counts {
		least = min(least, p.counts[i].Load())
	}
	return int(least)
}

// send returns the first error of any client. abort closes the connections.
func (f messageFlow) send(ctx context.Context, abort func(), conns []*rawConn, count int) (err error) {
	progress := &flowProgress{make([]atomic.Int64, len(conns)), make(chan struct{}, 1)}
	var group sync.WaitGroup
	var first sync.Once
	start := func(role string, run func() error) {
		group.Go(func() {
			if failure := run(); failure != nil {
				first.Do(func() { err = fmt.Errorf("%s: %w", role, failure) })
				abort()
			}
		})
	}
	bodies := make([]string, flowCycle)
	for n := range bodies {
		bodies[n] = string(flowBody(n))
	}
	for i, c := range conns[1:] {
		start("subscriber", func() error {
			return errors.Join(progress.count(i+1, count, func(n int) error {
				body, err := f.protocol.readDelivery(c)
				if i == 0 {
					f.watch.received(n)
				}
				if want := bodies[n%flowCycle]; err == nil && string(body) != want {
					return fmt.Errorf("received message %.4q instead of %.4q", body, want)
				}
				return err
			}), c.flush())
		})
	}
	if f.protocol.confirms() {
		start("confirms", func() error {
			return progress.count(0, count, func(int) error { return f.protocol.readConfirm(conns[0]) })
		})
	} else {
		progress.counts[0].Store(int64(count))
	}
	start("publisher", func() error { return f.publish(ctx, conns[0], progress, count) })
	group.Wait()
	return err
}

// publish writes messages that it has encoded in advance, so that it leaves the CPU to the broker.
func (f messageFlow) publish(ctx context.Context, c *rawConn, progress *flowProgress, count int) error {
	var cycle []byte
	offsets := make([]int, flowCycle+1)
	for n := range flowCycle {
		cycle = c.appendPacket(cycle, f.protocol.message(n, flowBody(n)))
		offsets[n+1] = len(cycle)
	}
	for sent := 0; sent < count; {
		from := sent % flowCycle
		n := min(progress.slowest()+flowWindow-sent, flowCycle-from)
		if n == 0 {
			select {
			case <-progress.moved:
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		for i := range n {
			f.watch.sent(sent + i)
		}
		if _, err := c.nc.Write(cycle[offsets[from]:offsets[from+n]]); err != nil {
			return err
		}
		sent += n
	}
	return nil
}

// readBytes returns the next n bytes, which are valid until the next read.
func readBytes(r *bufio.Reader, n int) ([]byte, error) {
	b, err := r.Peek(n)
	if err == nil {
		_, err = r.Discard(n)
	}
	return b, err
}
