package bench

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
)

// An operation sends the request for item i, or waits for its reply.
type operation func(c *conn, i int) error

// runDeclares measures how fast queues are declared. It uses --parallel connections with up to
// --pipeline requests in flight on each.
func runDeclares(ctx context.Context, o *options) (*result, error) {
	args, err := parseArguments("--queue-args", o.Routing.QueueArgs)
	if err != nil {
		return nil, err
	}
	p := &plan{queues: queueNames(o.Routing.Pattern, o.Mode.Declares), queueArgs: args}
	f := &flow{o: o, plan: p}
	request := func(c *conn, i int) error {
		return c.send(1, &wire.QueueDeclare{Queue: p.queues[i], Durable: o.durable(), Arguments: p.queueArgs})
	}
	reply := func(c *conn, _ int) error {
		_, err := expect[*wire.QueueDeclareOk](c, 1)
		return err
	}
	ph, err := measure(ctx, o, "declares", func() error {
		return parallel(ctx, o, len(p.queues), func(c *conn, items []int) error {
			if err := c.openChannel(); err != nil {
				return err
			}
			return pipeline(c, items, o.Mode.Pipeline, request, reply)
		})
	})
	if err != nil || o.Routing.Keep {
		return &result{Mode: "declares", Phases: []phase{ph}}, err
	}
	return &result{Mode: "declares", Phases: []phase{ph}}, f.withConn(ctx, p.remove)
}

// runChannels measures how fast channels are opened. When a connection reaches channel_max, it
// closes all its channels and continues.
func runChannels(ctx context.Context, o *options) (*result, error) {
	ph, err := measure(ctx, o, "channels", func() error {
		return parallel(ctx, o, o.Mode.Channels, func(c *conn, items []int) error {
			for len(items) > 0 {
				n := min(len(items), int(c.channelMax))
				if err := openAndClose(c, n, o.Mode.Pipeline); err != nil {
					return err
				}
				items = items[n:]
			}
			return nil
		})
	})
	return &result{Mode: "channels", Phases: []phase{ph}}, err
}

func openAndClose(c *conn, n, depth int) error {
	numbers := share(0, 1, n)
	open := func(c *conn, i int) error { return c.send(uint16(i+1), &wire.ChannelOpen{}) }
	end := func(c *conn, i int) error {
		return c.send(uint16(i+1), &wire.ChannelClose{ReplyCode: uint16(message.ReplySuccess)})
	}
	if err := pipeline(c, numbers, depth, open, awaitMethod(idChannelOpenOk)); err != nil {
		return err
	}
	return pipeline(c, numbers, depth, end, awaitMethod(idChannelCloseOk))
}

// awaitMethod returns an operation that waits for a method on any channel, since brokers may handle
// channels in parallel. It checks for the method before calling handleControlFrame, which would
// close the connection after channel.close-ok.
func awaitMethod(id uint32) operation {
	return func(c *conn, _ int) error {
		for {
			f, err := c.scan.next()
			if err != nil || f.kind == wire.FrameMethod && methodID(f.data) == id {
				return err
			}
			handled, err := c.handleControlFrame(f)
			if err != nil {
				return err
			}
			if !handled {
				return fmt.Errorf("the broker sent an unexpected frame of type %d on channel %d", f.kind, f.channel)
			}
		}
	}
}

// pipeline calls request and reply for all items, with at most depth requests in flight. At that
// limit it waits for half of the replies before it continues.
func pipeline(c *conn, items []int, depth int, request, reply operation) error {
	sent, replied := 0, 0
	for replied < len(items) {
		for sent < len(items) && sent-replied < depth {
			if err := request(c, items[sent]); err != nil {
				return err
			}
			sent++
		}
		for floor := max(sent-depth/2, replied+1); replied < floor || sent == len(items) && replied < sent; replied++ {
			if err := reply(c, items[replied]); err != nil {
				return err
			}
		}
	}
	return nil
}

// parallel opens --parallel connections and calls do for each, with its share
// of the items 0 to n-1.
func parallel(ctx context.Context, o *options, n int, do func(c *conn, items []int) error) error {
	group := newConnGroup()
	defer group.closeAll()
	workers := min(o.Mode.Parallel, n)
	for w := range workers {
		c, err := dial(ctx, o.Broker, producerBuffer)
		if err != nil {
			group.fail(err)
			break
		}
		group.add(c)
		group.start(func() error { return do(c, share(w, workers, n)) })
	}
	return group.wait()
}

// runConnections measures how fast --parallel goroutines open connections.
// Without --hold a goroutine closes each connection before it opens the next.
func runConnections(ctx context.Context, o *options) (*result, error) {
	group := newConnGroup()
	defer group.closeAll()
	var opened atomic.Int64
	open := func() error {
		for opened.Add(1) <= int64(o.Mode.Connections) {
			c, err := dial(ctx, o.Broker, connectionBuffer)
			if err != nil {
				return err
			}
			if o.Mode.Hold > 0 {
				group.add(c)
				continue
			}
			if err := c.closeAndReset(o.Length.Grace); err != nil {
				return err
			}
		}
		return nil
	}
	ph, err := measure(ctx, o, "connections", func() error {
		for range o.Mode.Parallel {
			group.start(open)
		}
		return group.wait()
	})
	return &result{Mode: "connections", Phases: []phase{ph}}, err
}

// connectionBuffer is a read buffer size that suffices for a handshake.
const connectionBuffer = 4 << 10

// measure times a call of do. With --hold it then waits, and reports the broker's memory after the
// wait.
func measure(ctx context.Context, o *options, name string, do func() error) (phase, error) {
	m := &meter{brokerPID: o.Broker.PID}
	from, err := m.sample()
	if err != nil {
		return phase{}, err
	}
	if err := do(); err != nil {
		return phase{}, fmt.Errorf("%s: %w", name, err)
	}
	to, err := m.sample()
	if err != nil {
		return phase{}, err
	}
	ph := newPhase(name, from, to, uint64(max(o.Mode.Declares, o.Mode.Connections, o.Mode.Channels)))
	if o.Mode.Hold == 0 {
		return ph, nil
	}
	clocks.Sleep(o.Mode.Hold, ctx.Done()) // an interrupt ends it early
	held, err := m.sample()
	if err != nil {
		return phase{}, err
	}
	if ph.Broker != nil {
		ph.Broker.RSS, ph.Broker.PeakRSS = held.broker.rss, held.broker.peak
		ph.Broker.Anon, ph.Broker.Files = held.broker.anon, held.broker.files
	}
	return ph, nil
}

// closeAndReset closes a connection that has no channels. It resets the socket, because each closed
// connection would otherwise occupy a port for a minute in TIME_WAIT.
func (c *conn) closeAndReset(grace time.Duration) error {
	defer c.net.Close()
	_ = c.net.SetReadDeadline(time.Now().Add(grace)) // the read below reports a timeout
	if _, err := call[*wire.ConnectionCloseOk](c, 0,
		&wire.ConnectionClose{ReplyCode: uint16(message.ReplySuccess)}); err != nil && err != errClosed {
		return err
	}
	if l, ok := c.net.(interface{ SetLinger(int) error }); ok {
		return l.SetLinger(0)
	}
	return nil
}
