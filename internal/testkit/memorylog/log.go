// Package memorylog stands in for Raft in the unit tests of replicated queues.
package memorylog

import (
	"encoding/binary"
	"errors"
	"sync"

	"github.com/leveretmq/leveret/queue"
)

// Log is an in-memory stand-in for the replicated log of one queue. It outlives leaders: each
// new leader rebuilds its queue.Queue from the Log with Restore.
type Log struct {
	mu      sync.Mutex // guards the fields below
	leader  *LeaderLog
	end     uint64 // position of the next append
	records map[uint64]record
	history []any // record positions (uint64) and controlRecords, in append order
}

type record struct {
	index   uint64
	flags   uint8
	attr    []byte
	payload []byte
}

type controlRecord struct {
	kind uint8
	x, y uint64
}

// firstPosition is the position of the first append. Lower positions have special meanings in
// package queue.
const firstPosition = 1 << 32

// New returns an empty log.
func New() *Log { return &Log{end: firstPosition, records: map[uint64]record{}} }

// Lead starts a new leadership. Later appends by the previous leader are discarded.
func (l *Log) Lead() *LeaderLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leader = &LeaderLog{l}
	return l.leader
}

// Restore replays the log into a new queue.
func (l *Log) Restore(q *queue.Queue) {
	l.restore(q)
	q.FinishRestore(true)
}

func (l *Log) restore(q *queue.Queue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, x := range l.history {
		switch x := x.(type) {
		case uint64:
			if r, ok := l.records[x]; ok {
				q.Restore(x, uint32(len(r.payload)), r.flags, r.index, r.attr)
			}
		case controlRecord:
			if x.kind == queue.ControlSettle {
				q.RestoreSettled(x.x, x.y)
			} else {
				q.RestoreControl(x.kind, x.x, x.y)
			}
		}
	}
}

// LeaderLog is the queue.Log of one leader.
type LeaderLog struct{ *Log }

var errNoRecord = errors.New("the log has no such record")

// Begin implements queue.Log.
func (l *LeaderLog) Begin() queue.Append { return &pendingAppend{leadership: l} }

// Cached implements queue.Log.
func (l *LeaderLog) Cached(pos uint64, _ uint32, dst []byte) ([]byte, bool) {
	dst, err := l.Read(pos, 0, dst)
	return dst, err == nil
}

// Read implements queue.Log.
func (l *LeaderLog) Read(pos uint64, _ uint32, dst []byte) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.records[pos]
	if !ok {
		return dst, errNoRecord
	}
	return append(dst, r.payload...), nil
}

// ReadBatch implements queue.Log.
func (l *LeaderLog) ReadBatch(pos []uint64, _ []uint32, dst []byte, visit func(i int, payload []byte)) error {
	for i := range pos {
		p, err := l.Read(pos[i], 0, dst[:0])
		if err != nil {
			return err
		}
		visit(i, p)
	}
	return nil
}

// Notify implements queue.Log. Appends by the current leader are durable immediately, and those of
// a former leader never become durable.
func (l *LeaderLog) Notify(uint64, interface{ OnDurable(uint64) }) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader == l
}

// pendingAppend implements queue.Append.
type pendingAppend struct {
	leadership *LeaderLog
	size       uint64
	offsets    []uint64 // of each record, relative to the start of the append
	records    []record
	order      []any // indexes into records (int) and controlRecords, in order
	released   []uint64
}

// Store implements queue.Append.
func (e *pendingAppend) Store(refs []uint64, flags uint8, attr, route, props, body []byte) uint64 {
	payload := binary.LittleEndian.AppendUint32(append([]byte(nil), route...), uint32(len(props)))
	payload = append(append(payload, props...), body...)
	rel := e.size
	e.offsets, e.order = append(e.offsets, rel), append(e.order, len(e.records))
	e.records = append(e.records, record{refs[1], flags, append([]byte(nil), attr...), payload})
	e.size += uint64(len(payload)) + 1
	return rel
}

// Control implements queue.Append.
func (e *pendingAppend) Control(kind uint8, _, x, y uint64) {
	e.order = append(e.order, controlRecord{kind, x, y})
}

// Release implements queue.Append.
func (e *pendingAppend) Release(pos uint64, _ uint32) { e.released = append(e.released, pos) }

// Commit implements queue.Append.
func (e *pendingAppend) Commit() (base uint64) {
	l := e.leadership.Log
	l.mu.Lock()
	defer l.mu.Unlock()
	base = l.end
	if l.leader != e.leadership {
		return base
	}
	l.end += e.size + 1
	for _, x := range e.order {
		if i, ok := x.(int); ok {
			l.records[base+e.offsets[i]] = e.records[i]
			x = base + e.offsets[i]
		}
		l.history = append(l.history, x)
	}
	for _, pos := range e.released {
		delete(l.records, pos)
	}
	return base
}
