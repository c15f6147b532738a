package link

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
)

const (
	// delayedScanInterval is the shortest pause between two scans of a queue for delayed messages.
	delayedScanInterval = time.Second
	maxDelayedBatch     = 500
	// dueTimeLayout is RFC 3339 with a numeric offset, as Celery writes it.
	dueTimeLayout = "2006-01-02T15:04:05.000-07:00"
)

// readDelayed reads the keys of a shovel that moves delayed messages.
func (s *shovel) readDelayed(p *params) {
	var messages string
	p.choice(&messages, "src-messages", "ready", "delayed")
	p.text(&s.scheduleHeader, "dest-schedule-header")
	if s.scheduleHeader = selector.HeaderName(s.scheduleHeader); (messages == "delayed") != (s.scheduleHeader != "") {
		p.problem("'src-messages' delayed and 'dest-schedule-header', which names the header for the due time, " +
			"must be set together")
	}
	valid := s.source.queue != "" && len(s.consumerArgs) == 0 && s.dest.amqp10 == nil
	for _, u := range s.source.uris {
		valid = valid && s.source.isLocal(u)
	}
	if messages == "delayed" && !valid {
		p.problem("'src-messages' delayed needs a 'src-queue' in this cluster, and does not work with " +
			"'src-consumer-args' or AMQP 1.0")
	}
}

// delayedTransport is a local source that delivers the messages that are scheduled or wait for a retry. No consumer
// can receive those, so it browses the queue, reserves one batch at a time, and removes a message when it is
// acknowledged. Reservations are not stored: after a crash or a failover, the messages still wait for their due time.
type delayedTransport struct {
	*localTransport
	header string // gets the due time

	q       *queue.Queue
	stop    func() // ends the goroutine that scans q; nil until consume
	scanner sync.WaitGroup
	settled signal // reserved has become empty

	mu       sync.Mutex        // guards the following fields
	reserved map[uint64]uint64 // sequence numbers by delivery tag
	lastTag  uint64
}

func newDelayedTransport(local *localTransport, header string) *delayedTransport {
	return &delayedTransport{localTransport: local, header: header, settled: newSignal(), reserved: map[uint64]uint64{}}
}

// call reports the number of delayed messages as the length of a queue.
func (t *delayedTransport) call(ctx context.Context, ms ...wire.Method) (wire.Method, error) {
	reply, err := t.localTransport.call(ctx, ms...)
	if ok, isQueue := reply.(*wire.QueueDeclareOk); isQueue && err == nil {
		q, err := t.hostedQueue(ok.Queue)
		if err != nil {
			return nil, err
		}
		ok.MessageCount = uint32(q.Stats().Delayed)
	}
	return reply, err
}

func (t *delayedTransport) hostedQueue(name string) (*queue.Queue, error) {
	q, err := t.session.LocalQueue(name, broker.Read)
	if hasCode(err, message.NotImplemented) {
		return nil, fmt.Errorf("only the node that hosts or leads queue '%s' can move its delayed messages; enable "+
			"the plugin rabbitmq_shovel on every node", name)
	} else if err != nil {
		return nil, err
	}
	return q, q.CheckMove()
}

func (t *delayedTransport) consume(ctx context.Context, m *wire.BasicConsume, prefetch uint16) (err error) {
	t.release()
	if t.q, err = t.hostedQueue(m.Queue); err != nil {
		return err
	}
	ctx, t.stop = context.WithCancel(ctx)
	t.scanner.Go(func() {
		for {
			began := time.Now()
			found, err := t.scan(ctx, m.Queue, min(cmp.Or(int(prefetch), maxDelayedBatch), maxDelayedBatch))
			if err != nil && ctx.Err() == nil {
				t.mailbox.Failed(err)
			}
			pause := delayedScanInterval
			if !found { // a long queue whose delayed messages cannot move must not occupy a core
				pause = max(pause, 10*time.Since(began))
			}
			if err != nil || !clocks.Sleep(pause, ctx.Done()) {
				return
			}
		}
	})
	return nil
}

