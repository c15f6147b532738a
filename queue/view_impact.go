package queue

import "time"

// Surplus returns the number of messages that Configure(s) would remove at the time now, because
// they exceed a length limit or the retention of a stream. It changes nothing. For a limit in bytes it assumes that
// messages leave oldest first, so the result for a priority queue is an estimate.
//
// afterRequeue is how many more it would remove if all unacknowledged messages were requeued, beyond those that the
// current limit would.
func (q *Queue) Surplus(s *Settings, now time.Time) (n, afterRequeue int) {
	if q.stream != nil {
		return q.streamSurplus(s, now), 0
	}
	n = q.lengthSurplus(s.limit(), false)
	if _, unacked, _ := q.Counts(); unacked > 0 && s.limit() != nil {
		current := q.Settings()
		afterRequeue = max(0, q.lengthSurplus(s.limit(), true)-q.lengthSurplus(current.limit(), true)-n)
	}
	return n, afterRequeue
}

// ParksDeadLetters reports whether a dead letter that no queue accepts is parked, rather than dropped.
func (s *Settings) ParksDeadLetters() bool {
	return s.DeadLetterExchange != nil && !s.asksForAtMostOnce()
}

// Load is a number of messages and the size of their bodies.
type Load struct {
	Messages int
	Bytes    int64
}

// Receive predicts how the length limit in s treats dead letters of equal size from a queue with the settings from. It
// adds those that it accepts to ready. displaced is the number of messages that they push out of a drop-head queue.
func (s *Settings) Receive(ready *Load, letters Load, from *Settings) (refused, displaced int) {
	l := s.limit()
	if l == nil || letters.Messages == 0 {
		return 0, 0
	}
	size := letters.Bytes / int64(letters.Messages)
	room := max(0, min(int64(letters.Messages), l.Length-int64(ready.Messages), (l.Bytes-ready.Bytes)/max(size, 1)))
	ready.Messages, ready.Bytes = ready.Messages+int(room), ready.Bytes+room*size
	switch excess := letters.Messages - int(room); {
	case l.Overflow == DropHead:
		return 0, excess
	case l.Overflow == RejectPublishDLX && s.DeadLetterExchange != nil && !from.asksForAtLeastOnce():
		return 0, 0 // the target dead-letters them again
	default:
		return excess, 0
	}
}

// lengthSurplus returns the number of ready messages that the limit l, which may be nil, would remove. With
// requeued, the unacknowledged messages count as ready.
func (q *Queue) lengthSurplus(l *Limit, requeued bool) int {
	if l == nil || l.Overflow != DropHead {
		return 0
	}
	q.mu.Lock()
	ready, bytes := q.state.ready, q.state.readyBytes
	if s := q.state; requeued {
		ready, bytes = ready+s.unacked, q.live.bytes-s.delayedBytes-s.leavingBytes
	}
	q.mu.Unlock()
	n := 0
	for after, more := uint64(0), true; more && bytes > l.Bytes; {
		q.mu.Lock() // released between steps, so that a long queue keeps delivering
		for range maxAnnotateStep {
			seq, e := q.state.index.nextLive(after + 1)
			if more = e != nil; !more || bytes <= l.Bytes {
				break
			}
			if after = seq; e.meta&statusMask == statusReady || requeued && e.meta&statusMask == statusUnacked {
				n, bytes = n+1, bytes-e.bodySize()
			}
		}
		q.mu.Unlock()
	}
	return int(max(int64(n), int64(ready)-l.Length))
}

// streamSurplus implements Surplus for a stream, which removes whole segments.
func (q *Queue) streamSurplus(s *Settings, now time.Time) int {
	store := q.StreamStore()
	if store == nil {
		return 0
	}
	before, expired := store.Status().Start, store.Expired
	q.mu.Lock()
	if a := q.stream.archive; a != nil {
		expired = a.Expired
	}
	q.mu.Unlock()
	after, _ := expired(q.retention(s).At(now))
	return int(after - before)
}

// StricterKeys returns the policy keys whose values in s can remove messages that the settings old
// keep, now or later.
func (s *Settings) StricterKeys(old *Settings) (keys []string) {
	drops := s.Overflow == "" || s.Overflow == "drop-head"
	dropped := old.Overflow == "" || old.Overflow == "drop-head"
	retried := old.Retry.active() != nil
	for _, k := range []struct {
		name       string
		isStricter bool
	}{
		{"max-length", drops && isLowerLimit(s.MaxLength, old.MaxLength)},
		{"max-length-bytes", drops && isLowerLimit(s.MaxLengthBytes, old.MaxLengthBytes)},
		{"overflow", drops && !dropped && s.limit() != nil},
		{"message-ttl", s.HasTTL && (!old.HasTTL || s.TTL < old.TTL)},
		{"expires", s.Expires > 0 && (old.Expires == 0 || s.Expires < old.Expires)},
		{"max-age", s.MaxAge > 0 && (old.MaxAge == 0 || s.MaxAge < old.MaxAge)},
		{CompactionKey, s.StreamLimits().Compacted && !old.StreamLimits().Compacted},
		// Without a delivery limit, a default may apply: the node's, or that of delayed retry. It only dead-letters.
		{"delivery-limit", isLowerLimit(s.DeliveryLimit, old.DeliveryLimit) ||
			s.DeliveryLimit == nil && s.DeadLetterExchange != nil &&
				(old.DeliveryLimit != nil && *old.DeliveryLimit < 0 || s.Retry.active() != nil && !retried)},
		{"message-deduplication", s.Dedup.mayDropMore(old.Dedup)},
		{"cancel-by-publish", s.Work != nil && s.Work.CancelByPublish && (old.Work == nil || !old.Work.CancelByPublish)},
		{"history-stream", old.Work != nil && old.Work.HistoryStream != "" &&
			(s.Work == nil || s.Work.HistoryStream == "")},
		{"dead-letter-exchange", s.DeadLetterExchange == nil && old.DeadLetterExchange != nil},
		{"dead-letter-strategy", !s.asksForAtLeastOnce() && old.asksForAtLeastOnce() ||
			s.DeadLetterExchange != nil && s.asksForAtMostOnce() && !old.asksForAtMostOnce()},
	} {
		if k.isStricter {
			keys = append(keys, k.name)
		}
	}
	return keys
}

// isLowerLimit reports whether limit is stricter than old. Nil and negative values mean no limit.
func isLowerLimit(limit, old *int64) bool {
	return limit != nil && *limit >= 0 && (old == nil || *old < 0 || *limit < *old)
}
