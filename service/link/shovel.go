package link

import (
	"cmp"
	"context"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
)

// emptyCheckInterval is how often an idle shovel with delete-after queue-length checks whether other consumers have
// emptied its queue.
const emptyCheckInterval = time.Second

// shovelJob runs a shovel.
type shovelJob struct {
	*shovel
	r                    *runner
	nextSource, nextDest int           // see runner.connect
	remaining            int           // see pump.remaining
	stream               *streamReader // nil if the source cannot be a stream

	queue broker.ShovelQueue // zero unless the source is an exchange
	names exchangeQueues     // as of the last connect
}

func newShovelJob(r *runner) job {
	j := &shovelJob{shovel: r.def.shovel, r: r, remaining: unlimited, stream: newStreamReader(r)}
	r.warnOfIgnored()
	if j.source.hasExchange {
		j.queue = r.m.exchangeQueue(r.def)
	}
	if j.deleteAfter >= 0 {
		j.remaining = int(min(j.deleteAfter, unlimited-1))
	}
	if n := cmp.Or(r.remaining, r.m.store.Record(r.def.parameter).Remaining); n != nil {
		j.remaining = *n
		r.status.progress(0, 0, *n)
	}
	return j
}

func (j *shovelJob) run(ctx context.Context) error {
	if j.r.def.paused {
		return j.keepSource(ctx)
	}
	for j.remaining > 0 {
		err := j.move(ctx)
		if j.remaining != unlimited {
			j.r.remaining = new(j.remaining)
		}
		if err != nil && err != errRepositioned {
			return err
		}
	}
	if d := j.r.def; d.Kind == DynamicShovel {
		if err := j.r.m.store.DeleteIfUnchanged(ctx, d.parameter.ParameterName, d.revision); err != nil {
			return inStep("cannot delete the finished shovel", err)
		}
	}
	return errFinished
}

// move forwards messages. It returns nil once remaining is 0.
func (j *shovelJob) move(ctx context.Context) error {
	p, err := j.r.newPump(ctx, j.transfer, j.connectDest)
	if err != nil {
		if j.source.hasExchange {
			j.keepExchangeQueue(ctx)
		}
		return err
	}
	defer p.close()
	from := j.source.target
	if j.stream != nil {
		from = from.atOffset(j.stream.start())
	}
	if p.source, err = j.r.connect(ctx, from, &j.nextSource); err != nil {
		if j.stream != nil && j.stream.dropsOffset(err) {
			return errRepositioned
		}
		return inStep(atSource, err)
	}
	if j.scheduleHeader != "" {
		p.source.transport = newDelayedTransport(p.source.transport.(*localTransport), j.scheduleHeader)
	}
	queue, err := j.prepareSource(ctx, p.source)
	if err != nil || j.remaining == 0 {
		return inStep(atSource, err)
	}
	p.rewrite, p.holdUnroutable, p.remaining = j.rewriter(p), j.holdUnroutable, j.remaining
	p.destQueue, p.groupBy = j.dest.queue, j.groupBy
	consume := &wire.BasicConsume{Queue: queue, ConsumerTag: j.r.def.consumerTag(), Arguments: j.consumerArgs}
	forward := func(ctx context.Context) error { return p.forward(ctx, consume, nil) }
	source := p.source
	switch {
	case j.stream != nil && j.stream.mayRead(source, queue):
		err = j.stream.forward(ctx, p, consume)
	case j.deleteAfter == deleteQueueLength:
		err = alongside(ctx, func(ctx context.Context) error { return j.awaitEmpty(ctx, source, queue) }, forward)
	case j.source.hasExchange:
		err = j.forwardExchangeQueue(ctx, source, queue, forward)
	default:
		err = forward(ctx)
	}
	if j.remaining = p.remaining; err == errFinished {
		j.remaining, err = 0, nil
	}
	return cmp.Or(err, p.close())
}

func (j *shovelJob) connectDest(ctx context.Context) (*endpoint, error) {
	e, err := j.r.connect(ctx, j.dest.target, &j.nextDest)
	if err != nil {
		return nil, err
	}
	_, err = j.dest.prepare(ctx, e, j.r.m.predeclared)
	if err == nil && j.inlet != "" {
		err = j.declareInlet(ctx, e)
	}
	if err == nil && j.dest.exchange != "" {
		err = e.ensure(ctx, &wire.ExchangeDeclare{Exchange: j.dest.exchange, Passive: true}, nil)
	}
	if err != nil {
		_ = e.close()
		return nil, err
	}
	return e, nil
}

