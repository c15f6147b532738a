package bench

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// run runs the measurement that the options select, until it is complete or ctx is done. Cancelling
// a message flow is not an error. If out is not nil, run prints progress to it every second.
func run(ctx context.Context, o options, out io.Writer) (*result, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	switch {
	case o.Mode.Declares > 0:
		return runDeclares(ctx, &o)
	case o.Mode.Connections > 0:
		return runConnections(ctx, &o)
	case o.Mode.Channels > 0:
		return runChannels(ctx, &o)
	case o.Mode.Relay:
		return runRelay(ctx, &o)
	case o.Mode.FsyncDir != "":
		return runFsync(ctx, &o)
	}
	return runFlow(ctx, &o, out)
}

// A connGroup is a group of goroutines and their connections. The first error closes all
// connections, which makes all goroutines exit.
type connGroup struct {
	ctx  context.Context
	fail context.CancelCauseFunc
	wg   sync.WaitGroup

	mu    sync.Mutex
	conns []*conn // guarded by mu
}

func newConnGroup() *connGroup {
	c := &connGroup{}
	c.ctx, c.fail = context.WithCancelCause(context.Background())
	context.AfterFunc(c.ctx, c.closeAll)
	return c
}

// start runs f on a new goroutine.
func (c *connGroup) start(f func() error) {
	c.wg.Go(func() {
		if err := f(); err != nil {
			c.fail(err)
		}
	})
}

// add registers cn to be closed by closeAll.
func (c *connGroup) add(cn *conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns = append(c.conns, cn)
}

func (c *connGroup) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cn := range c.conns {
		cn.net.Close()
	}
}

// wait waits for all goroutines and returns the first error.
func (c *connGroup) wait() error {
	c.wg.Wait()
	if c.ctx.Err() != nil {
		return context.Cause(c.ctx)
	}
	return nil
}

// A flow is a run of producers and consumers, in one or two stages.
type flow struct {
	o             *options
	plan          *plan
	superStream   string    // the super stream whose partitions are the plan's queues, or ""
	out           io.Writer // for progress, or nil
	backlog       uint64    // messages that were in the queues at the start
	producers     []*producer
	consumers     []*consumer
	producersDone atomic.Int64 // producers that have sent their last message
	// expected caches the result of expectedDeliveries. It must not be called until all producers
	// are done.
	expected func() (uint64, bool)
}

// A stage is a part of a run whose producers and consumers work concurrently.
type stage struct {
	name             string
	produce, consume bool
}

func stages(o *options) []stage {
	fill, drain := stage{"fill", true, false}, stage{"drain", false, true}
	switch {
	case o.Length.Fill && o.Length.Drain:
		return []stage{fill, drain}
	case o.Length.Fill:
		return []stage{fill}
	case o.Length.Drain:
		return []stage{drain}
	}
	return []stage{{"run", o.Load.Producers > 0, o.Load.Consumers > 0}}
}

