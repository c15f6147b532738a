package queue

// Counters holds a queue's totals since it was created.
type Counters struct {
	TrafficCounters
	RemovalCounters
}

// RemovalCount is the number of messages that have left for one reason without a consumer's acknowledgement.
type RemovalCount struct {
	Reason              string
	Dropped             uint64
	Forwarded           uint64 // dead-lettered or moved, and accepted by their targets
	CanDrop, CanForward bool   // whether the reason has that outcome
}

// Removals accounts for every message that the queue has accepted, and that was neither acknowledged nor is still
// stored. It always returns the same reasons in the same order.
func (c *Counters) Removals() [14]RemovalCount {
	either := func(why deadLetterReason) RemovalCount {
		return RemovalCount{why.String(), c.DeadLettered[0][why-1], c.removed[why], true, true}
	}
	dropped := func(reason string, n uint64) RemovalCount { return RemovalCount{reason, n, 0, true, false} }
	return [...]RemovalCount{
		either(reasonRejected), either(reasonExpired), either(reasonMaxLength), either(reasonDeliveryLimit),
		dropped("dead_letter_unroutable", c.removed[deadLetterUnroutable]),
		dropped("dead_letter_refused", c.removed[DeadLetterRefused]),
		dropped("dead_letter_cycle", c.removed[DeadLetterCycle]),
		dropped("unreadable", c.removed[DeadLetterUnreadable]),
		dropped("purged", c.removed[removedByPurge]),
		dropped("cancelled", c.Cancelled),
		dropped("duplicate", c.Deduplicated),
		dropped("retention", c.removed[removedByRetention]),
		dropped("queue_deleted", c.removed[removedWithQueue]),
		{Reason: "moved", Forwarded: c.removed[removedByMove], CanForward: true},
	}
}

// TrafficCounters is the part of Counters that the Queue keeps.
type TrafficCounters struct {
	Published        uint64
	Delivered        uint64 // to consumers and by basic.get, redeliveries included
	NoAck            uint64 // part of Delivered: to no-ack consumers
	Gets             uint64 // part of Delivered: by basic.get with acknowledgement
	GetsNoAck        uint64 // part of Delivered: by basic.get with no-ack
	GetsEmpty        uint64 // basic.get calls that found no message; not part of Delivered
	Redelivered      uint64
	Acknowledged     uint64
	Settled          uint64 // messages removed: acknowledged, rejected, dropped, expired or purged
	DeadLetters      uint64
	Deduplicated     uint64           // publishes that were duplicates
	Corrupt          uint64           // stored bodies that could not be read
	InvalidSchedules uint64           // schedule headers that were not a time, or more than ten years ahead
	GroupRefused     uint64           // publishes refused because of group-max-length or MaxGroups
	Cancelled        uint64           // messages cancelled by their ID
	HistoryCopied    uint64           // finished messages that the history stream has stored
	HistoryDropped   uint64           // finished messages that got no copy; see MaxPendingHistory
	Link             ConsumerCounters // consumers with link credit
	SelfCounted      ConsumerCounters // other consumers with ConsumerOptions.SelfCounted
}

// ConsumerCounters holds the part of the Counters with the same names that belongs to one kind of consumers.
type ConsumerCounters struct{ Delivered, NoAck, Redelivered, Acknowledged uint64 }

// Add adds the counters in o to c.
func (c *Counters) Add(o *Counters) {
	c.Published += o.Published
	c.Delivered += o.Delivered
	c.NoAck += o.NoAck
	c.Gets += o.Gets
	c.GetsNoAck += o.GetsNoAck
	c.GetsEmpty += o.GetsEmpty
	c.Redelivered += o.Redelivered
	c.Acknowledged += o.Acknowledged
	c.Settled += o.Settled
	c.DeadLetters += o.DeadLetters
	c.Deduplicated += o.Deduplicated
	c.Corrupt += o.Corrupt
	c.RemovalCounters.add(&o.RemovalCounters)
	c.InvalidSchedules += o.InvalidSchedules
	c.GroupRefused += o.GroupRefused
	c.Cancelled += o.Cancelled
	c.HistoryCopied += o.HistoryCopied
	c.HistoryDropped += o.HistoryDropped
	c.Link.add(o.Link)
	c.SelfCounted.add(o.SelfCounted)
}

