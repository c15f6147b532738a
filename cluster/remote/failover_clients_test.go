package remote

import (
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/queue"
)

// simConsumer is a consumer in the failover simulation. It checks every delivery.
type simConsumer struct {
	n            *clientNode
	c            *queue.Consumer
	noAck        bool
	capacity     int
	unacked      map[uint64]*simMessage
	last         map[int]uint64 // by publisher, the last message that was not a redelivery
	ended        bool
	sessionEnded bool // its node's session ended, so another consumer may have replaced it
	// shared is true if the consumer uses its channel's shared prefetch.
	shared   bool
	admitted int // credits granted without a delivery so far

	link *simLink // nil without link credit
}

// sharedPrefetch is the prefetch limit of a shared simConsumer.
const sharedPrefetch = 4

func (r *simConsumer) Deliver(ds []queue.Delivery) int {
	for i := range ds {
		if r.capacity == 0 {
			return i
		}
		r.capacity--
		r.receive(&ds[i])
	}
	return len(ds)
}

// Cancelled is expected only if an exclusive consumer attached while this one was disconnected.
func (r *simConsumer) Cancelled() {
	if !r.sessionEnded {
		r.n.w.t.Error("a consumer was cancelled although its session never ended")
	}
	r.end()
}

func (r *simConsumer) Admit() bool {
	if r.admitted+len(r.unacked) >= sharedPrefetch {
		return false
	}
	r.admitted++
	return true
}

func (r *simConsumer) ReturnCredit() {
	if r.admitted--; r.admitted < 0 {
		r.n.w.t.Error("a credit was returned twice")
	}
}

// end gives up the consumer's unacknowledged messages.
func (r *simConsumer) end() {
	r.ended = true
	for _, m := range r.unacked {
		if m.holder == r {
			m.holder = nil
		}
	}
}

func (r *simConsumer) receive(d *queue.Delivery) {
	w, number := r.n.w, binary.BigEndian.Uint64(d.Body)
	m := w.messages[number]
	switch {
	case m.ackCommitted:
		w.t.Errorf("message %d was redelivered after its ack was committed", number)
	case m.acked && !m.mayRedeliver:
		w.t.Errorf("message %d was redelivered after its ack", number)
	case m.holder != nil && !m.mayRedeliver:
		w.t.Errorf("message %d is unacknowledged at two consumers", number)
	case m.deliveries > 0 && !d.Redelivered:
		w.t.Errorf("message %d was redelivered without the redelivered flag", number)
	}
	if a := w.active; w.args.SingleActive && r != r.n.getSink {
		if a != nil && a != r && !a.ended && !a.sessionEnded {
			w.t.Errorf("message %d was delivered to a consumer other than the active one", number)
		}
		w.active = r
	}
	if r.link != nil {
		r.noteDelivery(d.ID)
	}
	if r.shared {
		r.admitted--
	}
	if from := int(d.Body[8]); !d.Redelivered {
		if r.last[from] > number {
			w.t.Errorf("message %d was delivered after message %d", number, r.last[from])
		}
		r.last[from] = number
	}
	m.deliveries++
	m.holder, m.id, m.mayRedeliver, m.acked = r, d.ID, false, r.noAck
	if r.noAck {
		m.holder = nil
		return
	}
	r.unacked[d.ID] = m
}

func (n *clientNode) newGetter() {
	n.getter = n.q.NewGetter()
	n.getSink = &simConsumer{n: n, c: n.getter, unacked: map[uint64]*simMessage{}, last: map[int]uint64{}}
}

func (n *clientNode) attach() {
	w := n.w
	if len(n.consumers) > 2 || w.soleConsumer && (n.number > 0 || len(n.consumers) > 0) {
		return
	}
	r := &simConsumer{n: n, noAck: w.rng.IntN(5) == 0, capacity: w.rng.IntN(20),
		unacked: map[uint64]*simMessage{}, last: map[int]uint64{}}
	o := queue.ConsumerOptions{Tag: "r", Sink: r, NoAck: r.noAck, Channel: r, Prefetch: uint16(w.rng.IntN(6))}
	switch {
	case w.linkCredit:
		o.Credit, r.link = true, new(simLink)
	case w.args.SingleActive:
	case w.rng.IntN(3) == 0:
		r.shared = w.args.Type == "classic" && !r.noAck
		o.Shared, o.Global = r.shared, r.shared
	case w.rng.IntN(2) == 0:
		o.Channel = n
	default:
		o.Exclusive = w.args.Type == "classic" && w.rng.IntN(4) == 0
	}
	n.consumers = append(n.consumers, r)
	n.pendingOps++
	n.q.AttachAsync(o, func(c *queue.Consumer, err error) {
		n.pendingOps--
		if err != nil {
			r.ended = true // timed out, or the queue has an exclusive consumer
			return
		}
		r.c = c
		c.Start()
	})
}

