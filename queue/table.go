package queue

import (
	"context"
	"errors"
	"slices"
)

// A table is a queue without consumers whose messages are the rows of a key-value store: a new message
// replaces the one with the same key. The queue stores and replicates them like any messages. Which
// message has which key is known only to a TableIndex, on the node that hosts or leads the queue.
//
// Until the index is loaded, the queue keeps every message. Loading passes them to the index in their
// order, so the result is the same as if the index had seen them arrive.

// TableIndex knows the keys of a table. Its methods are called with the queue's mutex held, which
// therefore can guard it. They must not call the queue or keep the Content.
type TableIndex interface {
	// Admit reports whether the table has room for a new message. If not, the queue refuses it; see
	// Batch.Refused. Messages that arrive before the index is loaded are not checked.
	Admit(c *Content) bool
	// Add records the message seq. It returns the message that seq replaces, or 0, and whether seq
	// itself must be kept. The queue removes the others in the same append.
	Add(seq uint64, c *Content) (replaced uint64, keep bool)
}

// ErrTableClosed means that the queue of a table was deleted, closed or converted.
var ErrTableClosed = errors.New("the table's queue is closed")

// LoadTable passes the stored messages to index, and from then on every new one. It may block on disk
// I/O. If a message is unreadable, LoadTable calls retry, and reads it again if that returns true. Otherwise it
// skips the message. It returns the number of skipped messages.
func (q *Queue) LoadTable(ctx context.Context, index TableIndex, retry func() bool) (unreadable int, err error) {
	var rows []BrowsedMessage
	for next, loaded := uint64(1), false; !loaded; q.readBrowsed(rows) {
		if ctx.Err() != nil {
			return unreadable, ctx.Err()
		}
		if slices.ContainsFunc(rows, func(m BrowsedMessage) bool { return m.Route == nil }) && retry() {
			next, rows = rows[0].Seq, nil
		}
		if _, err = q.UseTable(func(t *Table) {
			for i := range rows {
				if rows[i].Route == nil {
					unreadable++
				} else {
					q.indexRow(t.w, index, rows[i].Seq, &rows[i].Content)
				}
			}
			if next = t.selectFrom(next); len(t.rows) == 0 {
				q.table, loaded = index, true
			}
			rows, t.rows = t.rows, nil
		}); err != nil {
			return unreadable, err
		}
	}
	return unreadable, nil
}

// publishRow implements publish for a table whose index is loaded.
func (q *Queue) publishRow(w *workspace, n uint64) uint64 {
	m := &w.msgs[n]
	if !q.table.Admit(&m.Content) {
		w.noteRefused(m.Tag)
		return 0
	}
	seq := q.enqueue(w, n)
	if seq != 0 {
		q.indexRow(w, q.table, seq, &m.Content)
	}
	return seq
}

func (q *Queue) indexRow(w *workspace, index TableIndex, seq uint64, c *Content) {
	replaced, keep := index.Add(seq, c)
	if replaced != 0 {
		q.apply(w, &command{Kind: doMove, From: replaced})
	}
	if !keep {
		q.apply(w, &command{Kind: doMove, From: seq})
	}
}

// Table is the access to a table during Queue.UseTable.
type Table struct {
	q    *Queue
	w    *workspace
	rows []BrowsedMessage
}

// UseTable calls f with the queue's mutex held, so f can use the TableIndex. It then reads the messages
// that f has selected, which may block on disk I/O, and returns copies of them in that order. An
// unreadable message has no Route.
func (q *Queue) UseTable(f func(t *Table)) (selected []BrowsedMessage, err error) {
	q.runPass(func(w *workspace) {
		if q.closed {
			err = ErrTableClosed
			return
		}
		t := Table{q: q, w: w}
		f(&t)
		selected = t.rows
	})
	q.readBrowsed(selected)
	return selected, err
}

// Select adds the message seq to the result of UseTable.
func (t *Table) Select(seq uint64) {
	row := BrowsedMessage{Seq: seq}
	if e := t.q.state.index.entry(seq); e != nil {
		row = t.q.locateContent(seq, e)
	}
	t.rows = append(t.rows, row)
}

// Remove removes the message seq, which the caller has removed from the index.
func (t *Table) Remove(seq uint64) { t.q.apply(t.w, &command{Kind: doMove, From: seq}) }

// selectFrom selects the next messages from seq on, and returns where to continue.
func (t *Table) selectFrom(seq uint64) (next uint64) {
	x, bytes := &t.q.state.index, 0
	seq, e := x.nextLive(seq)
	for ; e != nil && len(t.rows) < maxPageMessages && bytes < maxPageBytes; seq, e = x.nextLive(seq + 1) {
		t.Select(seq)
		bytes += int(e.size)
	}
	return seq
}

// A row that is never updated keeps its whole index block in memory, on every replica. If frequently
// updated rows lie between such rows, each of them would end up with a block of its own.
const (
	// sparseBlockRows and sparseBlockBytes define a block that is worth emptying. It has seen seven
	// updates for each row that is left, so rewriting those rows adds little to the writes.
	sparseBlockRows  = blockLen / 8
	sparseBlockBytes = 64 << 10
	maxCompactBlocks = 1024 // examined in one step
)

// CompactTable publishes the rows of nearly empty index blocks again, which packs them into new blocks. It
// does one step for the sequence numbers in [from, until), and returns where to continue. The index must
// be loaded. CompactTable may block on disk I/O.
func (q *Queue) CompactTable(from, until uint64) (next uint64, err error) {
	rows, err := q.UseTable(func(t *Table) { next = t.selectSparse(from, until) })
	batch := NewBatch()
	for i := range rows {
		if rows[i].Route != nil { // Move does nothing if the row has been replaced meanwhile
			batch.Move(q, rows[i].Seq, Message{Content: rows[i].Content, Persistent: true, TTL: -1}, []*Queue{q})
		}
	}
	batch.Commit(nil) // to the queue's own log
	return next, err
}

// selectSparse selects the rows of the next sparse blocks, and returns where to continue.
func (t *Table) selectSparse(from, until uint64) (next uint64) {
	x, total := &t.q.state.index, 0
	for range maxCompactBlocks {
		seq, e := x.nextLive(from)
		if from = (seq | blockMask) + 1; e == nil || from > until {
			return until
		}
		if x.blocks.at(seq>>blockShift).live > sparseBlockRows {
			continue
		}
		bytes := 0
		for seq, e := seq, e; e != nil && seq < from; seq, e = x.nextLive(seq + 1) {
			bytes += int(e.size)
		}
		if bytes > sparseBlockBytes {
			continue
		}
		for ; e != nil && seq < from; seq, e = x.nextLive(seq + 1) {
			t.Select(seq)
		}
		if total += bytes; total >= maxPageBytes {
			break
		}
	}
	return from
}
