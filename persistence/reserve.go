package persistence

import "time"

// An append cannot be rolled back and does not wait for the disk, so its space must be guaranteed
// even if the disk is full by the time it is written. Otherwise it would block the log permanently,
// because the settles that could free space are queued after it.
//
// The preallocated files are enough for small appends, since publishers block as soon as another
// file cannot be allocated. A large append must reserve space first. The reservation is granted if
// the existing files have space for the append and also for a copy of the live records of any one
// segment. Settles and copies use the remainder.

// maxSmallAppend is the largest append that needs no Reserve. It fits in the smallest segment.
const maxSmallAppend = 768 << 10

// demandTimeout is how long a refused append keeps the disk alarm raised. A publisher that is still
// waiting asks again afterwards; one that has disconnected does not.
const demandTimeout = time.Minute

// spaceDemand is the space that a large append is waiting for.
type spaceDemand struct {
	size  int64 // in bytes, including the space for a copy
	until time.Time
}

// current returns the demanded size, or 0 if the demand has expired.
func (d *spaceDemand) current(now time.Time) int64 {
	if now.After(d.until) {
		*d = spaceDemand{}
	}
	return d.size
}

// CanFit reports whether an append of n bytes would fit if every message in the log were consumed.
// If not, waiting for Reserve to succeed is pointless.
func (l *Log) CanFit(n int) bool {
	free, err := l.files.fs.Free()
	if err != nil || n <= maxSmallAppend {
		return true
	}
	free += l.files.spareBytes()
	l.mu.Lock()
	defer l.mu.Unlock()
	free += l.segs.sizes().files - l.segs.active().size
	if l.next != nil {
		free += l.next.allocated.Load()
	}
	return 2*int64(n)+maxSmallAppend <= free // see tryGrant
}

// Reserve reserves space for a publisher's append of n bytes. If it returns true, the caller may
// append and must then call Release. If the disk has no space, Reserve calls OnFull and returns
// false, and publishers block until consumers free space. Reserve may wait for the disk and must
// not be called with a queue locked.
func (l *Log) Reserve(n int) bool {
	for !l.tryGrant(int64(n), true) {
		err := l.preallocate()
		if IsNoSpace(err) {
			return false
		}
		if err != nil { // the committer will fail the log if the error persists
			l.mu.Lock()
			defer l.mu.Unlock()
			l.reserved += int64(n)
			return true
		}
	}
	return true
}

// Release ends a reservation of n bytes, whether or not the append was made.
func (l *Log) Release(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reserved -= int64(n)
}

// tryGrant reports whether there is space for an append of n bytes. If publish is set, the space
// stays reserved until Release. If there is no space, tryGrant records the demand, except for a
// small append that is not a publisher's.
func (l *Log) tryGrant(n int64, publish bool) bool {
	spare := l.files.spareBytes()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		if publish {
			l.reserved += n
		}
		return true
	}
	need := n + max(n, l.maxSegmentLiveLocked()) + maxSmallAppend
	if l.availableLocked(n)+spare-l.reserved < need {
		if publish || n > maxSmallAppend {
			l.recordDemandLocked(need, demandTimeout)
		}
		return false
	}
	if need >= l.demand.size {
		l.demand = spaceDemand{}
	}
	if publish {
		l.reserved += n
	}
	return true
}

// recordDemandLocked records the space that a large append is waiting for. While the disk is full
// the smallest demand wins, because it can be met first. Otherwise the existing files already
// satisfy the earlier demand, which must not hide a larger one.
func (l *Log) recordDemandLocked(need int64, timeout time.Duration) {
	now := time.Now()
	if current := l.demand.current(now); current == 0 || need <= current || !l.space.isFull() {
		l.demand = spaceDemand{need, now.Add(timeout)}
	}
}

// maxSegmentLiveLocked returns the largest live size of any segment. Once that segment is the
// oldest, the cleaner must copy this much before it can reclaim anything.
func (l *Log) maxSegmentLiveLocked() (maxLive int64) {
	for _, s := range l.segs.all {
		maxLive = max(maxLive, min(s.live, s.size))
	}
	return maxLive
}

// availableLocked returns the space left for appends of n bytes if no new file can be allocated,
// not counting the spares. The rest of the active segment counts only if n bytes fit in it.
func (l *Log) availableLocked(n int64) int64 {
	left := l.segs.active().size - int64(offsetOf(l.end)) - l.footerReserve
	if left < n {
		left = 0
	}
	if l.next != nil {
		left += l.next.allocated.Load()
	}
	return left - l.unallocatedLocked()
}

// unallocatedLocked returns by how many bytes the files of unsealed segments fall short of their
// planned sizes.
func (l *Log) unallocatedLocked() (n int64) {
	for i := len(l.segs.all) - 1; i >= 0 && !l.segs.all[i].sealed; i-- {
		n += l.segs.all[i].size - l.segs.all[i].allocated.Load()
	}
	return n
}
