package broker

import (
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
)

// In a cluster, a message with a deduplication key is published to the exchange's state queue. The
// leader drops it if the key is known. Otherwise the leader stores the key and rejects the message
// in one Raft entry, so a key is never remembered without its message.

// dedupBatchSize is how many keys are checked, or moved into a state queue, in one batch.
const dedupBatchSize = 1024

// sendToLeader implements intercept for an exchange that has a state queue. A message without a key
// is routed directly. So is an unroutable message, which must not leave a key behind.
func (d *dedup) sendToLeader(
	rt *router, x *exchangeRef, state *queue.Queue, m routingInput, msg *queue.Message,
) (routeNow bool) {
	if key, _ := dedupKey(m.Headers); key == "" || !rt.top.reachesQueue(x, m) {
		return true
	}
	e := recordPrefix{republished: msg.Republished, extraKeys: m.extraKeys}
	for _, visited := range rt.visited {
		if visited != x {
			e.visited = append(e.visited, visited.def.ID)
		}
	}
	rt.effects.accepted = true
	rt.effects.records = append(rt.effects.records, stateRecord{Message: e.wrap(msg.Content), queue: state})
	return false
}

// routeUnique routes a message that the leader has found not to be a duplicate, and leaves its
// queues in rt. It skips the exchanges that the publisher's node has visited, because bindings may
// form a cycle. It returns false if the record is corrupt.
func (b *Broker) routeUnique(rt *router, x *exchangeRef, task *queue.Task) (queue.Message, bool) {
	e, props, err := parseRecordPrefix(task.Content.Props)
	var m queue.Message
	var r routingInput
	if err == nil {
		m, r, err = restoreMessage(task.Content, props, e.extraKeys)
	}
	if err != nil {
		b.opt.Logger.Error("dropping an unreadable message of a deduplication exchange",
			"vhost", x.def.VHost, "exchange", x.def.Name, "seq", task.Seq, "err", err)
		return m, false
	}
	m.Republished, r.Forwarded = e.republished, true
	b.mu.RLock()
	defer b.mu.RUnlock()
	rt.reset(&b.topology)
	rt.isRetry = task.ParkedFor != 0
	for _, id := range e.visited {
		rt.visit(b.exchangesByID[id])
	}
	rt.visit(x)
	markPassed(&m.Content, x)
	next := len(rt.visited)
	rt.skipStateful = true // x has already done its work
	rt.step(x, r, &m)
	for rt.skipStateful = false; next < len(rt.visited); next++ {
		rt.step(rt.visited[next], r, &m)
	}
	return m, true
}

// migrate moves this node's keys into the state queue, one batch at a time.
func (d *dedup) migrate(b *Broker, to *queue.Queue) {
	var keys []*dedupEntry
	var records []queue.Message
	d.mu.Lock()
	for at := d.order.Front(); at != nil && !d.migrating && len(keys) < dedupBatchSize; at = at.Next() {
		if e := at.Value.(*dedupEntry); e.committed {
			keys, records = append(keys, e), append(records, d.encodeRecord(e))
		}
	}
	d.migrating = d.migrating || len(keys) > 0
	d.mu.Unlock()
	if len(keys) == 0 {
		return
	}
	b.commits.storeState(to, records, func(stored bool) {
		d.mu.Lock()
		for i := 0; stored && i < len(keys); i++ {
			d.forget(keys[i])
		}
		d.migrating = false
		d.mu.Unlock()
		if d.backing != nil {
			batch := queue.NewBatch()
			d.settleStale(batch)
			batch.Commit(b.log())
		}
		if stored {
			d.migrate(b, to)
		}
	})
}

// settleStale adds the acknowledgements for the records of removed keys to a batch.
func (d *dedup) settleStale(batch *queue.Batch) {
	for _, r := range d.takeStale(nil) {
		batch.Settle(r.consumer, r.id, r.id)
	}
}

// leaderDedup returns the exchange's deduplication state queue if this node is its leader, else nil. mu must be held.
func (x *exchangeRef) leaderDedup() *queue.Queue {
	if ref := x.stateQueue(dedupState); ref != nil {
		return ref.localQueue()
	}
	return nil
}

// dedupLeader is the stateLeader of a deduplication exchange.
type dedupLeader struct {
	*dedupSink        // receives the stored keys
	keys       *dedup // the same object as dedupSink
	local      *dedup // this node's part of the exchange, which counts the duplicates
	wake       func()
	loaded     bool // the state queue has delivered its records from before the election; only step uses it

	mu      sync.Mutex // guards pending; taken after the queue's mutex
	pending []pendingKey
}

// pendingKey is a message in the state queue whose key has not been looked up yet.
type pendingKey struct {
	id        uint64 // delivery id
	key       string
	ttl       time.Duration // negative means the exchange's default
	transient bool
}

func (b *Broker) newDedupLeader(def *meta.Exchange, s *backingQueue, wake func()) *dedupLeader {
	d := b.newKeyCache(def)
	d.backing, d.wake = s, wake
	l := &dedupLeader{dedupSink: (*dedupSink)(d), keys: d, local: d, wake: wake}
	b.mu.RLock()
	defer b.mu.RUnlock()
	if x := b.exchangesByID[def.ID]; x != nil {
		for _, s := range x.stateful() {
			if local, ok := s.(*dedup); ok {
				l.local = local
			}
		}
	}
	return l
}

// Deliver implements queue.Sink.
func (l *dedupLeader) Deliver(ds []queue.Delivery) int {
	l.mu.Lock()
	for i := range ds {
		if len(ds[i].Props) == 0 {
			l.dedupSink.Deliver(ds[i : i+1])
			continue
		}
		u := pendingKey{id: ds[i].ID}
		if e, props, err := parseRecordPrefix(ds[i].Props); err == nil {
			if msg, m, err := restoreMessage(ds[i].Content, props, e.extraKeys); err == nil {
				u.key, u.ttl = dedupKey(m.Headers)
				u.transient = !msg.Persistent
			}
		}
		l.pending = append(l.pending, u)
		l.keys.backing.delivered.Add(1)
	}
	l.mu.Unlock()
	l.wake()
	return len(ds)
}

// step drops duplicates and forwards the other messages. It first waits for all stored keys,
// because a key's record can come after a duplicate of its message in the queue.
func (l *dedupLeader) step(batch *queue.Batch) {
	d, s := l.keys, l.keys.backing
	if l.loaded = l.loaded || s.isLoaded(); !l.loaded {
		return
	}
	l.mu.Lock()
	n := min(len(l.pending), dedupBatchSize)
	work := slices.Clone(l.pending[:n])
	if l.pending = l.pending[n:]; len(l.pending) == 0 {
		l.pending = nil
	}
	more := l.pending != nil
	l.mu.Unlock()
	for _, u := range work {
		if u.ttl < 0 {
			u.ttl = d.ttl
		}
		if u.key != "" { // otherwise the record is corrupt, which routeUnique logs
			e, fresh := d.findOrAdd(u.key, u.ttl, u.transient)
			if !fresh {
				l.local.duplicates.Add(1)
				batch.Settle(s.consumer, u.id, u.id)
				continue
			}
			batch.Publish(d.encodeRecord(e), []*queue.Queue{s.Queue})
		}
		batch.Discard(s.consumer, u.id, u.id)
	}
	d.settleStale(batch)
	if more {
		l.wake()
	}
}

func (l *dedupLeader) adjustForSuspend(t time.Duration) { l.keys.adjustForSuspend(t) }
func (l *dedupLeader) close()                           { l.keys.close() }
