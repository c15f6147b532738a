package schedule

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/queue"
)

// row is the stored progress of a schedule. It is the body of a message in the table: these fields, in this order, as
// 64-bit little-endian integers. A later version may append more.
type row struct {
	ID      uint64 // see broker.ScheduleRecord
	Version int64  // counts the writes
	Start   int64  // the start in the record to which Cursor refers
	Cursor  int64  // all planned times up to here are done
	Counts
}

// Counts is what a schedule has done since its creation. Extra runs are not included.
type Counts struct {
	Last                       int64 // the planned time of the last published run, or 0
	Published, Missed, Skipped int64
}

func (r *row) content() queue.Content {
	body, _ := binary.Append(nil, binary.LittleEndian, r) // the size is fixed
	return queue.Content{Route: []byte{0, 0}, Props: []byte{0, 0}, Body: body}
}

// restart makes a row refer to a record's start. It keeps a later cursor, because the start comes from the clock of
// another node, unless the cursor is in the future: a new start is the remedy for a clock that was wrong.
func (r *row) restart(start, now int64) {
	if r.Start != start && (r.Cursor < start || r.Cursor > now) {
		r.Cursor = start
	}
	r.Start = start
}

// index is the queue.TableIndex of the rows, by ID. The queue's mutex guards it.
type index struct {
	rows  map[uint64]indexedRow
	added int // since the last compaction
}

type indexedRow struct {
	row
	seq uint64
}

// Admit implements queue.TableIndex. The limit on schedules limits the rows.
func (*index) Admit(*queue.Content) bool { return true }

// Add implements queue.TableIndex. A deposed leader's write can arrive late, and must not move a schedule back.
func (x *index) Add(seq uint64, c *queue.Content) (replaced uint64, keep bool) {
	var r row
	_, err := binary.Decode(c.Body, binary.LittleEndian, &r)
	old := x.rows[r.ID]
	if err != nil || r.Version < old.Version || r.Version == old.Version && r.Cursor < old.Cursor {
		return 0, false
	}
	x.rows[r.ID] = indexedRow{r, seq}
	x.added++
	return old.seq, true
}

func (x *index) remove(t *queue.Table, id uint64) {
	if r, ok := x.rows[id]; ok {
		delete(x.rows, id)
		t.Remove(r.seq)
	}
}