// scan goes through the queue once for each kind of delayed message, and reports whether it has delivered any.
func (t *delayedTransport) scan(ctx context.Context, name string, batch int) (found bool, err error) {
	for _, state := range []string{queue.StateScheduled, queue.StateDelayed} {
		o := queue.BrowseOptions{State: state, Until: t.q.LastSeq(), Limit: batch, Bytes: maxBufferBytes / 4,
			Truncate: -1}
		for more := true; more; more = o.After != 0 {
			if q, err := t.hostedQueue(name); err != nil || q != t.q {
				return found, cmp.Or(err, fmt.Errorf("queue '%s' was declared again or has a new leader", name))
			}
			if t.q.Stats().Delayed == 0 {
				return found, nil
			}
			page, err := t.q.Browse(ctx, o)
			if err != nil {
				return found, err
			}
			for i := range page.Items {
				if m := &page.Items[i]; !m.Due.IsZero() && t.q.ReserveDelayed(m.Seq) {
					t.deliver(m)
					found = true
				}
			}
			if err := t.awaitSettled(ctx); err != nil {
				return found, err
			}
			o.After = page.Next
		}
	}
	return found, nil
}

// deliver hands a reserved message to the pump. It leaves the header alone if that already has the due time.
func (t *delayedTransport) deliver(m *queue.BrowsedMessage) {
	it, due := item{props: m.Props}, m.Due.Add(time.Millisecond-1) // rounded up, so that it is never early
	if ms, _ := selector.DueTime(m.Props, t.header); ms != due.UnixMilli() {
		rewriteProperties(&it, func(p *message.Properties) { setHeader(p, t.header, due.UTC().Format(dueTimeLayout)) })
	}
	t.mu.Lock()
	t.lastTag++
	t.reserved[t.lastTag] = m.Seq
	d := &client.Delivery{Tag: t.lastTag, Route: m.Route, Props: it.props, Body: m.Body, OwnsBody: true}
	t.mu.Unlock()
	t.mailbox.update(func() { t.mailbox.addLocked(d, m.Native, m.Hidden) })
}

// awaitSettled waits until the whole batch is acknowledged, which bounds the mailbox.
func (t *delayedTransport) awaitSettled(ctx context.Context) error {
	for {
		t.mu.Lock()
		n := len(t.reserved)
		t.mu.Unlock()
		if n == 0 {
			return nil
		}
		select {
		case <-t.settled:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// take forgets the deliveries with the tags from first to last, and returns their sequence numbers.
func (t *delayedTransport) take(first, last uint64) (seqs []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for tag, seq := range t.reserved {
		if tag >= first && tag <= last {
			seqs = append(seqs, seq)
			delete(t.reserved, tag)
		}
	}
	if len(t.reserved) == 0 {
		t.settled.notify()
	}
	slices.Sort(seqs)
	return seqs
}

func (t *delayedTransport) ack(tag uint64)    { t.remove(1, tag) }
func (t *delayedTransport) ackOne(tag uint64) { t.remove(tag, tag) }

func (t *delayedTransport) remove(first, last uint64) {
	b := queue.NewBatch()
	for _, seq := range t.take(first, last) {
		b.Move(t.q, seq, queue.Message{}, nil)
	}
	b.Commit(nil)
}

func (t *delayedTransport) resume() {} // the mailbox is never full

func (t *delayedTransport) cancel() {
	t.stop()
	t.scanner.Wait()
	t.mailbox.ConsumerEnded(false)
}

// release stops the scan, and ends the reservations of the unacknowledged messages.
func (t *delayedTransport) release() {
	if t.stop == nil {
		return
	}
	t.stop()
	t.scanner.Wait()
	for _, seq := range t.take(1, math.MaxUint64) {
		t.q.Unreserve(seq)
	}
}

func (t *delayedTransport) close() error {
	t.release()
	return t.localTransport.close()
}
