package queue

import (
	"cmp"
	"container/list"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/shrink"
)

// Sequence identifies a message of an idempotent producer; see Batch.PublishOnce.
type Sequence struct {
	Producer uint64
	Epoch    uint64 // one series of numbers, such as those of a connection; epochs have no order
	Number   uint64 // from 1, or 0 for no sequence; a queue may see only some numbers, and in any order
	Floor    uint64 // all lower numbers of the epoch are finished, so a queue drops them
}

// A queue forgets numbers beyond these limits, and epochs after producerLifetime. Only a producer raises a floor, so
// forgetting can cause a duplicate, but never a loss.
const (
	maxProducerEpochs     = 4
	maxEpochWords         = 512 // of 64 numbers each
	maxQueueProducerBytes = 32 << 20
	// minQueueProducerBytes is exempt from the node's limit, so that other queues cannot take all of a queue's share.
	minQueueProducerBytes = 2 << 10

	epochOverhead = 320  // the approximate memory of a producerEpoch, its record and their map entries
	maxForgetStep = 4096 // the number of epochs that trim removes at a time
)

// numberWord has bit i set if a queue has accepted the number 64*at + i.
type numberWord struct{ at, bits uint64 }

// numberSet holds the numbers of one epoch that a queue drops.
type numberSet struct {
	floor uint64
	words []numberWord // sorted
}

func (s *numberSet) search(n uint64) (i int, found bool) {
	return slices.BinarySearchFunc(s.words, n/64, func(w numberWord, at uint64) int { return cmp.Compare(w.at, at) })
}

func (s *numberSet) has(n uint64) bool {
	i, found := s.search(n)
	return n < s.floor || found && s.words[i].bits&(1<<(n%64)) != 0
}

// add adds n and all numbers below floor. A full set forgets its lowest word.
func (s *numberSet) add(n, floor uint64) {
	i, found := s.search(n)
	if !found {
		s.words = slices.Insert(s.words, i, numberWord{at: n / 64})
	}
	s.words[i].bits |= 1 << (n % 64)
	s.floor = max(s.floor, floor)
	finished, _ := s.search(s.floor)
	if s.words = slices.Delete(s.words, 0, max(finished, len(s.words)-maxEpochWords)); cap(s.words) > 4*len(s.words) {
		s.words = slices.Clone(s.words)
	}
}

// producerEpoch is what a queue knows about one epoch of a producer.
type producerEpoch struct {
	producer, epoch uint64
	numberSet
	usedAt  int64         // state machine time
	bytes   int           // counted in producerTable.bytes
	recency *list.Element // its place in producerTable.recency
	record  *auxRecord    // nil in a stream or an unlogged queue
	dirty   bool          // this pass must log it
}

// producerTable holds the epochs of a queue's producers. It is empty until FinishRestore.
type producerTable struct {
	q       *Queue                      // its mutex guards the other fields
	epochs  map[uint64][]*producerEpoch // by producer; the least recently used is first
	recency list.List                   // of all *producerEpoch, in that order too
	dirty   []*producerEpoch
	peak    int // of epochs; see package shrink
	bytes   int // counted in quota.MQTTResends unless the queue is deposed
	// excess is what the ledger has asked to drop. It is asked only when the table grows, and not for each message.
	excess int64
}

func (t *producerTable) find(producer, epoch uint64) *producerEpoch {
	for _, e := range t.epochs[producer] {
		if e.epoch == epoch {
			return e
		}
	}
	return nil
}

func (t *producerTable) oldest() *producerEpoch { return t.recency.Front().Value.(*producerEpoch) }

// siblings removes e from the epochs of its producer, and returns the rest for the caller to store.
func (t *producerTable) siblings(e *producerEpoch) []*producerEpoch {
	return slices.DeleteFunc(t.epochs[e.producer], func(other *producerEpoch) bool { return other == e })
}

// PublishOnce is Publish, except that a queue drops the message as a duplicate if it has accepted s before, or has
// accepted a higher floor. The queue logs s in the message's append. It treats the message as persistent, because a
// number that outlived its message would make it drop the only copy.
//
// The sequence is not part of the Message, so that no dead letter or other copy can carry it.
func (b *Batch) PublishOnce(m Message, s Sequence, targets []*Queue) {
	if b.Publish(m, targets); s.Number != 0 && len(targets) > 0 {
		o := &b.ops[len(b.ops)-1]
		o.once, o.seq, b.sequences = true, uint64(len(b.sequences)), append(b.sequences, s)
		b.msgs[o.from].Persistent = true
	}
}

