package queue

import "slices"

// Limit is a queue's length limit. It applies to ready messages and, if it refuses publishes, to waiting ones.
type Limit struct {
	Length   int64 // maximum number of messages
	Bytes    int64 // maximum total size of their bodies
	Overflow Overflow
}

// Overflow determines what happens when a message is published to a full queue.
type Overflow uint8

// Values of x-overflow.
const (
	DropHead         Overflow = iota // messages are dropped from the head to make space
	RejectPublish                    // the new message is refused
	RejectPublishDLX                 // the new message is refused and dead-lettered
)

// exceeded reports whether n messages with the given total body size exceed the limit.
func (l *Limit) exceeded(n int, bytes int64) bool { return int64(n) > l.Length || bytes > l.Bytes }

// wouldOverflow reports whether one more message with the given body size would exceed the limit.
// The queue must have a limit.
func (s *state) wouldOverflow(body int64) bool { return s.overflows(body, 0) }

// limitsDeadLetters reports whether pending dead letters count towards the limit, as they do in RabbitMQ. With the
// other modes, the overflow itself would add to them.
func (s *state) limitsDeadLetters() bool {
	return s.config.AtLeastOnce && s.config.Limit != nil && s.config.Limit.Overflow == RejectPublish
}

// overflows implements wouldOverflow. For a dead letter that returns to its queue, only the pending dead letters
// beyond the limit count. Publishers cannot fill that reserve, without which the full queues of a retry loop would wait
// for each other forever. The reserve is finite, because a loop through a fanout exchange multiplies messages.
func (s *state) overflows(body int64, from uint64) bool {
	n, bytes := s.ready+1, s.readyBytes+body
	if s.config.Limit.Overflow != DropHead { // drop-head sees a message only once it is due
		n, bytes = n+s.delayed, bytes+s.delayedBytes
	}
	if s.limitsDeadLetters() {
		counted, deadBytes := s.countedDeadLetters()
		dead := int64(counted)
		if l := s.config.Limit; from&fromThisQueue != 0 {
			dead, deadBytes = max(dead-l.Length, 0), max(deadBytes-l.Bytes, 0)
		}
		n, bytes = n+int(dead), bytes+deadBytes
	}
	if s.measuring && from&fromLastCopy != 0 {
		bytes = body
	}
	return s.config.Limit.exceeded(n, bytes)
}

// refuseIfFull refuses the message in c if the queue is full and rejects publishes, and reports
// whether it did. As in RabbitMQ, it does so even if a consumer is waiting. With
// reject-publish-dlx, the message is dead-lettered without ever being ready. It is not persisted,
// because the publisher receives a nack. handleRefused persists a forwarded message, though, which needs its deadline
// if a restart makes it ready.
func (s *state) refuseIfFull(c *command, deadline int64, fx *effects) bool {
	l := s.config.Limit
	if l.Overflow == DropHead || !s.overflows(bodySize(c.Size, c.Meta), c.From) {
		return false
	}
	fx.Refused, fx.Overflowed = true, true
	if l.Overflow == RejectPublishDLX && s.config.DeadLetter && !c.Kept {
		fx.Seq, _ = s.index.push(entry{c.Loc, c.Size, c.Meta&^metaPersistent | statusLeaving}, deadline)
		if deadline != noDeadline {
			s.timed++
		}
		s.leaving++
		s.leavingBytes += bodySize(c.Size, c.Meta)
		s.needRemovals().DeadLettered[s.config.strategy()][reasonMaxLength-1]++
		fx.DeadLetters = append(fx.DeadLetters, deadLetter{Seq: fx.Seq, Reason: reasonMaxLength})
	}
	return true
}

// trimToLimit dead-letters or drops messages from the head until the queue is within a drop-head
// limit. As in RabbitMQ, a priority queue thus loses its highest-priority messages first.
//
// Messages whose wait ends arrive in bursts that no publisher could slow down. Consumers therefore first take all that
// they have room for, even if that needs several commands.
func (s *state) trimToLimit(now int64, fx *effects) {
	l := s.config.Limit
	if l == nil || l.Overflow != DropHead || !l.exceeded(s.ready, s.readyBytes) {
		s.fellDue = 0
		return
	}
	room := 0
	if s.fellDue > 0 {
		if s.dispatch(now, fx); fx.More || s.awaitingClaims || slices.ContainsFunc(s.consumers, isSending) {
			return
		}
		room = min(s.roomBehindFullSinks(), int(s.fellDue), s.ready)
		s.fellDue = int32(room)
	}
	for s.ready > room && s.exceedsLimitWithout(room) {
		if len(fx.Removed)+len(fx.DeadLetters) >= maxExpireStep {
			fx.More = true
			return
		}
		seq := s.head()
		e := s.index.entry(seq)
		s.takeHead(seq, e, statusFree)
		s.deadLetterOrDrop(seq, e, reasonMaxLength, fx)
		fx.Overflowed = true
	}
	if s.timed > 0 {
		s.expire(now, fx)
	}
}

// exceedsLimitWithout reports whether the ready messages exceed the limit even if consumers take that many of them, of
// average size.
func (s *state) exceedsLimitWithout(taken int) bool {
	n, bytes := s.readyAfterCancellations()
	if taken > 0 {
		n, bytes = n-taken, bytes-s.readyBytes/int64(s.ready)*int64(taken)
	}
	if s.measuring {
		bytes = 0
	}
	return s.config.Limit.exceeded(n, bytes)
}

// maxRoom is the largest prefetch. It also bounds the room of other consumers, because a stalled one would otherwise
// suspend the length limit.
const maxRoom = 1<<16 - 1

// roomBehindFullSinks returns how many more messages consumers will take when their sockets have drained.
func (s *state) roomBehindFullSinks() (n int) {
	for _, cs := range s.consumers {
		switch {
		case cs == nil || cs.open || cs.last == cs.sent:
		case cs.hasCredit:
			n += int(min(cs.remainingCredit(), maxRoom))
		case cs.noAck || cs.prefetch == 0:
			n += maxRoom
		default:
			n += max(int(cs.prefetch)-cs.outstanding, 0)
		}
	}
	return n
}

// isSending reports whether cs may take more messages after its next doSent.
func isSending(cs *consumerState) bool { return cs != nil && cs.open && cs.last-cs.sent >= maxUnsent }
