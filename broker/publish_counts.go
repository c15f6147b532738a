package broker

import "sync/atomic"

// PublishCounts holds totals of published messages.
type PublishCounts struct {
	Published    uint64 // messages
	Routed       uint64 // copies routed to queues
	WithConfirms uint64 // messages published on channels with publisher confirms
	Confirmed    uint64 // those among them that were confirmed with basic.ack
	Returned     uint64 // unroutable mandatory messages
	Dropped      uint64 // other unroutable messages
}

// Add adds the counts of o.
func (c *PublishCounts) Add(o *PublishCounts) {
	c.Published += o.Published
	c.Routed += o.Routed
	c.WithConfirms += o.WithConfirms
	c.Confirmed += o.Confirmed
	c.Returned += o.Returned
	c.Dropped += o.Dropped
}

// publishCounts is PublishCounts with atomic fields.
type publishCounts struct{ published, routed, withConfirms, confirmed, returned, dropped atomic.Uint64 }

func (c *publishCounts) load() PublishCounts {
	return PublishCounts{Published: c.published.Load(), Routed: c.routed.Load(),
		WithConfirms: c.withConfirms.Load(), Confirmed: c.confirmed.Load(),
		Returned: c.returned.Load(), Dropped: c.dropped.Load()}
}

func (c *publishCounts) add(t *PublishCounts) {
	c.published.Add(t.Published)
	c.routed.Add(t.Routed)
	if t.WithConfirms > 0 {
		c.withConfirms.Add(t.WithConfirms)
	}
	if t.Returned+t.Dropped > 0 {
		c.returned.Add(t.Returned)
		c.dropped.Add(t.Dropped)
	}
}

// publishTallies holds the statistics of a Publisher.
type publishTallies struct {
	tally       PublishCounts // messages since the last flushCounts, all published to Publisher.x
	sizes       sizeTally     // sizes of the messages in tally
	counts      publishCounts
	uncommitted atomic.Int64 // messages in the open transaction
}

// count counts a message. The counts become visible to other goroutines only in flushCounts, so
// that the atomic operations are done per batch and not per message.
func (p *Publisher) count(size, targets int, accepted, mandatory bool) {
	p.sizes.count(size)
	t := &p.tally
	t.Published++
	t.Routed += uint64(targets)
	switch {
	case accepted:
	case mandatory:
		t.Returned++
	default:
		t.Dropped++
	}
}

// flushCounts adds the counts to those of the channel, the exchange and the
// virtual host. It is called at the end of a batch, and before the publisher
// changes to another exchange.
func (p *Publisher) flushCounts() {
	if p.tally.Published == 0 {
		return
	}
	if p.confirms != nil {
		p.tally.WithConfirms = p.tally.Published
	}
	p.counts.add(&p.tally)
	p.x.counts.add(&p.tally)
	p.s.vhost.counts[p.protocol].add(&p.tally)
	p.s.b.totals.sizes[p.protocol].take(&p.sizes)
	p.tally = PublishCounts{}
}

// Counts returns the totals of the channel. Confirms.Counts has the number of confirms.
func (p *Publisher) Counts() PublishCounts { return p.counts.load() }

// Uncommitted returns the number of publishes in the channel's open transaction.
func (p *Publisher) Uncommitted() int64 { return p.uncommitted.Load() }

// Counts returns how many publishes were confirmed, and how many are waiting for their confirm.
func (c *Confirms) Counts() (confirmed, waiting uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.confirmed, c.last - c.acked
}
