package broker

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/due"
)

const delayHeader = "x-delay"

// delayed holds the messages of an x-delayed-message exchange until they are due.
//
// Each message is stored in the exchange's backing queue, with a delayPrefix that has its due time
// and routing keys. In memory it takes a 16-byte heap entry. One timer waits for the earliest
// message.
//
// A due message is rejected from the backing queue, and so reaches Broker.runTasks like a dead
// letter. It is routed with the bindings that exist at that time. One batch both removes it from
// the backing queue and publishes it, so a crash neither loses nor duplicates it. If a target is on
// another node, the message stays in the backing queue until that node has stored it; see
// queue.Batch.FinishDeadLetterIfAccepted.
//
// In a cluster, the messages wait in the exchange's state queue, whose leader runs a second
// instance of delayed; see delayedLeader.
//
// In-memory times are the wall time at startup plus the monotonic time since then, so setting the
// system clock makes no message early or late. Stored due times use the current wall clock, because
// only that clock advances while the node is down.
type delayed struct {
	statefulDefaults
	backing     *backingQueue
	clock       monotonicClock
	clockOffset atomic.Int64 // milliseconds by which the wall clock has been adjusted since startup
	wake        func()       // schedules Broker.runTasks, which calls rejectDue
	disabled    atomic.Bool  // no policy enables the delay now, so new messages are not delayed
	// loaded is true once the backing queue has delivered the messages from before startup.
	loaded atomic.Bool

	mu        sync.Mutex  // guards the following fields; taken after a queue's mutex
	due       due.Heap    // due times in Unix milliseconds, with the delivery ids
	stopTimer func() bool // nil if no timer is set
	timerAt   int64       // when the timer fires, in Unix milliseconds

	closed bool // no further timers are set
}

func (b *Broker) newDelayed(def *meta.Exchange) (*delayed, error) {
	d := &delayed{}
	d.clock.start(b.opt.Clock)
	var err error
	if d.backing, err = b.newBackingQueue(def, (*delayedSink)(d)); err != nil {
		return nil, err
	}
	d.wake = func() { b.scheduler.ScheduleTasks(d.backing.Queue) }
	return d, nil
}

// now returns the time in Unix milliseconds, rounded up so that no message is early. It also
// updates clockOffset if the wall clock has been adjusted.
func (d *delayed) now() int64 {
	since, wall := d.clock.read()
	now := d.clock.epoch.UnixMilli() + int64((since+time.Millisecond-1)/time.Millisecond)
	// Ignore differences of up to a second, because the two clocks are not read at the same
	// instant.
	if offset := wall - now; offset-d.clockOffset.Load() > 1000 || offset-d.clockOffset.Load() < -1000 {
		d.clockOffset.Store(offset)
	}
	return now
}

// nowFloor is like now, but rounds down. Messages that are due by that time may be routed.
func (d *delayed) nowFloor() int64 {
	since, _ := d.clock.read()
	return d.clock.epoch.UnixMilli() + int64(since/time.Millisecond)
}

// adjustForSuspend advances the clock by t, and checks for due messages.
func (d *delayed) adjustForSuspend(t time.Duration) {
	d.clock.suspended.Add(int64(t))
	d.mu.Lock()
	if d.stopTimer != nil {
		d.stopTimer()
	}
	d.mu.Unlock()
	d.onTimer()
}

// delayed returns the exchange's delay behaviour, or nil if it has none.
func (x *exchangeRef) delayed() *delayed {
	for _, s := range x.stateful() {
		if d, ok := s.(*delayed); ok {
			return d
		}
	}
	return nil
}

func (d *delayed) backingQueue() *backingQueue { return d.backing }

func (d *delayed) kind() stateKind { return delayedState }

