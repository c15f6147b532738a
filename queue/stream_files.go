package queue

import "sync/atomic"

// An unreplicated stream logs which offsets its segment files have. Recovery could otherwise take a missing oldest
// file for retention, and reuse the offsets of a missing newest file. The logged range is never wider than the files:
// its end is logged after a flush, and its start is durable before a file is deleted. A replica has both offsets in
// its Raft state, and ignores these records.
var (
	filesStartKey = stateKey{stateFiles, "start"}
	filesEndKey   = stateKey{stateFiles, "end"}
)

// logFlushed records that the files have the retained messages below end.
func (s *streamState) logFlushed(end uint64) {
	if logged, _ := s.table.get(filesEndKey); end <= logged {
		return
	}
	if _, ok := s.table.get(filesStartKey); !ok {
		s.table.set(filesStartKey, s.store.Status().LocalStart)
	}
	s.table.set(filesEndKey, end)
}

// MayDelete implements stream.StartKeeper.
func (o storeOwner) MayDelete(start uint64, retry func()) (now bool) {
	q, s := o.q, o.q.stream
	if !q.logged || s.durableStart.Load() >= start {
		return true
	}
	isOwner := false
	q.runPass(func(*workspace) {
		if isOwner = !q.closed && s.store == o.store; isOwner {
			s.table.raise(filesStartKey, start)
		}
	})
	if !isOwner {
		return false
	}
	q.mu.Lock()
	pos := s.lastPos
	q.mu.Unlock()
	return q.opt.Log.Notify(pos, &startCommit{&s.durableStart, start, retry})
}

// startCommit resumes the deletion of files when the log has made their end durable.
type startCommit struct {
	durable *atomic.Uint64
	start   uint64
	retry   func()
}

// OnDurable is called by the log. It does not take the queue's mutex.
func (c *startCommit) OnDurable(uint64) {
	c.durable.Store(c.start)
	c.retry()
}
