package queue

import (
	"encoding/binary"
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/stream"
)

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

// KeepStart implements stream.StartKeeper.
func (o storeOwner) KeepStart(start uint64, retry func()) (durable uint64) {
	q, s := o.q, o.q.stream
	if !q.logged || s.durableStart.Load() >= start {
		return start
	}
	isOwner := false
	q.runPass(func(*workspace) {
		if isOwner = !q.closed && s.store == o.store; isOwner {
			s.table.raise(filesStartKey, start)
		}
	})
	if !isOwner {
		return 0
	}
	q.mu.Lock()
	pos := s.lastPos
	q.mu.Unlock()
	if q.opt.Log.Notify(pos, &startCommit{&s.durableStart, start, retry}) {
		s.durableStart.Store(start)
	}
	return s.durableStart.Load()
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

// acceptedPrefix and an offset name the record of damage that an operator has accepted. Its value is the end.
const acceptedPrefix = "lost"

func (v *stateValue) acceptedDamage() (d stream.Range, ok bool) {
	first, ok := strings.CutPrefix(v.name, acceptedPrefix)
	if v.kind != stateFiles || !ok || len(first) != 8 {
		return d, false
	}
	return stream.Range{First: binary.LittleEndian.Uint64([]byte(first)), End: v.value}, true
}

// AcceptDamage implements stream.LocalLeader. It also drops the decisions on messages that are no longer retained.
func (c *streamSession) AcceptDamage(d stream.Range, done func(error)) {
	c.run(func(w *workspace) bool {
		t, start := &c.q.stream.table, c.store.Status().Start
		c.confirmLeadership(w)
		for _, r := range t.byKey {
			if old, ok := r.acceptedDamage(); ok && old.End <= start {
				t.remove(r)
			}
		}
		key := stateKey{stateFiles, string(binary.LittleEndian.AppendUint64([]byte(acceptedPrefix), d.First))}
		end, _ := t.get(key)
		t.set(key, max(end, d.End))
		return true
	}, func(err error) {
		if err == nil {
			c.store.AcceptDamage(d)
		}
		done(err)
	})
}

// StreamFiles is what the state records of a stream say about its files.
type StreamFiles struct {
	Start uint64 // no file is needed below this offset
	End   uint64 // the files of an unreplicated stream reach this offset
	// Unneeded has the offsets whose loss an operator has accepted, and the jumps.
	Unneeded stream.Ranges
}

// Add takes the attribute of any record, and reports whether it concerns the files. A settled record does no harm,
// because these values only grow.
func (f *StreamFiles) Add(attr []byte) bool {
	if len(attr) == 0 || attr[0] != attrState {
		return false
	}
	v := parseAttribute(attr).state
	if v == nil {
		return false
	}
	switch d, accepted := v.acceptedDamage(); {
	case accepted:
		f.Unneeded = f.Unneeded.With(d)
	case v.kind == stateJump:
		f.Unneeded = f.Unneeded.With(v.jump())
	case v.stateKey == filesEndKey:
		f.End = max(f.End, v.value)
	case v.stateKey == filesStartKey || v.kind == stateStart || v.kind == stateFloor:
		f.Start = max(f.Start, v.value)
	default:
		return false
	}
	return true
}