// intercept holds back a message that has a delay. It adds a record for the backing queue or the
// state queue to the side effects.
func (d *delayed) intercept(rt *router, x *exchangeRef, m routingInput, msg queue.Message) bool {
	ms := min(DelayOf(m.Headers), maxTTLMillis) // checkDelay refuses longer delays only on a direct publish.
	if ms <= 0 || d.disabled.Load() {
		return true
	}
	if m.mandatory && !rt.top.reachesQueue(x, m) {
		return false // not stored, so the publisher gets basic.return now
	}
	rt.effects.accepted = true
	stored := queue.Message{Content: msg.Content, Persistent: true, TTL: -1}
	if stored.Shared != nil {
		stored.Shared.Retain()
	}
	now := d.now()
	t := delayPrefix{due: now + ms + d.clockOffset.Load(), extraKeys: m.extraKeys}
	stored.Props = t.append(nil, negateDelay(msg.Props, ms))
	backing := d.backing.Queue
	if state := x.stateQueue(delayedState); state != nil {
		backing = state.clientQueue
	}
	rt.effects.records = append(rt.effects.records, stateRecord{Message: stored, queue: backing})
	return false
}

// checkDelay refuses a delay that is no number, or more than ten years.
func (x *exchangeRef) checkDelay(headers []byte) error {
	d := x.delayed()
	if d == nil || d.disabled.Load() {
		return nil
	}
	if ms, v := readDelay(headers); ms == math.MaxInt64 {
		return message.Errorf(message.PreconditionFailed,
			"invalid x-delay '%.32s' for exchange '%s' in vhost '%s': expected a number of milliseconds",
			fmt.Sprint(v), x.def.Name, x.def.VHost)
	} else if ms > maxTTLMillis {
		return message.Errorf(message.PreconditionFailed,
			"invalid x-delay '%d' for exchange '%s' in vhost '%s': more than ten years",
			ms, x.def.Name, x.def.VHost)
	}
	return nil
}

// delayedSink receives the deliveries of the backing queue: each new message just after it is
// stored, and all stored messages after a restart.
type delayedSink delayed

// Deliver implements queue.Sink.
func (s *delayedSink) Deliver(ds []queue.Delivery) int {
	d := (*delayed)(s)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.backing.delivered.Add(int64(len(ds)))
	for i := range ds {
		var at int64 // a record with a corrupt prefix is due immediately, and routeDelayed logs it
		if len(ds[i].Props) >= 8 {
			at = int64(binary.BigEndian.Uint64(ds[i].Props)) - d.clockOffset.Load()
		}
		d.due.Push(due.Entry{At: at, Seq: ds[i].ID})
	}
	d.armLocked()
	return len(ds)
}

// Cancelled implements queue.Sink. It means that the exchange is deleted.
func (s *delayedSink) Cancelled() { (*delayed)(s).close() }

// Admit implements queue.Sink.
func (s *delayedSink) Admit() bool { return true }

// armLocked sets the timer to the earliest message.
func (d *delayed) armLocked() {
	if d.closed || len(d.due) == 0 || d.stopTimer != nil && d.timerAt <= d.due[0].At {
		return
	}
	if d.stopTimer != nil {
		d.stopTimer()
	}
	d.timerAt = d.due[0].At
	since, _ := d.clock.read()
	wait := time.Duration(d.timerAt-d.clock.epoch.UnixMilli())*time.Millisecond - since
	d.stopTimer = d.clock.source.AfterFunc(wait, d.onTimer)
}

// onTimer is the timer's callback.
func (d *delayed) onTimer() {
	d.mu.Lock()
	d.stopTimer = nil
	d.mu.Unlock()
	d.wake()
}

// close stops the timer and clears the heap.
func (d *delayed) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.due, d.closed = nil, true
	if d.stopTimer != nil {
		d.stopTimer()
		d.stopTimer = nil
	}
}

// count returns the number of waiting messages. After startup it includes those that are not read
// from the log yet. It also includes due messages that are parked.
func (d *delayed) count() int {
	s := d.backing.Stats()
	return s.Ready + s.Unacked + s.Leaving
}

// rejectDue rejects up to taskBatchSize due messages from the backing queue. If all is true, every
// message counts as due.
//
// After startup, it does nothing until the backing queue has delivered all its messages, because
// the last one may be due first. The last delivery sets the timer again.
func (d *delayed) rejectDue(batch *queue.Batch, all bool) {
	if !d.loaded.Load() {
		if !d.backing.isLoaded() {
			return
		}
		d.loaded.Store(true)
	}
	now := d.nowFloor()
	d.mu.Lock()
	defer d.mu.Unlock()
	for n := 0; n < taskBatchSize && len(d.due) > 0 && (all || d.due[0].At <= now); n++ {
		next := d.due.Pop()
		batch.Discard(d.backing.consumer, next.Seq, next.Seq)
	}
	d.armLocked()
}

