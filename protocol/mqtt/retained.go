package mqtt

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/mqtt/session"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// retainedDelivery sends the retained messages of new subscriptions, one page at a time and as fast as the client
// reads and acknowledges them. Live messages are held meanwhile, so that no retained message follows a newer one; see
// mayOvertakeLocked for the exception.
type retainedDelivery struct {
	head, tail *retainedSearch // the head is being sent
	unfetched  *retainedSearch // it and its successors have had no page yet
	// byFilter has all searches. Consumers read it while outbound.overtake is set, so it must not change then.
	byFilter map[string]*retainedSearch

	progressed   bool      // since progressedAt
	progressedAt time.Time // see retainedExcusesBacklog
	counted      int       // the bytes of all pages, as added to MemoryBudgets.Retained
	tight        bool      // a page was evicted, so further ones stay small
}

// retainedSearch finds the retained messages of one subscription.
type retainedSearch struct {
	wire.Subscription
	prev, next *retainedSearch
	passes     []*storedSearch // the first is being sent; see resend_retained.go

	page  []state.Message
	done  int    // how many messages of page were sent or skipped
	after string // the last topic that was fetched
	bytes int    // of page, whose messages may be parts of one allocation
	sent  string // the last topic that was sent or skipped
	// repeats counts the further SUBSCRIBEs for the filter, each of which gets all messages again (MQTT-3.8.4-3).
	// replays of them need no fetch, because page is the whole result and was fetched after they had arrived.
	repeats, replays int
	last             bool // there is no further page
	// evicted is set if the page was dropped to save memory. It is fetched again when the client can receive it.
	evicted bool
}

// queueRetained makes sendRetained send the retained messages that match a subscription. It follows holdDeliveries.
func (c *conn) queueRetained(sub *wire.Subscription) {
	if strings.HasPrefix(sub.Filter, "$share/") {
		return
	}
	if c.outbound.retained == nil {
		c.outbound.retained = &retainedDelivery{byFilter: map[string]*retainedSearch{}, progressed: true}
	}
	r := c.outbound.retained
	if s := r.byFilter[sub.Filter]; s != nil {
		s.Subscription = *sub
		s.repeats++
		return
	}
	s := &retainedSearch{Subscription: *sub, prev: r.tail}
	if r.tail != nil {
		r.tail.next = s
	}
	r.head, r.unfetched, r.tail, r.byFilter[s.Filter] = cmp.Or(r.head, s), cmp.Or(r.unfetched, s), s, s
}

func (c *conn) cancelRetained(filter string) {
	if r := c.outbound.retained; r != nil && r.byFilter[filter] != nil {
		c.holdDeliveries()
		c.endSearch(r.byFilter[filter])
	}
}

// endSearch removes a search that is finished or cancelled.
func (c *conn) endSearch(s *retainedSearch) {
	r := c.outbound.retained
	c.setPage(s, nil)
	c.finishPasses(s.passes)
	delete(r.byFilter, s.Filter)
	if s == r.unfetched {
		r.unfetched = s.next
	}
	if s == r.head {
		r.head = s.next
	} else {
		s.prev.next = s.next
	}
	if s == r.tail {
		r.tail = s.prev
	} else {
		s.next.prev = s.prev
	}
}

func (c *conn) retainedBudget() *broker.Budget { return &c.srv.opt.Broker.Budgets.Retained }

// setPage replaces the page of a search, and updates the node's budget.
func (c *conn) setPage(s *retainedSearch, page []state.Message) {
	size := 0
	for i := range page {
		size += page[i].Size() + state.MessageOverhead
	}
	c.retainedBudget().Add(size - s.bytes)
	c.outbound.retained.counted += size - s.bytes
	s.page, s.bytes, s.done, s.replays = page, size, 0, 0
}

// endRetained drops all searches.
func (c *conn) endRetained() {
	if r := c.outbound.retained; r != nil {
		c.retainedBudget().Add(-r.counted)
		c.outbound.retained = nil
	}
}