// prepare runs the declarations, makes sure that the queue exists, and returns its name. As in AMQP, an empty queue
// name means the queue that was declared last.
func (s *shovelEnd) prepare(ctx context.Context, e *endpoint, predeclaredByDefault bool) (queue string, err error) {
	for _, m := range s.declarations {
		switch m := m.(type) {
		case *wire.QueueDeclare:
			var ok *wire.QueueDeclareOk
			if ok, err = e.declareQueue(ctx, *m); err == nil {
				queue = ok.Queue
			}
		case *wire.QueueBind:
			bind := *m
			bind.Queue = cmp.Or(m.Queue, queue)
			err = e.run(ctx, &bind)
		default:
			err = e.run(ctx, m)
		}
		if err != nil {
			return "", err
		}
	}
	if s.queue == "" {
		return queue, nil
	}
	var declare wire.Method
	if !s.predeclared && (s.hasPredeclared || !predeclaredByDefault) {
		declare = &wire.QueueDeclare{Queue: s.queue, Durable: true, Arguments: s.queueArgs}
	}
	return s.queue, e.ensure(ctx, &wire.QueueDeclare{Queue: s.queue, Passive: true}, declare)
}

// prepareSource returns the queue to consume from, and measures it if the shovel moves only its present messages.
func (j *shovelJob) prepareSource(ctx context.Context, e *endpoint) (queue string, err error) {
	if queue, err = j.source.prepare(ctx, e, j.r.m.predeclared); err == nil && j.source.hasExchange {
		queue, err = j.prepareExchangeQueue(ctx, e)
	}
	if j.stream != nil {
		j.stream.forgetIfDeleted(ctx, err)
	}
	if err == nil && j.deleteAfter == deleteQueueLength && j.remaining == unlimited {
		var q *wire.QueueDeclareOk
		if q, err = e.inspectQueue(ctx, queue); err == nil {
			j.remaining = int(min(uint64(q.MessageCount), unlimited-1))
		}
	}
	return queue, err
}

// awaitEmpty returns errFinished if the shovel is idle and its queue is empty, because the remaining messages have
// expired or gone to other consumers.
func (j *shovelJob) awaitEmpty(ctx context.Context, source *endpoint, queue string) error {
	for last := j.r.status.get(); clocks.Sleep(emptyCheckInterval, ctx.Done()); {
		now := j.r.status.get()
		if now.Pending == 0 && now.Forwarded == last.Forwarded {
			q, err := source.inspectQueue(ctx, queue)
			if err != nil {
				return inStep(atSource, err)
			}
			if q.MessageCount == 0 && j.r.status.get().Pending == 0 {
				return errFinished
			}
		}
		last = now
	}
	return nil
}

// rewriter returns the pump's rewrite function.
func (j *shovelJob) rewriter(p *pump) func(*item) bool {
	if j.dest.amqp10 != nil { // its transport edits each message while it encodes it
		return func(*item) bool { return true }
	}
	var route []byte // the last route that was built; consecutive messages usually share it
	editsProperties := len(j.properties) > 0 || j.forwardHeaders || j.timestampHeader
	forwardHeader := j.forwardHeader(p)
	// An envelope would restore the overwritten properties, except those that become the AMQP 1.0 header.
	dropsEnvelope := j.overwritten&^(message.FlagDeliveryMode|message.FlagPriority|message.FlagExpiration) != 0
	return func(it *item) bool {
		if j.keepRoute && j.inlet == "" {
			it.keptRoute = it.route
		}
		exchange, key := j.routeOf(it)
		x, k := message.SplitRoute(route)
		if route == nil || string(x) != string(exchange) || string(k) != string(key) {
			route = message.AppendRoute(nil, string(exchange), string(key))
		}
		it.route = route
		if dropsEnvelope {
			it.native = nil
		}
		if editsProperties {
			rewriteProperties(it, func(props *message.Properties) {
				for _, set := range j.properties {
					set(props)
				}
				if j.forwardHeaders {
					prependHeader(props, "x-shovelled", forwardHeader)
				}
				if j.timestampHeader {
					setHeader(props, "x-shovelled-timestamp", time.Now().Unix())
				}
			})
		}
		return true
	}
}

// routeOf returns where the destination publishes a message that was delivered with the given route.
func (s *shovelEnd) routeOf(route []byte) (exchange, key []byte) {
	if s.hasQueue {
		return nil, []byte(s.queue)
	}
	exchange, key = message.SplitRoute(route)
	if s.hasExchange {
		exchange = []byte(s.exchange)
	}
	if s.hasKey {
		key = []byte(s.key)
	}
	return exchange, key
}

// forwardHeader returns the shovel's entry in x-shovelled.
func (j *shovelJob) forwardHeader(p *pump) (t message.Table) {
	d := j.r.def
	add := func(present bool, name, value string) {
		if present {
			t = append(t, message.Field{Name: name, Value: value})
		}
	}
	addEnd := func(prefix string, s *shovelEnd, e *endpoint) {
		add(true, prefix+"-uri", e.uri.String())
		add(s.hasQueue, prefix+"-queue", s.queue)
		add(s.hasExchange, prefix+"-exchange", s.exchange)
		add(s.hasKey, prefix+"-exchange-key", s.key)
	}
	add(true, "shovelled-by", j.r.m.broker.Nodes.ClusterName())
	add(true, "shovel-type", string(d.Kind))
	add(true, "shovel-name", d.Name)
	add(d.Kind == DynamicShovel, "shovel-vhost", d.VHost)
	addEnd("src", &j.source, p.source)
	addEnd("dest", &j.dest, p.dest)
	return t
}
