package broker

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

const (
	historyLengthArg     = "x-recent-history-length"
	historyNoStoreHeader = "x-recent-history-no-store"
	defaultHistoryLength = 20
)

// recentHistory keeps copies of the last messages of an x-recent-history exchange, for queues that are
// bound later. On a standalone node they are in memory only; RabbitMQ's plugin also loses them at a
// restart.
type recentHistory struct {
	statefulDefaults
	maxMessages int64
	migrating   atomic.Bool  // the messages are in flight to the state queue
	bytes       atomic.Int64 // of the messages in ring

	mu     sync.Mutex           // guards the following fields; taken after Broker.mu
	ring   []recentHistoryEntry // used as a ring buffer once it is full
	oldest int                  // index of the oldest message in ring
}

// recentHistoryEntry is a message with the routing keys of its CC and BCC headers. The BCC header itself
// has been removed from its properties.
type recentHistoryEntry struct {
	queue.Message
	extraKeys []string
	id        uint64 // its delivery id in the state queue; 0 if it is in memory only
}

func newRecentHistory(args message.Table) *recentHistory {
	h := &recentHistory{maxMessages: defaultHistoryLength}
	if v, ok := args.Get(historyLengthArg); ok {
		h.maxMessages, _ = message.Int(v)
	}
	return h
}

func (h *recentHistory) kind() stateKind { return recentHistoryState }

// intercept adds a copy of a message to the history, unless its headers forbid that.
func (h *recentHistory) intercept(rt *router, x *exchangeRef, m routingInput, msg queue.Message) bool {
	switch state := x.stateQueue(recentHistoryState); {
	case HasNoStoreHeader(m.Headers):
		return true
	case state != nil:
		e := recordPrefix{republished: msg.Republished, extraKeys: m.extraKeys}
		rt.effects.records = append(rt.effects.records,
			stateRecord{Message: e.wrap(msg.Content), queue: state.clientQueue, always: true})
	default:
		h.add(&msg, m.extraKeys, 0)
	}
	if rt.historyIsRouted {
		rt.effects.accepted = true
	}
	return true
}

// add adds a copy of a message to the history. It returns the id of the evicted message, or 0.
func (h *recentHistory) add(msg *queue.Message, extraKeys []string, id uint64) (evicted uint64) {
	k := recentHistoryEntry{*msg, extraKeys, id}
	buf := slices.Concat(msg.Route, msg.Props)
	k.Route, k.Props = buf[:len(msg.Route)], buf[len(msg.Route):]
	k.Body, k.Shared, k.Native = bytes.Clone(msg.Body), nil, bytes.Clone(msg.Native)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.bytes.Add(int64(k.Size())); int64(len(h.ring)) < h.maxMessages {
		h.ring = append(h.ring, k)
		return 0
	}
	h.bytes.Add(-int64(h.ring[h.oldest].Size()))
	evicted, h.ring[h.oldest] = h.ring[h.oldest].id, k
	h.oldest = (h.oldest + 1) % len(h.ring)
	return evicted
}

// HasNoStoreHeader reports whether the header x-recent-history-no-store is true. As in RabbitMQ,
// values that are not booleans are ignored.
func HasNoStoreHeader(headers []byte) (found bool) {
	// The error is ignored, because the headers before a corrupt one still apply.
	_ = message.ScanTable(headers, func(name []byte, typ byte, value []byte) bool {
		if string(name) != historyNoStoreHeader {
			return true
		}
		found = typ == 't' && value[0] != 0
		return false
	})
	return found
}

// messages returns the history, oldest first.
func (h *recentHistory) messages() []recentHistoryEntry {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Concat(h.ring[h.oldest:], h.ring[:h.oldest])
}

// onBind sends the history to a new destination. Broker.mu is held, so a concurrently published
// message reaches the destination exactly once: either from the history or through the new route.
func (h *recentHistory) onBind(b *Broker, d exchange.Dest) {
	var rt router
	batch := queue.NewBatch()
	rt.replay(b, batch, h.messages(), d, false)
	rt.committed(batch, batch.Commit(b.log()))
}

// replay adds the messages of a history to the batch, for one destination. forwarded sets
// exchange.Message.Forwarded. Broker.mu must be held.
func (rt *router) replay(
	b *Broker, batch *queue.Batch, messages []recentHistoryEntry, d exchange.Dest, forwarded bool,
) {
	for _, k := range messages {
		rt.reset(&b.topology)
		if !d.Exchange {
			rt.add(rt.queue(d.ID))
		} else if x := b.exchangesByID[d.ID]; x != nil {
			m := k.routingInput()
			m.Forwarded = forwarded
			rt.route(x, m, &k.Message)
		}
		rt.send(batch, &k.Message, rt.queues)
	}
}

// routingInput returns the message as exchanges see it.
func (e *recentHistoryEntry) routingInput() routingInput {
	_, key := message.SplitRoute(e.Route)
	// The properties were checked when the message was published.
	view, _ := message.ScanProperties(e.Props)
	return routingInput{exchange.Message{Key: key, Headers: view.Headers, Props: e.Props}, e.extraKeys, false}
}

// In a cluster, the publisher's node routes a message of a recent-history exchange as usual, and
// publishes a copy to the exchange's state queue. The node that creates a binding publishes a
// replay request to the same queue. So the request survives a failover, and the leader sees it
// after every message that was confirmed before the bind. The leader reports a completed replay
// with a direct reply, so that bind-ok follows the history, as it does on a standalone node.

