package queue

import "time"

// Situation helps to find out why a queue's messages are not delivered. It is a view at
// one moment.
type Situation struct {
	Stats
	Now       time.Time
	Alone     time.Time // since when there is no consumer; zero: there is one
	Exclusive bool      // a consumer has the queue to itself
	Single    bool      // the queue has a single active consumer
	Limit     *Limit    // of length; nil: none
	Full      bool      // not even a message without a body would be within the limit
	Holders   []Holding // the consumers, at most 1000
	Lanes     []Lane    // of a priority queue: those with ready messages, the highest first
	// Behind is the number of ready messages whose deadline has passed, but which cannot
	// expire before they are at the head. Only the first 4096 messages are looked at.
	// BehindSince is the earliest of these deadlines.
	Behind      int
	BehindSince time.Time
	NextRetry   time.Time // when the next delayed message is ready again; zero: there is none
	Returns     uint32    // how often one message came back, at most
	Stuck       int       // dead letters that no queue has taken yet
}

// Holding is a consumer and what it holds.
type Holding struct {
	Tag      string
	Priority int32
	Prefetch int // 0: unlimited
	Unacked  int
	NoAck    bool
	Active   bool          // false: it has ended, or another one is the single active consumer
	Ready    bool          // it would be given a message
	Drained  bool          // its prefetch, or that of its channel, is used up
	Stalled  time.Time     // since when its socket takes nothing; zero: it does
	Since    time.Time     // its oldest delivery was sent at this time or before; zero: not known
	Oldest   uint64        // the sequence number of that message; 0: it holds none
	Slot     uint32        // tells it from the other consumers of the queue
	Queue    uint64        // the queue's id
	Rejected int           // messages that it has rejected without requeue since it acknowledged one
	Timeout  time.Duration // for how long it may hold a delivery that it has to acknowledge; 0: for ever
	// Away says that another node serves the queue. That one knows the rest under the number of the consumer,
	// which is in Slot.
	Away bool
}

// Bounds of what Situation looks at, because the mutex is held.
const (
	holdingsMost = 1000
	behindMost   = 4096
	returnsMost  = 4096
)

// Situation returns the queue's situation. It changes nothing.
func (q *Queue) Situation() Situation { return q.situation(true) }

// Glimpse is Situation without Behind and BehindSince, for which messages are looked at.
func (q *Queue) Glimpse() Situation { return q.situation(false) }

func (q *Queue) situation(whole bool) Situation {
	stats := q.Stats()
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.state
	o := Situation{Stats: stats, Now: q.opt.Clock.Now(), Exclusive: s.exclusive, Single: s.config.SingleActive,
		Limit: s.config.Limit, Stuck: len(s.stuck.list)}
	if s.consumers == 0 {
		o.Alone = q.wall(s.unusedSince)
	}
	if o.Limit != nil {
		o.Full = s.fullFor(0)
	}
	if len(s.retries) > 0 && s.waiting > 0 {
		o.NextRetry = q.wall(s.retries[0].At)
	}
	for _, c := range q.consumers {
		if c != nil && c.opt.Sink != nil && !c.ended && len(o.Holders) < holdingsMost {
			o.Holders = append(o.Holders, q.holding(c))
		}
	}
	o.Lanes = s.readyLanes()
	if whole {
		q.behind(&o)
	}
	looked := 0
	for _, st := range s.redeliveries {
		o.Returns = max(o.Returns, st.count)
		if looked++; looked >= returnsMost {
			break
		}
	}
	return o
}

// Holding returns what the consumer holds.
func (c *Consumer) Holding() Holding {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	if c.q.Way() != nil {
		return Holding{Tag: c.opt.Tag, NoAck: c.opt.NoAck, Queue: c.q.opt.ID, Slot: c.slot, Away: true,
			Active: !c.ended && !c.q.opt.Arguments.SingleActive}
	}
	if c.gone {
		return Holding{Tag: c.opt.Tag, NoAck: c.opt.NoAck}
	}
	o := c.q.holding(c)
	o.Active = o.Active && !c.ended
	return o
}

// Foremost returns the tag of the consumer that has the queue to itself, or is its single active one.
func (q *Queue) Foremost() (tag string, exclusive, there bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.state == nil || !q.state.exclusive && !q.state.config.SingleActive {
		return "", false, false
	}
	for _, c := range q.consumers {
		if c != nil && c.opt.Sink != nil && !c.ended && q.holding(c).Active {
			return c.opt.Tag, q.state.exclusive, true
		}
	}
	return "", false, false
}

// holding is Holding of a consumer that is not gone. Called with the mutex.
func (q *Queue) holding(c *Consumer) Holding {
	h := q.state.holders[c.slot]
	o := Holding{Tag: c.opt.Tag, Slot: c.slot, Queue: q.opt.ID, Prefetch: h.prefetch, Unacked: h.count, NoAck: h.noAck, Active: !h.passive || h.yields, Ready: h.wants() && !c.full, Rejected: int(c.rejects), Timeout: time.Duration(q.state.timeoutFor(h))}
	if h.level != nil {
		o.Priority = h.level.priority
	}
	o.Drained = !h.noAck && h.prefetch > 0 && h.count >= h.prefetch || h.shared.on && !h.open && !c.full && c.started
	if c.full {
		o.Stalled = q.wall(c.fullAt)
	}
	if oldest := h.first(1, h.sent); oldest > 0 {
		o.Oldest, o.Since = h.seq(oldest), q.sentBefore(h, oldest)
	}
	return o
}

// sentBefore returns when a delivery was sent, or a little later; zero: that is not known
// yet.
func (q *Queue) sentBefore(h *holder, id uint64) time.Time {
	for i := range h.sentMarks.n {
		if m := h.sentMarks.at(i); m.id >= id {
			return q.wall(m.at)
		}
	}
	return time.Time{}
}

// behind sets o.Behind and o.BehindSince.
func (q *Queue) behind(o *Situation) {
	s := q.state
	if s.timed == 0 || s.ready == 0 || s.config.ExpireAnywhere || s.config.Stream {
		return
	}
	now, first, n := int64(o.Now.Sub(q.epoch)), int64(noDeadline), 0
	s.ahead(func(seq uint64) bool {
		if e := s.index.entry(seq); e != nil && s.isReady(seq) {
			if d := s.index.deadline(seq, e); d <= now {
				o.Behind++
				first = min(first, d)
			}
		}
		n++
		return n < behindMost
	})
	if o.Behind > 0 {
		o.BehindSince = q.wall(first)
	}
}
