package mqtt

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// retainedDelivery sends the retained messages of new subscriptions, one page at a time and as fast as the client
// reads and acknowledges them. Live messages are held meanwhile, so that no retained message follows a newer one.
type retainedDelivery struct {
	searches   []retainedSearch // the first one is being sent
	progressed bool             // since takeProgress
	counted    int              // the bytes of all pages, as added to MemoryBudgets.Retained
	tight      bool             // a page was evicted, so further ones stay small
}

// retainedSearch finds the retained messages of one subscription.
type retainedSearch struct {
	wire.Subscription
	page  []state.Message // what remains of the current page
	after string          // the last topic that was fetched
	last  bool            // there is no further page
	bytes int             // of the whole page, whose messages may be parts of one allocation
	sent  string          // the last topic that was sent or skipped
	// evicted is set if the page was dropped to save memory. It is fetched again when the client can receive it.
	evicted bool
}

// queueRetained makes sendRetained send the retained messages that match a subscription.
func (c *conn) queueRetained(sub *wire.Subscription) {
	if strings.HasPrefix(sub.Filter, "$share/") {
		return
	}
	c.cancelRetained(sub.Filter)
	if c.outbound.retained == nil {
		c.outbound.retained = &retainedDelivery{}
	}
	c.outbound.retained.searches = append(c.outbound.retained.searches, retainedSearch{Subscription: *sub})
}

func (c *conn) cancelRetained(filter string) {
	if r := c.outbound.retained; r != nil {
		if i := slices.IndexFunc(r.searches, func(s retainedSearch) bool { return s.Filter == filter }); i >= 0 {
			c.setPage(&r.searches[i], nil)
			r.searches = slices.Delete(r.searches, i, i+1)
		}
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
	s.page, s.bytes = page, size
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
	for i := 0; i < len(r.searches) && r.counted > large && c.retainedBudget().Exhausted(); i++ {
		if s := &r.searches[i]; s.bytes > 0 {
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
	for i := 0; r != nil && i < len(r.searches) && r.counted < c.retainedBudget().PerClient(pageBytes); i++ {
		s := &r.searches[i]
		if s.after == "" && !s.last && !s.evicted {
			if err := c.fetchPage(s); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *conn) fetchPage(s *retainedSearch) error {
	if failure := c.base.Failure(); failure != nil {
		return failure
	}
	budget := c.retainedBudget()
	size := budget.PerClient(pageBytes)
	if c.outbound.retained.tight {
		size = broker.TightLimit
	}
	budget.Add(size) // many clients may wait for their pages at once
	defer budget.Add(-size)
	page, more, err := c.srv.opt.State.Match(c.acceptor.Context(), c.client.vhost, s.Filter, s.after, size)
	if err != nil {
		return wire.Errorf(wire.ImplementationSpecificError, "cannot read the retained messages: %v", err)
	}
	c.setPage(s, page)
	if s.evicted, s.last, c.input.heard = false, !more || len(page) == 0, true; len(page) > 0 {
		s.after = page[len(page)-1].Topic
		s.page = c.dropUnbound(page, s.Filter)
		c.srv.payloads.share(s.page)
	}
	return nil
}

// dropUnbound removes the messages that the exchange would not route to a filter that they match, because a dot in
// their topic starts a level. The topic permission has been checked only for the filter's binding key.
func (c *conn) dropUnbound(page []state.Message, filter string) []state.Message {
	mapping := c.srv.opt.Mapping
	bindingKey, key := mapping.BindingKey(filter), []byte(nil)
	return slices.DeleteFunc(page, func(m state.Message) bool {
		key = mapping.AppendRoutingKey(key[:0], []byte(m.Topic))
		return !topic.KeyMatches(bindingKey, key)
	})
}

// takeProgress reports whether a retained message has been sent since the last call. r may be nil.
func (r *retainedDelivery) takeProgress() (progressed bool) {
	if r != nil {
		progressed, r.progressed = r.progressed, false
	}
	return progressed
}

// maySendRetained reports whether sendRetained has stopped at a full socket that has drained since.
func (c *conn) maySendRetained() bool {
	if c.outbound.retained == nil {
		return false
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	if c.outbound.flights.len() >= c.client.window {
		return false
	}
	return c.hasRoomLocked()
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
	for r := c.outbound.retained; r != nil && len(r.searches) > 0; {
		s := &r.searches[0]
		if len(s.page) > 0 && !c.sendPage(r) || s.evicted && !c.maySendRetained() {
			c.evictPages(r)
			return nil
		}
		if c.setPage(s, nil); s.last {
			r.searches = r.searches[1:]
			continue
		}
		c.out.Flush()
		if err := c.fetchPage(s); err != nil {
			return err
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
	s := &r.searches[0]
	ids := c.appendSubscriptionID(nil, s.ID)
	for ; len(s.page) > 0; s.sent, s.page, r.progressed = s.page[0].Topic, s.page[1:], true {
		if !c.hasRoomLocked() {
			c.in.Wake() // see frontend.Options.ClientsMustRead
			return false
		}
		m := outgoing{ids: ids}
		if !c.decode(&m, &s.page[0].Content, scratch) || s.NoLocal && m.Client == c.client.hash {
			continue
		}
		m.Topic, m.QoS, m.Retain = []byte(s.page[0].Topic), min(m.QoS, s.QoS), true
		if c.publishLocked(&m, nil, 0) == windowFull {
			return false
		}
	}
	return true
}