func (c *ConsumerCounters) add(o ConsumerCounters) {
	c.Delivered += o.Delivered
	c.NoAck += o.NoAck
	c.Redelivered += o.Redelivered
	c.Acknowledged += o.Acknowledged
}

// Stats is a snapshot of a queue's statistics. As in RabbitMQ, byte counts cover message bodies
// only. After a restart they may also include routes and properties, because the log records the
// body size only for queues with max-length-bytes.
type Stats struct {
	Counters
	Ready, Unacked, Leaving, Consumers int   // see the package comment for the statuses
	Delayed                            int   // messages waiting for a delayed retry or their due time
	WaitingDeadLetters                 int   // part of Parked: the dead letters of the at-least-once strategy
	Paused                             bool  // see Queue.Pause
	Persistent                         int   // messages that survive a restart
	Segments                           int   // number of segments of a stream
	ReadyBytes                         int64 // size of the ready messages
	Bytes                              int64 // size of all messages
	PersistentBytes                    int64 // size of the messages that survive a restart
	ArenaBytes                         int64 // memory used for messages that are not in the log
	// Next is the next sequence number. Oldest and OldestUnacked are the sequence numbers of the
	// oldest message and the oldest unacknowledged message, or 0 if there is none or the queue is a
	// stream.
	Next, Oldest, OldestUnacked uint64
	DeliveryLimit               int64 // how often a message may be requeued; negative means no limit
	// Workload is the work that consumers could have: the unacknowledged messages, plus the ready ones that the limits
	// and groups release within a second. Users know it as messages_deliverable. It is 0 for a stream.
	Workload int `json:",omitzero"`
	// Parked is part of Leaving. Apart from WaitingDeadLetters, it is no part of Persistent, Bytes, PersistentBytes and
	// Oldest, because those messages are gone as far as clients can tell.
	Parked ParkedStats `json:",omitzero"`
	Work   *WorkStats  `json:",omitempty"` // nil if the queue uses no work queue feature
}

// Length returns what RabbitMQ calls "messages": the messages that are ready or unacknowledged, or wait for a retry
// or for an at-least-once target. Autoscalers read it, so it leaves out scheduled messages.
func (s *Stats) Length() int {
	n := s.Ready + s.Unacked + s.Delayed + s.WaitingDeadLetters
	if s.Work != nil {
		n -= s.Work.Scheduled
	}
	return n
}

// Stored returns the number of messages in any state: ready, unacknowledged, scheduled, parked, or waiting for a
// retry, to be dead-lettered or to be copied to the history stream. Only if it is 0 does the deletion of the queue lose
// nothing.
func (s *Stats) Stored() int {
	n := s.Ready + s.Unacked + s.Delayed + s.Leaving
	if s.Work != nil {
		n += s.Work.PendingHistory
	}
	return n
}

// DeadLettering returns what RabbitMQ calls "messages_dlx": the dead letters on their first attempt, and
// WaitingDeadLetters.
func (s *Stats) DeadLettering() int { return s.Leaving - s.Parked.Messages + s.WaitingDeadLetters }

// Stats returns the queue's current statistics.
func (q *Queue) Stats() Stats {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.stats()
}

