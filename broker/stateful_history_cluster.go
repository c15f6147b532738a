package broker

import (
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// In a cluster, the publisher's node routes a message of a recent-history exchange as usual, and
// publishes a copy to the exchange's state queue. The node that creates a binding publishes a
// replay request to the same queue. So the request survives a failover, and the leader sees it
// after every message that was confirmed before the bind. The leader reports a completed replay
// with a direct reply, so that bind-ok follows the history, as it does on a standalone node.

// replayReplyTimeout is how long a bind waits for the leader's reply after its request is stored.
// A direct reply can be lost, for example in a failover.
const replayReplyTimeout = 5 * time.Second

// historyLeader is the stateLeader of a recent-history exchange.
type historyLeader struct {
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
	messages []historyEntry
}

// Deliver implements queue.Sink.
func (l *historyLeader) Deliver(ds []queue.Delivery) int {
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
func (l *historyLeader) add(d *queue.Delivery) (obsolete uint64) {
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
func (l *historyLeader) step(batch *queue.Batch) {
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
func (l *historyLeader) Cancelled() {}

// Admit implements queue.Sink.
func (l *historyLeader) Admit() bool { return true }

func (l *historyLeader) adjustForSuspend(time.Duration) {}
func (l *historyLeader) close()                         {}

// replayRequest asks the leader of a state queue to send the history to a new binding. The zero
// value asks nothing.
type replayRequest struct {
	state *queue.Queue
	to    exchange.Dest
}

// replayFor returns the request that a new binding needs. mu must be held.
func (v *vhost) replayFor(bd *meta.Binding) replayRequest {
	if x := v.exchanges[bd.Source]; x != nil && x.stateQueue(historyState) != nil {
		if to, ok := v.dest(bd); ok {
			return replayRequest{x.stateQueue(historyState).clientQueue, to}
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
			h.mu.Unlock()
		}
		h.migrating.Store(false)
	})
}