func runFlow(ctx context.Context, o *options, out io.Writer) (*result, error) {
	var superStream string
	if o.Broker.usesStreamProtocol() {
		superStream = o.applyStreamDefaults()
	}
	p, err := newPlan(o, uint32(time.Now().UnixNano()>>16))
	if err != nil {
		return nil, err
	}
	f := &flow{o: o, plan: p, superStream: superStream, out: out}
	f.expected = sync.OnceValues(f.expectedDeliveries)
	drainOnly := o.Length.Drain && !o.Length.Fill
	if err := f.declare(ctx, o.Routing.Passive || drainOnly); err != nil {
		return nil, fmt.Errorf("declare: %w", err)
	}
	r := &result{Mode: "flow"}
	for _, s := range stages(o) {
		ph, err := f.run(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
		r.Phases = append(r.Phases, ph)
	}
	if len(f.consumers) > 0 {
		r.Verification = f.verify()
	}
	if o.Routing.Keep || o.Routing.Passive || drainOnly || len(f.consumers) == 0 && o.Length.Fill {
		return r, nil
	}
	remove := p.remove
	if o.Broker.usesStreamProtocol() {
		remove = f.deleteStreams
	}
	return r, f.withConn(context.WithoutCancel(ctx), remove)
}

// declare creates the topology unless passive is true, and sets backlog.
func (f *flow) declare(ctx context.Context, passive bool) (err error) {
	switch {
	case !f.o.Broker.usesStreamProtocol():
		return f.withConn(ctx, func(c *conn) error {
			f.backlog, err = f.plan.declare(c, passive)
			return err
		})
	case !passive:
		return f.withConn(ctx, f.createStreams)
	case f.o.Length.Drain:
		f.backlog, err = f.streamBacklog(ctx)
	}
	return err
}

// withConn calls do with a new connection. With AMQP, channel 1 is open.
func (f *flow) withConn(ctx context.Context, do func(*conn) error) error {
	c, err := dial(ctx, f.o.Broker, producerBuffer)
	if err != nil {
		return err
	}
	defer c.net.Close()
	if !c.isStream {
		if err := c.openChannel(); err != nil {
			return err
		}
	}
	if err := do(c); err != nil {
		return err
	}
	return c.close(f.o.Length.Grace)
}

// run runs one stage and closes its connections.
func (f *flow) run(ctx context.Context, s stage) (phase, error) {
	c := newConnGroup()
	defer c.closeAll()
	m := &meter{brokerPID: f.o.Broker.PID, backlog: f.backlog}
	if err := f.connect(ctx, s, c, m); err != nil {
		return phase{}, err
	}
	stop, cancel := context.WithCancel(ctx)
	defer cancel()
	from, err := m.sample()
	if err != nil {
		return phase{}, err
	}
	f.startStage(c, m, stop)
	w := &watcher{flow: f, group: c, meter: m, clock: clocks.System{}, stage: s, from: from}
	to, err := w.watch(ctx)
	cancel()
	if err == nil {
		err = w.waitForOutstanding()
	}
	if err == nil {
		err = f.closeStage(c, m)
	}
	if err != nil {
		c.fail(err)
		return phase{}, c.wait()
	}
	if f.o.Length.Time == 0 && ctx.Err() == nil {
		// The run was not cut short, so include the cost of the last acks.
		if last, err := m.sample(); err == nil {
			to.broker, to.selfCPU = last.broker, last.selfCPU
		}
	}
	return flowPhase(s.name, w.from, to, f.o.Load.Size), nil
}

// connect opens the connections of a stage.
func (f *flow) connect(ctx context.Context, s stage, c *connGroup, m *meter) error {
	for i := 0; s.consume && i < f.o.Load.Consumers; i++ {
		co, err := newConsumer(ctx, f.o, f.plan, i)
		if err != nil {
			return fmt.Errorf("consumer %d: %w", i, err)
		}
		c.add(co.conn)
		m.consumers = append(m.consumers, co)
	}
	for i := 0; s.produce && i < f.o.Load.Producers; i++ {
		p, err := newProducer(ctx, f.o, f.plan, i)
		if err != nil {
			return fmt.Errorf("producer %d: %w", i, err)
		}
		c.add(p.conn)
		m.producers = append(m.producers, p)
	}
	f.producers = append(f.producers, m.producers...)
	f.consumers = append(f.consumers, m.consumers...)
	return nil
}

// startStage starts the goroutines of a stage. Consumers start first, so that no backlog builds up.
func (f *flow) startStage(c *connGroup, m *meter, stop context.Context) {
	for _, co := range m.consumers {
		c.start(co.read)
		c.start(func() error { return co.consume(f.plan) })
	}
	for _, p := range m.producers {
		p.assignment = assignment{stop, f.o.Length.Messages, func() { f.producersDone.Add(1) }}
		c.start(p.read)
		if !p.publishesInline() {
			c.start(p.publish)
		}
	}
}

// closeStage closes the connections gracefully and waits for their goroutines.
func (f *flow) closeStage(c *connGroup, m *meter) error {
	for _, p := range m.producers {
		if err := p.conn.startClose(f.o.Length.Grace); err != nil {
			return err
		}
	}
	for _, co := range m.consumers {
		if err := co.cancel(f.o.Length.Grace); err != nil {
			return err
		}
	}
	return c.wait()
}