// removeConsumer cancels or releases a random consumer.
func (n *clientNode) removeConsumer() {
	if len(n.consumers) == 0 {
		return
	}
	i := n.w.rng.IntN(len(n.consumers))
	r := n.consumers[i]
	if !r.ended && (r.c == nil || n.w.soleConsumer) {
		return
	}
	n.consumers = slices.Delete(n.consumers, i, i+1)
	if r.ended {
		return
	}
	if n.w.rng.IntN(2) == 0 {
		r.c.Cancel()
		n.settleSome(r, 0, 1+n.w.rng.IntN(100))
	}
	r.end()
	r.c.Release()
}

func (n *clientNode) publish() {
	w, b := n.w, queue.NewBatch()
	var ms []*simMessage
	for i := range 1 + w.rng.IntN(4) {
		w.next++
		m := &simMessage{}
		w.messages[w.next] = m
		ms = append(ms, m)
		body := append(binary.BigEndian.AppendUint64(nil, w.next), byte(n.number))
		b.Publish(queue.Message{Content: queue.Content{Route: []byte("\x00\x01q"), Props: []byte{0, 0},
			Body: body}, Tag: uint32(i), TTL: -1}, []*queue.Queue{n.q})
	}
	b.Commit(nil)
	n.pendingOps++
	f := b.PendingWrite()
	f.OnDone(func() {
		n.pendingOps--
		refused, lost, _ := f.Result()
		for i, m := range ms {
			m.nacked = lost || slices.Contains(refused, uint32(i))
			m.confirmed = !m.nacked
		}
	})
}

// settle settles some of the unacknowledged messages of a random consumer.
func (n *clientNode) settle(how int) {
	all := append([]*simConsumer{n.getSink}, n.consumers...)
	r := all[n.w.rng.IntN(len(all))]
	if r.c == nil || r.ended {
		return
	}
	if n.w.rng.IntN(20) == 0 {
		n.recover(r)
	} else {
		n.settleSome(r, how, 1+n.w.rng.IntN(6))
	}
	if r.capacity == 0 || r.shared {
		r.capacity = max(r.capacity, n.w.rng.IntN(20))
		r.c.Resume()
	}
}

// recover requeues all unacknowledged messages of r, as basic.recover does.
func (n *clientNode) recover(r *simConsumer) {
	last := uint64(0)
	for id, m := range r.unacked {
		last = max(last, id)
		if m.holder == r {
			m.holder = nil
		}
	}
	clear(r.unacked)
	b := queue.NewBatch()
	b.Requeue(r.c, 1, last)
	b.Commit(nil)
}

func (n *clientNode) settleSome(r *simConsumer, how, limit int) {
	ids := make([]uint64, 0, len(r.unacked))
	for id := range r.unacked {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	b, ended := queue.NewBatch(), map[*simMessage]int{} // with the number of deliveries so far
	for _, id := range ids {
		if limit--; limit < 0 {
			break
		}
		m := r.unacked[id]
		delete(r.unacked, id)
		switch how {
		case 0, 1:
			b.Settle(r.c, id, id)
		case 2:
			if r.link != nil {
				b.Return(r.c, id, id)
			} else {
				b.Nack(r.c, id, id)
			}
		case 3:
			b.Discard(r.c, id, id)
		}
		if m.holder != r || m.id != id {
			continue // the message was redelivered, perhaps to another consumer
		}
		if m.holder = nil; how != 2 {
			m.acked = true
			ended[m] = m.deliveries
		}
	}
	if b.Empty() {
		return
	}
	b.Commit(nil)
	n.pendingOps++
	b.PendingWrite().OnDone(func() {
		n.pendingOps--
		for m, deliveries := range ended {
			m.ackCommitted = m.ackCommitted || m.deliveries == deliveries && !m.mayRedeliver
		}
	})
}

func (n *clientNode) get() {
	if n.w.soleConsumer {
		return
	}
	n.pendingOps++
	noAck := n.w.rng.IntN(3) == 0
	n.q.GetAsync(n.getter, noAck, func(d queue.Delivery, _ int, ok bool) {
		if n.pendingOps--; ok {
			n.getSink.noAck = noAck
			n.getSink.receive(&d)
		}
	}, func(error) { n.pendingOps-- })
}

func (n *clientNode) touch() {
	n.pendingOps++
	n.client.Remote().Call(queue.RequestTouch, false, false, func(_, _ int, _ error) { n.pendingOps-- })
}