// sequenceOf returns the sequence of a publish, which is zero if it has none.
func (b *Batch) sequenceOf(o *op) Sequence {
	if !o.once {
		return Sequence{}
	}
	return b.sequences[o.seq]
}

// publishOnce is publish for a message with a sequence.
func (q *Queue) publishOnce(w *workspace, n uint64, s Sequence) (seq uint64) {
	if q.closed {
		return 0
	}
	t := &q.needAux().producers
	e := t.find(s.Producer, s.Epoch)
	if w.hasRefused = false; e != nil && e.has(s.Number) {
		q.counters.Deduplicated++
	} else if seq = q.publish(w, n); w.hasRefused {
		return seq
	}
	if e == nil {
		e = &producerEpoch{producer: s.Producer, epoch: s.Epoch}
	}
	e.add(s.Number, s.Floor)
	e.usedAt = q.now(w)
	t.remember(w, e)
	t.markDirty(e) // for a duplicate too: its confirm then waits for an append that follows the original
	t.trim(w)
	return seq
}

// remember makes e, which may be new, the most recently used epoch.
func (t *producerTable) remember(w *workspace, e *producerEpoch) {
	if t.epochs == nil {
		t.epochs = map[uint64][]*producerEpoch{}
	}
	if e.recency == nil {
		if epochs := t.epochs[e.producer]; len(epochs) == maxProducerEpochs {
			t.forget(w, epochs[0])
		}
		e.recency = t.recency.PushBack(e)
	}
	t.recency.MoveToBack(e.recency)
	t.epochs[e.producer] = append(t.siblings(e), e)
	t.count(e, epochOverhead+16*cap(e.words))
}

// count sets what e counts against the limits of the queue and the node.
func (t *producerTable) count(e *producerEpoch, bytes int) {
	growth := bytes - e.bytes
	e.bytes = bytes
	if t.bytes += growth; growth != 0 && !t.q.deposed {
		o := &t.q.opt
		if o.Memory.Quotas.Add(quota.MQTTResends, o.VHost, int64(growth)); growth > 0 {
			t.excess = o.Memory.Quotas.Excess(quota.MQTTResends, o.VHost)
		} else {
			t.excess += int64(growth)
		}
	}
}

// uncountProducers returns the queue's share of the node's limit. The caller must set q.deposed or drop q.aux.
// a may be nil.
func (a *auxState) uncountProducers() {
	if a != nil && !a.q.deposed {
		a.q.opt.Memory.Quotas.Add(quota.MQTTResends, a.q.opt.VHost, -int64(a.producers.bytes))
	}
}

func (t *producerTable) forget(w *workspace, e *producerEpoch) {
	if t.epochs[e.producer] = t.siblings(e); len(t.epochs[e.producer]) == 0 {
		delete(t.epochs, e.producer)
	}
	if t.recency.Remove(e.recency); shrink.IsDue(len(t.epochs), &t.peak) {
		t.epochs = shrink.Map(t.epochs)
	}
	t.count(e, 0)
	t.unlog(w, e)
}

// trim removes the epochs that have expired or exceed a limit.
func (t *producerTable) trim(w *workspace) {
	for range min(t.recency.Len(), maxForgetStep) {
		isFull := t.bytes > maxQueueProducerBytes ||
			t.bytes > minQueueProducerBytes && t.recency.Len() > 1 && t.excess > 0
		if !isFull && t.q.now(w)-t.oldest().usedAt < int64(producerLifetime) {
			return
		}
		t.forget(w, t.oldest())
	}
}

// producerDeadline returns when trim needs a Tick, or noDeadline. The Tick is late on purpose, so that
// one append removes many epochs. a may be nil.
func (a *auxState) producerDeadline() int64 {
	if a == nil || a.producers.recency.Len() == 0 {
		return noDeadline
	}
	return a.producers.oldest().usedAt + int64(producerLifetime+time.Minute)
}