// evictPages drops the large pages of a client that cannot receive them now, if the budget is exhausted. Small pages
// alone would not limit the memory, because each has at least one message of any size.
func (c *conn) evictPages(r *retainedDelivery) {
	const large = 4 * broker.TightLimit
	for s := r.head; s != nil && r.counted > large && c.retainedBudget().Exhausted(); s = s.next {
		if s.bytes > 0 {
			c.setPage(s, nil)
			s.after, s.last, s.evicted = s.sent, false, true
			r.tight = true
		}
	}
}

// pageBytes is the size of a page, and the total size of fetched pages at which prefetchRetained stops.
const pageBytes = 1 << 20

// prefetchRetained fetches the first pages before SUBACK is sent. A message that is published in response to the SUBACK
// would otherwise arrive twice, as a retained and as a live message.
func (c *conn) prefetchRetained() error {
	r := c.outbound.retained
	for r != nil && r.unfetched != nil && r.counted < c.retainedBudget().PerClient(pageBytes) {
		if err := c.fetchPages(r.unfetched); err != nil {
			return err
		}
	}
	return nil
}

// fetchPages fetches the next page of s. If that is its first, the following searches get theirs too if they fit.
func (c *conn) fetchPages(s *retainedSearch) error {
	if failure := c.base.Failure(); failure != nil {
		return failure
	}
	r, budget, filters := c.outbound.retained, c.retainedBudget(), []string{s.Filter}
	for n := s.next; s == r.unfetched && n != nil && n.after == "" && len(filters) < state.MaxFilters; n = n.next {
		filters = append(filters, n.Filter)
	}
	size := budget.PerClient(pageBytes)
	if r.tight {
		size = broker.TightLimit
	}
	budget.Add(size) // many clients may wait for their pages at once
	defer budget.Add(-size)
	pages, err := c.srv.opt.State.Match(c.acceptor.Context(), c.client.vhost, filters, s.after, size)
	if err != nil {
		return wire.Errorf(wire.ImplementationSpecificError, "cannot read the retained messages: %v", err)
	}
	c.input.heard = true
	for _, page := range pages {
		if s == r.unfetched {
			r.unfetched = s.next
		}
		c.takePage(s, page)
		s = s.next
	}
	return nil
}

// takePage gives a search the page that was fetched for it, or ends the search if it has found nothing at all.
func (c *conn) takePage(s *retainedSearch, p state.Page) {
	c.setPage(s, p.Messages)
	s.evicted, s.last = false, !p.More || len(s.page) == 0
	whole := s.last && s.after == ""
	if len(s.page) > 0 {
		s.after = s.page[len(s.page)-1].Topic
		c.srv.payloads.share(s.page)
	}
	if whole && len(s.page) == 0 {
		c.endSearch(s)
	} else if whole {
		s.replays = s.repeats
	}
}

// mayOvertakeLocked reports whether a live message may be sent although deliveries are held. While retained messages
// wait for acknowledgements, that is true of a QoS 0 queue's message whose topic no unfinished search can find.
func (k *consumer) mayOvertakeLocked(d *queue.Delivery) bool {
	c := k.conn
	if !c.outbound.overtake || !k.queue.NoAck {
		return false
	}
	var few [4]session.Subscription
	subs := c.session.AppendMatching(few[:0], routingKey(d), convert.MQTTTopic(d.Native))
	return !slices.ContainsFunc(subs, func(s session.Subscription) bool {
		return c.outbound.retained.byFilter[s.Filter] != nil
	})
}

// allowOvertaking resumes the QoS 0 queue if the window is full. A full socket is left to the retained messages.
func (c *conn) allowOvertaking() {
	o := &c.outbound
	c.out.LockState()
	o.overtake, o.dirty = c.isWindowFullLocked(), true
	c.out.UnlockBuffered()
	c.flushAcks()
}

// retainedAckPatience is how long a client may acknowledge no retained message before it counts as a slow subscriber.
const retainedAckPatience = 30 * time.Second

// retainedExcusesBacklog reports whether live messages may be waiting for retained ones, not for a slow client.
func (c *conn) retainedExcusesBacklog(now time.Time) bool {
	r := c.outbound.retained
	if r != nil && r.progressed {
		r.progressed, r.progressedAt = false, now
		return true
	}
	return r != nil && c.outbound.overtake && now.Sub(r.progressedAt) < retainedAckPatience
}