// stats is Stats for callers that hold q.mu.
func (q *Queue) stats() Stats {
	s := q.state
	if q.stream != nil {
		n, status := q.stream.length(), q.stream.store.Status()
		return Stats{Counters: q.allCounters(), Ready: n, Consumers: s.consumerCount, Persistent: n,
			Segments: status.Segments, ReadyBytes: status.Bytes, Bytes: status.Bytes, PersistentBytes: status.Bytes,
			ArenaBytes: int64(status.Buffered)}
	}
	oldest, unacked := s.oldest()
	stats := Stats{
		Counters: q.allCounters(), Consumers: s.consumerCount, Paused: s.rotation.paused,
		Ready: s.ready, Unacked: s.unacked, Leaving: s.leaving, Delayed: s.delayed, Persistent: q.live.persistent,
		ReadyBytes: s.readyBytes, Bytes: q.live.bytes, PersistentBytes: q.live.persistentBytes,
		ArenaBytes: q.arena.allocated, Next: s.index.tail, Oldest: oldest, OldestUnacked: unacked,
		DeliveryLimit: s.config.DeliveryLimit, Work: q.workStats(), Workload: workloadOf(q),
	}
	hidden, hiddenBytes := s.parked.hidden(&s.config)
	if stats.Bytes -= hiddenBytes; s.parked != nil {
		stats.Parked, stats.WaitingDeadLetters = s.parked.ParkedStats, s.parked.Messages-hidden
	}
	if s.work != nil { // finished messages and cancellation requests are no longer messages of the queue
		stats.Leaving -= s.work.retained
		stats.Bytes -= s.work.retainedBytes
	}
	if s.work != nil || hidden > 0 {
		stats.Persistent = min(stats.Persistent, stats.Ready+stats.Unacked+stats.Leaving+stats.Delayed-hidden)
		stats.PersistentBytes = min(stats.PersistentBytes, stats.Bytes)
	}
	return stats
}

// allCounters returns the queue's totals. q.mu must be held.
func (q *Queue) allCounters() Counters {
	// Retention, the archive and the replica all trim the Store, so only its start tells what a stream has lost.
	if s := q.stream; s != nil && s.active && !q.closed {
		if start := s.store.Status().Start; start > s.countedStart {
			q.state.countRemoval(removedByRetention, s.jumps.Messages(s.countedStart, start))
			s.countedStart = start
		}
	}
	c := Counters{TrafficCounters: q.counters}
	if r := q.state.removals; r != nil {
		if c.RemovalCounters = *r; r.times != nil {
			c.times = new(*r.times)
		}
	}
	return c
}

// queueStats holds the statistics that the state machine does not track.
type queueStats struct {
	counters TrafficCounters
	live     liveTotals
}

// liveTotals holds totals over all messages in a queue, in any status.
type liveTotals struct {
	bytes, persistentBytes int64
	persistent             int
}

// add updates the totals for one message. n is 1 when it is added and -1 when it is removed.
func (l *liveTotals) add(n int, size, meta uint32) {
	bytes := int64(n) * bodySize(size, meta)
	l.bytes += bytes
	if meta&metaPersistent != 0 {
		l.persistent += n
		l.persistentBytes += bytes
	}
}

// countDeliveries counts the deliveries that the sink of c has accepted.
func (s *queueStats) countDeliveries(c *Consumer, ds []Delivery) {
	n := ConsumerCounters{Delivered: uint64(len(ds))}
	if c.opt.NoAck {
		n.NoAck = n.Delivered
	}
	for i := range ds {
		if ds[i].Redelivered {
			n.Redelivered++
		}
	}
	s.counters.Delivered += n.Delivered
	s.counters.NoAck += n.NoAck
	s.counters.Redelivered += n.Redelivered
	s.counters.addPart(&c.opt, n)
}

// addPart adds n to the part of the counters that a consumer belongs to, if there is one.
func (c *TrafficCounters) addPart(o *ConsumerOptions, n ConsumerCounters) {
	if o.Credit {
		c.Link.add(n)
	} else if o.SelfCounted {
		c.SelfCounted.add(n)
	}
}

// countGet counts a delivery by basic.get.
func (s *queueStats) countGet(noAck, redelivered bool) {
	s.counters.Delivered++
	if noAck {
		s.counters.GetsNoAck++
	} else {
		s.counters.Gets++
	}
	if redelivered {
		s.counters.Redelivered++
	}
}

// DedupBytes estimates the memory of a queue's deduplication keys, from their number.
func DedupBytes(q *Queue) int64 {
	const seenBytes, queuedBytes, windowBytes = 96, 40, 40 // seenBytes includes the key
	q.mu.Lock()
	defer q.mu.Unlock()
	d := q.state.dedup
	if d == nil {
		return 0
	}
	return seenBytes*int64(len(d.seen)) + queuedBytes*int64(len(d.keys)) + windowBytes*int64(d.window.n)
}