// publishDue adds the publish of a due message, and its removal from the backing queue, to the
// batch. The message is parked if a queue is full or no binding matches.
func (b *Broker) publishDue(rt *router, batch *queue.Batch, x *exchangeRef, task *queue.Task) {
	q := x.delayed().backing.Queue
	m, ok := b.routeDelayed(rt, x, task, false)
	if !ok {
		batch.FinishDeadLetterIfAccepted(q, task, false)
		return
	}
	targets := rt.remainingTargets(rt.queues, task)
	found := rt.send(batch, &m, targets) || len(task.AcceptedBy) > 0
	batch.FinishDeadLetterIfAccepted(q, task, found)
}

// routeDelayed routes a due message, and leaves its queues in rt. It returns false if the message
// is corrupt. forwarded sets exchange.Message.Forwarded.
func (b *Broker) routeDelayed(rt *router, x *exchangeRef, task *queue.Task, forwarded bool) (queue.Message, bool) {
	task.Obstacle, task.WaitsFor = 0, nil // a reroute builds it again
	t, props, err := parseDelayPrefix(task.Content.Props)
	m, r, propsErr := restoreMessage(task.Content, props, t.extraKeys)
	if err = errors.Join(err, propsErr); err != nil {
		task.Obstacle = queue.ParkedUnreadable
		b.opt.Logger.Error("cannot route a corrupt delayed message; it is parked until `leveret ctl purge_parked`",
			"vhost", x.def.VHost, "exchange", x.def.Name, "seq", task.Seq, "err", err)
		return m, false
	}
	m.Republished, m.Kept, r.Forwarded = true, true, forwarded
	b.mu.RLock()
	defer b.mu.RUnlock()
	rt.reset(&b.topology)
	rt.isRetry = task.ParkedFor != 0
	if rt.route(x, r, &m); len(rt.queues) == 0 {
		task.WaitsFor = rt.awaitedRoutes(r.Key, r.extraKeys)
	}
	return m, true
}

// DelayedMessage is a message that is waiting in an exchange. Its ID is valid until the node stops
// or the state queue elects a leader. Messages that were published later have higher IDs.
type DelayedMessage struct {
	ID  uint64
	Due time.Time
}

// DelayedMessages returns up to limit of the exchange's messages that are waiting on this node,
// sorted by due time, and their total number. It returns a *message.Error 404 if the exchange does
// not exist or does not delay messages.
func (b *Broker) DelayedMessages(vhost, name string, limit int) (list []DelayedMessage, total int, err error) {
	stores, err := b.delayedOf(vhost, name)
	for _, d := range stores {
		d.mu.Lock()
		all := slices.Clone(d.due)
		d.mu.Unlock()
		for n := 0; n < limit && len(all) > 0; n++ {
			next := all.Pop()
			list = append(list, DelayedMessage{next.Seq, time.UnixMilli(next.At + d.clockOffset.Load())})
		}
	}
	slices.SortStableFunc(list, func(x, y DelayedMessage) int { return x.Due.Compare(y.Due) })
	return list[:min(len(list), limit)], countDelayed(stores), err
}

// CancelDelayed deletes a waiting message. It returns a *message.Error 404 if there is none with
// that ID.
func (b *Broker) CancelDelayed(vhost, name string, id uint64) error {
	return b.takeDelayed(vhost, name, id, (*queue.Batch).Settle)
}

// FireDelayed routes a waiting message immediately. It returns a *message.Error 404 if there is
// none with that ID.
func (b *Broker) FireDelayed(vhost, name string, id uint64) error {
	return b.takeDelayed(vhost, name, id, (*queue.Batch).Discard)
}

