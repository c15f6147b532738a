package queue

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/stream"
)

// An unreplicated stream owns the log records of the messages that its Store has not flushed. When
// the Store has flushed them, the stream releases them and logs a ControlCut. A crash between the two
// steps leaves the messages in both places, and recovery then cuts them.

// streamRecords locates the records of an unreplicated stream's messages in the log.
type streamRecords struct {
	countedStart uint64 // the removal of the messages before this offset is counted, or preceded recovery

	records []loggedRecord // ascending
	// unresolved is how many of the last records are in the current append. Their positions are
	// relative to it.
	unresolved int
	// staleFiles is set during recovery while the stream's last record is a tombstone. A message is
	// durable in the log before it reaches a file, so all files then predate the deletion.
	staleFiles bool
	// durableStart is a value of filesStartKey that is known to be durable. It needs no lock.
	durableStart atomic.Uint64
}

// loggedRecord is the record of a message or of a batch.
type loggedRecord struct {
	entry
	offset uint64
	time   int64
	count  uint32 // the number of messages of a batch; 0 for a single AMQP 0-9-1 message
}

// place sets the position of the newest record, relative to the current append.
func (s *streamRecords) place(rel uint64) {
	if n := len(s.records); n > 0 { // a replicated stream has none
		s.records[n-1].loc = rel
		s.unresolved++
	}
}

// resolveRecords completes the positions from place, once the append is at base.
func (s *streamRecords) resolveRecords(base uint64) {
	for i := len(s.records) - s.unresolved; i < len(s.records); i++ {
		s.records[i].loc += base
	}
	s.unresolved = 0
}

// search returns the index of the first record at or after offset.
func (s *streamRecords) search(offset uint64) (i int, found bool) {
	return slices.BinarySearchFunc(s.records, offset, func(r loggedRecord, offset uint64) int {
		return cmp.Compare(r.offset, offset)
	})
}

// entryOf returns the location of the record with the given log index, or nil.
func (s *streamState) entryOf(index uint64) *entry {
	if r := s.table.byIndex[index]; r != nil {
		return &r.entry
	}
	if i, found := s.search(index - 1); found {
		return &s.records[i].entry
	}
	return nil
}

// visitLive calls visit for each record that an unreplicated stream has in the log.
func (s *streamState) visitLive(visit func(pos uint64, size uint32)) {
	for i := range s.records {
		visit(s.records[i].loc, s.records[i].size)
	}
	for _, r := range s.table.byIndex {
		if r.loc != 0 {
			visit(r.loc, r.size)
		}
	}
}

// storeOwner is the stream.Owner of an unreplicated stream.
type storeOwner struct {
	q     *Queue
	store *stream.Store
}

// Flushed implements stream.Owner.
func (o storeOwner) Flushed(end uint64) { o.q.runPass(func(w *workspace) { o.q.cutRecords(w, end) }) }

// Corrupt implements stream.Owner. No other copy exists, so the messages are lost.
func (o storeOwner) Corrupt(offset uint64, err error) (lost bool) {
	if !o.store.KnowsDamage(offset) { // waiting readers retry
		o.q.runPass(func(*workspace) { o.q.reportCorrupt(offset, err) })
	}
	return true
}

func (q *Queue) reportCorrupt(offset uint64, err error) {
	q.counters.Corrupt++
	q.tasks.corrupt = append(q.tasks.corrupt, readFailure{offset + 1, 0, err})
}

// cutRecords removes the records below the offset end from the log.
func (q *Queue) cutRecords(w *workspace, end uint64) {
	s := q.stream
	if q.closed {
		return
	}
	s.logFlushed(end)
	n, _ := s.search(end)
	if n == 0 {
		return
	}
	for _, r := range s.records[:n] {
		w.append().Release(r.loc, r.size)
	}
	w.append().Control(ControlCut, q.opt.ID, end, 0)
	if s.records = slices.Delete(s.records, 0, n); len(s.records) == 0 {
		s.records = nil
	}
}

// restoreRecord implements Restore for a stream.
func (s *streamState) restoreRecord(at entry, index uint64, attr []byte) {
	s.staleFiles = false
	if e := s.entryOf(index); e != nil { // the cleaner has copied the record
		e.loc = at.loc
		return
	}
	if index >= auxIndexBase {
		s.table.restore(at, index, attr)
		return
	}
	a := parseAttribute(attr)
	i, _ := s.search(index - 1)
	s.records = slices.Insert(s.records, i, loggedRecord{at, index - 1, a.time, a.count})
	s.end = max(s.end, index-1+uint64(max(a.count, 1)))
}

