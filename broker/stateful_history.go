package broker

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/message"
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
	migrating   atomic.Bool // the messages are in flight to the state queue

	mu     sync.Mutex     // guards the following fields; taken after Broker.mu
	ring   []historyEntry // used as a ring buffer once it is full
	oldest int            // index of the oldest message in ring
}

// historyEntry is a message with the routing keys of its CC and BCC headers. The BCC header itself
// has been removed from its properties.
type historyEntry struct {
	queue.Message
	extraKeys []string
	id        uint64 // its delivery id in the state queue; 0 if it is in memory only
}

func newHistory(args message.Table) *recentHistory {
	h := &recentHistory{maxMessages: defaultHistoryLength}
	if v, ok := args.Get(historyLengthArg); ok {
		h.maxMessages, _ = message.Int(v)
	}
	return h
}

func (h *recentHistory) kind() stateKind { return historyState }

// intercept adds a copy of a message to the history, unless its headers forbid that.
func (h *recentHistory) intercept(rt *router, x *exchangeRef, m routingInput, msg queue.Message) bool {
	switch state := x.stateQueue(historyState); {
	case hasNoStoreHeader(m.Headers):
	case state != nil:
		e := recordPrefix{republished: msg.Republished, extraKeys: m.extraKeys}
		rt.effects.records = append(rt.effects.records,
			stateRecord{Message: e.wrap(msg.Content), queue: state.clientQueue, always: true})
	default:
		h.add(&msg, m.extraKeys, 0)
	}
	return true
}

// add adds a copy of a message to the history. It returns the id of the evicted message, or 0.
func (h *recentHistory) add(msg *queue.Message, extraKeys []string, id uint64) (evicted uint64) {
	k := historyEntry{*msg, extraKeys, id}
	buf := slices.Concat(msg.Route, msg.Props)
	k.Route, k.Props = buf[:len(msg.Route)], buf[len(msg.Route):]
	k.Body, k.Shared, k.Native = bytes.Clone(msg.Body), nil, bytes.Clone(msg.Native)
	h.mu.Lock()
	defer h.mu.Unlock()
	if int64(len(h.ring)) < h.maxMessages {
		h.ring = append(h.ring, k)
		return 0
	}
	evicted, h.ring[h.oldest] = h.ring[h.oldest].id, k
	h.oldest = (h.oldest + 1) % len(h.ring)
	return evicted
}

// hasNoStoreHeader reports whether the header x-recent-history-no-store is true. As in RabbitMQ,
// values that are not booleans are ignored.
func hasNoStoreHeader(headers []byte) (found bool) {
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
func (h *recentHistory) messages() []historyEntry {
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
func (rt *router) replay(b *Broker, batch *queue.Batch, messages []historyEntry, d exchange.Dest, forwarded bool) {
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
func (e *historyEntry) routingInput() routingInput {
	_, key := message.SplitRoute(e.Route)
	// The properties were checked when the message was published.
	view, _ := message.ScanProperties(e.Props)
	return routingInput{exchange.Message{Key: key, Headers: view.Headers, Props: e.Props}, e.extraKeys, false}
}