// takeDelayed removes a message from the heap, and settles its delivery with finish.
func (b *Broker) takeDelayed(
	vhost, name string, id uint64, finish func(batch *queue.Batch, c *queue.Consumer, from, to uint64),
) error {
	stores, err := b.delayedOf(vhost, name)
	if err != nil {
		return err
	}
	for _, d := range stores {
		if !d.take(id) {
			continue
		}
		batch := queue.NewBatch()
		finish(batch, d.backing.consumer, id, id)
		batch.Commit(nil) // to the queue's own log
		if ls := leaderSchedulerOf(d.backing.Queue); ls != nil && !ls.waitReplicated(d.backing.Queue) {
			return message.Errorf(message.NotFound,
				"the state queue of exchange '%s' in vhost '%s' has lost its leader, so delayed message %d may still wait: "+
					"list the delayed messages again", name, vhost, id)
		}
		return nil
	}
	return message.Errorf(message.NotFound, "no delayed message %d in exchange '%s' in vhost '%s'", id, name, vhost)
}

// take removes a message from the heap. It returns false if the message is not there.
func (d *delayed) take(id uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	at := slices.IndexFunc(d.due, func(x due.Entry) bool { return x.Seq == id })
	if at >= 0 {
		d.due.Remove(at)
	}
	return at >= 0
}

// delayedOf calls exchangeRef.localDelayed for the named exchange.
func (b *Broker) delayedOf(vhost, name string) ([]*delayed, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	v := b.vhosts[vhost]
	if v == nil || v.exchanges[name] == nil {
		return nil, message.Errorf(message.NotFound, "no exchange '%s' in vhost '%s'", name, vhost)
	}
	if stores := v.exchanges[name].localDelayed(); stores != nil {
		return stores, nil
	}
	return nil, message.Errorf(message.NotFound, "exchange '%s' in vhost '%s' does not delay messages", name, vhost)
}

// delayByPolicy enables delayed messages on an exchange while a policy sets the key delayed, and
// disables them otherwise. Messages that are already waiting are still routed when they are due. mu
// must be held.
//
// The default exchange follows the setting of its virtual host instead. Otherwise a policy that
// matches all names would affect every direct publish to a queue.
func (b *Broker) delayByPolicy(x *exchangeRef) {
	wanted := x.applied != nil && x.applied.values["delayed"] == true
	if x.def.Name == "" {
		v := b.meta.VHosts[x.def.VHost]
		wanted = v != nil && v.Delayed
	}
	d := x.delayed()
	switch {
	case x.def.Kind == exchange.DelayedMessage:
		return
	case d != nil:
		d.disabled.Store(!wanted)
	case wanted:
		b.addDelayed(x)
	}
}

// addDelayed adds the delay behaviour to an exchange. It returns nil if the exchange already has a
// backing queue for other state: a backing queue uses the exchange's id, so there can be only one.
func (b *Broker) addDelayed(x *exchangeRef) *delayed {
	if slices.ContainsFunc(x.stateful(), func(s statefulExchange) bool { return s.backingQueue() != nil }) {
		b.opt.Logger.Warn("policy key 'delayed' is ignored: an exchange that stores deduplication keys on disk cannot also delay messages",
			"vhost", x.def.VHost, "exchange", x.def.Name)
		return nil
	}
	d, err := b.newDelayed(x.def)
	if err != nil {
		b.opt.Logger.Error("cannot enable delayed messages on the exchange",
			"vhost", x.def.VHost, "exchange", x.def.Name, "err", err)
		return nil
	}
	x.setStateful(append([]statefulExchange{d}, x.stateful()...))
	b.StateQueues.wanted.Store(b.opt.Cluster != nil)
	x.routes.Store(&routes{Router: x.routes.Load().Router}) // a new pointer invalidates cached routes
	return d
}

// recoverDelayed is called when the log has records of an exchange that delayed messages under an
// earlier policy, but no longer does. It adds a disabled delay behaviour for the messages that are
// still waiting. It returns nil if id does not belong to such an exchange.
func (b *Broker) recoverDelayed(id uint64) *delayed {
	x := b.exchangesByID[id]
	if x == nil || x.delayed() != nil {
		return nil
	}
	d := b.addDelayed(x)
	if d != nil {
		d.disabled.Store(true)
	}
	return d
}