// restoreSettled implements RestoreSettled for a stream. Messages leave a stream only from its
// start, so everything up to the sequence number to is gone.
func (s *streamState) restoreSettled(from, to uint64) {
	if from >= auxIndexBase {
		delete(s.table.byIndex, from) // a state record is settled alone
		return
	}
	n, _ := s.search(to)
	s.records, s.end = s.records[n:], max(s.end, to)
}

// restoreStream implements FinishRestore for a stream.
func (q *Queue) restoreStream(w *workspace) {
	s := q.stream
	s.table.finishRestore()
	restoreProducers(q, w)
	s.reportOffsets(q)
	s.restoreRanges()
	floor, _ := s.table.get(stateKey{kind: stateFloor})
	if !q.opt.Replicated {
		s.end = max(s.end, floor) // DeleteBefore may have removed every other trace of the offsets
		s.restoreOutcomes()
		q.refillStore(w, floor)
	}
	s.restoreSteps()
	s.restoreArchive()
	s.store.Trim(floor)
	if start, ok := s.table.get(stateKey{kind: stateStart}); q.opt.Replicated && (!ok || start < floor) {
		// With this record, a replica can tell a missing first file from one that retention deleted.
		s.table.set(stateKey{kind: stateStart}, s.store.Status().LocalStart)
	}
	s.active, s.countedStart = true, s.store.Status().Start
	q.Loss().repair(w)
	q.applyRetention(w)
}

// AwaitReplay replaces FinishRestore for an unreplicated stream whose records were not replayed. The
// stream refuses publishes, so that the next start finds the records unchanged. Offsets that it tracks
// meanwhile get log indexes above lastState, the highest index of those state records.
func (q *Queue) AwaitReplay(lastState uint64) {
	q.stream.failed, q.stream.table.lastIndex = true, lastState
}

// refillStore passes the records in the log to the Store of an unreplicated stream. It is the one
// place where the queue reads from disk with its mutex held; no client can use the queue yet.
func (q *Queue) refillStore(w *workspace, floor uint64) {
	s := q.stream
	s.store.SetOwner(nil) // a flush must not wait for the queue's mutex
	defer s.store.SetOwner(storeOwner{q, s.store})
	if s.staleFiles { // a crash has interrupted the deletion; like any queue, the stream is empty then
		s.store.Trim(s.end)
		_ = s.store.Flush() // after an error, a worker retries and logs it
	}
	start, known := s.table.get(filesStartKey)
	flushed, _ := s.table.get(filesEndKey)
	if start, s.end = max(start, floor), max(s.end, flushed); known {
		s.store.Trim(start)
	}
	for _, r := range s.records {
		if !known && s.store.Status().Segments == 0 { // retention has removed the earlier messages
			s.store.Trim(s.jumps.FirstOf(r.offset))
		}
		err := RefillStore(s.store, q.opt.Log.Read, r.loc, r.size, r.offset, r.time, r.count)
		if err != nil && !errors.Is(err, stream.ErrGap) && !stream.IsCorrupt(err) {
			q.reportCorrupt(r.offset, fmt.Errorf("the stream refuses publishes until the node restarts: %w", err))
			s.failed = true
			return
		}
		if stream.IsCorrupt(err) { // Expect judges the gaps
			q.reportCorrupt(r.offset, err)
		}
		s.store.Commit(s.end)
		s.store.Stores().Wait(nil)
	}
	status := s.store.Status()
	if !known {
		start = status.LocalStart
	}
	if !known && status.Segments == 0 {
		s.store.Trim(s.end)
	} else if !s.store.Expect(start, s.end) {
		for _, d := range s.store.Damage() {
			q.reportCorrupt(d.First, stream.DamageError{Range: d})
		}
	}
	s.lastTime = status.Newest
	q.cutRecords(w, status.Flushed)
}

// RefillStore appends a record in the log to store after a restart, unless the Store has it. count is
// 0 for a single AMQP 0-9-1 message. If the record is corrupt, the Store records its messages as lost.
func RefillStore(store *stream.Store, read func(pos uint64, size uint32, dst []byte) ([]byte, error),
	pos uint64, size uint32, offset uint64, ms int64, count uint32) error {
	if offset+uint64(max(count, 1)) <= store.Status().End {
		return nil
	}
	r := stream.Record{Offset: offset, Time: ms, Count: max(count, 1), IsBatch: count > 0}
	payload, err := read(pos, size, nil)
	switch {
	case err == nil:
		r.Route, r.Props, r.Body = SplitPayload(payload)
	case stream.IsCorrupt(err):
		r = (&stream.Batch{Offset: offset, Time: ms, Count: r.Count, Format: stream.FormatLost}).Record(nil)
	default:
		return err
	}
	return errors.Join(err, store.Append(&r))
}