// maySendRetained reports whether sendRetained has stopped at a full socket that has drained since.
func (c *conn) maySendRetained() bool {
	if c.outbound.retained == nil {
		return false
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if c.isWindowFullLocked() {
		return false
	}
	return c.hasRoomLocked()
}

// isWindowFullLocked reports whether a retained message may have to wait for the client or the session record.
func (c *conn) isWindowFullLocked() bool {
	return c.outbound.flights.len() >= c.client.window || c.journal != nil && c.journal.blocked
}

// hasRoomLocked reports whether the output buffer can take a retained message. If not, the reader is woken when it can.
func (c *conn) hasRoomLocked() bool {
	if c.out.SegmentLocked().Size() < c.out.DeliveryLimit() && !c.out.DiscardingLocked() {
		return true
	}
	c.out.ResumeLaterLocked(c)
	return false
}

// Resume implements frontend.Resumer.
func (c *conn) Resume() { c.in.Wake() }

// sendRetained sends retained messages until the socket or the window is full. After the last one, it resumes the
// deliveries that SUBSCRIBE has held.
func (c *conn) sendRetained() error {
	if !c.outbound.held {
		return nil
	}
	c.holdDeliveries() // ends the overtaking
	for r := c.outbound.retained; r != nil && r.head != nil; {
		switch s := r.head; {
		case s.done < len(s.page) && !c.sendPage(r) || s.evicted && !c.maySendRetained():
			c.evictPages(r)
			c.allowOvertaking()
			return nil
		case !s.last:
			c.setPage(s, nil)
			c.out.Flush()
			if err := c.fetchPages(s); err != nil {
				return err
			}
		case s.replays > 0:
			c.nextPass(s)
			s.repeats, s.replays, s.sent, s.done = s.repeats-1, s.replays-1, "", 0
		case s.repeats > 0:
			c.nextPass(s)
			s.repeats, s.sent, s.after, s.last = s.repeats-1, "", "", false
		default:
			c.endSearch(s)
		}
	}
	c.endRetained()
	c.resumeDeliveries()
	return nil
}

// sendPage sends the rest of the current page, and reports whether all of it fitted.
func (c *conn) sendPage(r *retainedDelivery) bool {
	scratch := scratchPool.Get().(*[]byte)
	defer putScratch(scratch)
	c.out.LockState()
	defer c.out.UnlockBuffered()
	s := r.head
	ids, pass := c.appendSubscriptionID(nil, s.ID), c.passLocked(s)
	for ; s.done < len(s.page); s.sent, s.done, r.progressed = s.page[s.done].Topic, s.done+1, true {
		if !c.hasRoomLocked() {
			c.in.Wake() // see frontend.Options.ClientsMustRead
			return false
		}
		m := outgoing{ids: ids}
		if !c.prepareRetainedLocked(&m, s, &s.page[s.done], scratch) {
			continue
		}
		result := c.publishLocked(&m, nil, 0)
		if result == windowFull {
			// The following QoS 2 messages share the wait for the record.
			for i := s.done; pass != nil && s.QoS == 2 && i < min(len(s.page), s.done+maxQoS2); i++ {
				if c.prepareRetainedLocked(&m, s, &s.page[i], scratch) && m.QoS == 2 {
					c.reserveLocked(m.ID)
				}
			}
			return false
		}
		if pass != nil {
			c.noteSentLocked(pass, s.page[s.done].Topic, result == inFlight)
		}
	}
	return true
}

// prepareRetainedLocked fills m from a message of a search, and reports whether the client should get it.
func (c *conn) prepareRetainedLocked(m *outgoing, s *retainedSearch, from *state.Message, scratch *[]byte) bool {
	if !c.decode(m, &from.Content, scratch) || s.NoLocal && m.Client == c.client.hash {
		return false
	}
	m.Topic, m.QoS, m.Retain = []byte(from.Topic), min(m.QoS, s.QoS), true
	pass := c.passLocked(s)
	if pass == nil {
		return true
	}
	owed, again := pass.owes(from.Topic)
	if m.dup = again && m.QoS > 0; m.ID != 0 {
		m.ID ^= pass.number
	}
	return owed && c.screenLocked(m)
}
