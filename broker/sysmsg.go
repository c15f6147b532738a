package broker

import (
	"sync"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// systemMessage is a message that the broker publishes itself: a trace, an event or a log line.
type systemMessage struct {
	vhost, exchange, key string
	props                message.Properties
	body                 []byte
}

// maxSystemMessages and maxSystemMessageBytes limit the pending system messages. Further messages
// are dropped, because their senders must not block.
const (
	maxSystemMessages     = 100_000
	maxSystemMessageBytes = 64 << 20
)

// systemPublisher publishes system messages in the order in which they are enqueued. Its own
// goroutine, which starts with the first message, does the publishing, so enqueue may be called
// with any lock held.
type systemPublisher struct {
	top *topology
	opt *Options
	wg  sync.WaitGroup

	mu      sync.Mutex // guards the following fields; taken after every other mutex
	cond    *sync.Cond
	pending []systemMessage
	bytes   int // total size of the pending bodies
	dropped int // messages dropped since the last take
	started bool
	closed  bool
	busy    bool      // a batch is being published
	batches uint64    // number of batches taken so far
	idle    sync.Cond // broadcast when a batch has been published
}

func (p *systemPublisher) init(top *topology, o *Options) {
	p.top, p.opt = top, o
	p.cond, p.idle.L = sync.NewCond(&p.mu), &p.mu
}

// enqueue queues a message for publishing. It drops the message if too many are pending.
func (p *systemPublisher) enqueue(m systemMessage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closed:
		return
	case len(p.pending) >= maxSystemMessages || p.bytes+len(m.body) > maxSystemMessageBytes:
		p.dropped++
		return
	case !p.started:
		p.started = true
		p.wg.Go(p.run) // runs until close
	}
	p.pending = append(p.pending, m)
	p.bytes += len(m.body)
	p.cond.Signal()
}

// run publishes the pending messages until close.
func (p *systemPublisher) run() {
	var rt router
	batch := queue.NewBatch()
	for {
		work, dropped := p.take()
		if work == nil {
			return
		}
		if dropped > 0 {
			p.opt.Logger.Warn("dropped trace, event or log messages because too many are waiting to be published",
				"count", dropped)
		}
		for i := range work {
			p.publish(&rt, batch, &work[i])
			if i%taskBatchSize == taskBatchSize-1 || rt.hasMarks() {
				rt.committed(batch, batch.Commit(p.opt.Log))
			}
		}
		rt.committed(batch, batch.Commit(p.opt.Log))
	}
}

// take waits for pending messages and returns all of them, with the number of messages dropped
// since the last call. It returns nil once the publisher is closed and nothing is pending.
func (p *systemPublisher) take() (work []systemMessage, dropped int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy = false
	p.idle.Broadcast()
	for len(p.pending) == 0 {
		if p.closed {
			return nil, 0
		}
		p.cond.Wait()
	}
	p.busy = true
	p.batches++
	work, dropped = p.pending, p.dropped
	p.pending, p.bytes, p.dropped = nil, 0, 0
	return work, dropped
}

// publish routes a system message and adds it to the batch.
func (p *systemPublisher) publish(rt *router, batch *queue.Batch, m *systemMessage) {
	c := queue.Content{Route: message.AppendRoute(nil, m.exchange, m.key), Props: m.props.Append(nil), Body: m.body}
	out := queue.Message{Content: c, Persistent: m.props.DeliveryMode == 2, TTL: -1}
	p.top.mu.RLock()
	defer p.top.mu.RUnlock()
	v := p.top.vhosts[m.vhost]
	if v == nil || v.exchanges[m.exchange] == nil {
		return
	}
	rt.reset(p.top)
	headers := message.AppendTable(nil, m.props.Headers)[4:]
	rt.route(v.exchanges[m.exchange],
		routingInput{Message: exchange.Message{Key: []byte(m.key), Headers: headers, Props: c.Props}}, &out)
	rt.send(batch, &out, rt.queues)
}

// waitIdle waits until the currently pending messages are published. It returns the number of
// batches taken so far.
func (p *systemPublisher) waitIdle() (batches uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for last := p.batches + 1; p.batches <= last && (p.busy || len(p.pending) > 0); {
		p.idle.Wait()
	}
	return p.batches
}

// close publishes the pending messages and stops the goroutine.
func (p *systemPublisher) close() {
	p.mu.Lock()
	p.closed = true
	p.cond.Broadcast()
	p.mu.Unlock()
	p.wg.Wait()
}
