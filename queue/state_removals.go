package queue

// Removal is a way in which a message leaves a queue without a consumer's acknowledgement. Each such message is
// counted once, when its fate is decided: a dead letter only after its targets have accepted it or it was dropped.
type Removal uint8

// The first four values are the deadLetterReasons, for dead letters that their targets have accepted.
const (
	removedByMove Removal = Removal(reasonDeliveryLimit) + 1 + iota
	removedByPurge
	removedByRetention
	removedWithQueue
	deadLetterUnroutable
	DeadLetterRefused    // a target was full
	DeadLetterCycle      // every target would have closed a cycle
	DeadLetterUnreadable // the message could not be decoded
	removalEnd
)

// RemovalCounters is the part of Counters that the state machine keeps; see Counters.Removals.
type RemovalCounters struct {
	DeadLettered         DeadLetterCounts // counted when dead-lettering starts, as in RabbitMQ
	DeadLettersConfirmed uint64           // at-least-once dead letters that their targets accepted
	removed              [removalEnd]uint64
}

// Removed returns the number of messages that have left in one way.
func (c *RemovalCounters) Removed(how Removal) uint64 { return c.removed[how] }

func (c *RemovalCounters) add(o *RemovalCounters) {
	c.DeadLettered.add(&o.DeadLettered)
	c.DeadLettersConfirmed += o.DeadLettersConfirmed
	for i, n := range o.removed {
		c.removed[i] += n
	}
}

// needRemovals returns the counters, and creates them on first use, which most queues never reach.
func (s *state) needRemovals() *RemovalCounters {
	if s.removals == nil {
		s.removals = new(RemovalCounters)
	}
	return s.removals
}

func (s *state) countRemoval(how Removal, n uint64) { s.needRemovals().removed[how] += n }