// replayReplyTimeout is how long a bind waits for the leader's reply after its request is stored.
// A direct reply can be lost, for example in a failover.
const replayReplyTimeout = 5 * time.Second

// recentHistoryLeader is the stateLeader of a recent-history exchange.
type recentHistoryLeader struct {
	b       *Broker
	backing *backingQueue
	history *recentHistory
	wake    func()

	mu       sync.Mutex // guards the following fields; taken after the queue's mutex
	obsolete []uint64   // deliveries that can be acknowledged
	replays  []replay
}

// replay is a request for the history, with the history at the request's position in the queue.
type replay struct {
	id       uint64 // delivery id of the request
	to       exchange.Dest
	replyTo  []byte // direct reply-to name; empty if no client waits
	messages []recentHistoryEntry
}

// Deliver implements queue.Sink.
func (l *recentHistoryLeader) Deliver(ds []queue.Delivery) int {
	l.mu.Lock()
	for i := range ds {
		d := &ds[i]
		if to, ok := parseReplay(d.Props); ok {
			_, replyTo := message.SplitRoute(d.Route)
			l.replays = append(l.replays, replay{d.ID, to, slices.Clone(replyTo), l.history.messages()})
		} else if id := l.add(d); id != 0 {
			l.obsolete = append(l.obsolete, id)
		}
	}
	l.mu.Unlock()
	l.wake()
	return len(ds)
}

// add adds a message to the history. It returns the id of the delivery that is no longer needed, or
// 0.
func (l *recentHistoryLeader) add(d *queue.Delivery) (obsolete uint64) {
	e, props, err := parseRecordPrefix(d.Props)
	if err != nil {
		return d.ID
	}
	m, _, err := restoreMessage(d.Content, props, e.extraKeys)
	if err != nil {
		return d.ID
	}
	m.Republished = e.republished
	return l.history.add(&m, e.extraKeys, d.ID)
}

// step sends the history to new bindings and removes the messages that have left the history.
func (l *recentHistoryLeader) step(batch *queue.Batch) {
	l.mu.Lock()
	obsolete, replays := l.obsolete, l.replays
	l.obsolete, l.replays = nil, nil
	l.mu.Unlock()
	for _, r := range replays {
		var rt router
		out, result := queue.NewBatch(), l.b.commits.newReceipt()
		l.b.mu.RLock()
		rt.replay(l.b, out, r.messages, r.to, true)
		l.b.mu.RUnlock()
		rt.committed(out, result.commit(out))
		result.OnDone(func() {
			l.b.replies.deliver(r.replyTo, queue.Content{Route: message.AppendRoute(nil, "", ""),
				Props: new(message.Properties).Append(nil)})
		})
		obsolete = append(obsolete, r.id)
	}
	for _, id := range obsolete {
		batch.Settle(l.backing.consumer, id, id)
	}
}

// Cancelled implements queue.Sink. It means that the exchange is deleted.
func (l *recentHistoryLeader) Cancelled() {}

// Admit implements queue.Sink.
func (l *recentHistoryLeader) Admit() bool { return true }

func (l *recentHistoryLeader) adjustForSuspend(time.Duration) {}
func (l *recentHistoryLeader) close()                         {}

// replayRequest asks the leader of a state queue to send the history to a new binding. The zero
// value asks nothing.
type replayRequest struct {
	state *queue.Queue
	to    exchange.Dest
}

// replayFor returns the request that a new binding needs. mu must be held.
func (v *vhost) replayFor(bd *meta.Binding) replayRequest {
	if x := v.exchanges[bd.Source]; x != nil && x.stateQueue(recentHistoryState) != nil {
		if to, ok := v.dest(bd); ok {
			return replayRequest{x.stateQueue(recentHistoryState).clientQueue, to}
		}
	}
	return replayRequest{}
}

// send publishes the request without waiting for the replay.
func (r replayRequest) send(c *committer) {
	c.storeState(r.state, []queue.Message{replayRecord(r.to, "")}, func(bool) {})
}

// await publishes the request, and calls done once: when the destination has the history, or when
// the request or the reply has timed out. The binding exists either way.
func (r replayRequest) await(s *Session, done func()) {
	if r.state == nil {
		done()
		return
	}
	done = sync.OnceFunc(done)
	replyTo, unregister := s.RegisterReplyTo(func(queue.Content) bool { done(); return true })
	finish := func() { unregister(); done() }
	s.b.commits.storeState(r.state, []queue.Message{replayRecord(r.to, replyTo)}, func(stored bool) {
		if stored {
			time.AfterFunc(replayReplyTimeout, finish)
		} else {
			finish()
		}
	})
}

// migrate moves the history of this node into the state queue.
func (h *recentHistory) migrate(b *Broker, to *queue.Queue) {
	if h.migrating.Swap(true) {
		return
	}
	var records []queue.Message
	for _, k := range h.messages() {
		records = append(records, (&recordPrefix{republished: k.Republished, extraKeys: k.extraKeys}).wrap(k.Content))
	}
	if len(records) == 0 {
		h.migrating.Store(false)
		return
	}
	b.commits.storeState(to, records, func(stored bool) {
		if stored { // no message was added meanwhile: publishers use the state queue
			h.mu.Lock()
			h.ring, h.oldest = nil, 0
			h.bytes.Store(0)
			h.mu.Unlock()
		}
		h.migrating.Store(false)
	})
}
