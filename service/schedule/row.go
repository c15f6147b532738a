package schedule

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/queue"
)

// row is the stored progress of a schedule. It is the body of a message in the table: these fields, in this order, as
// 64-bit little-endian integers, which the offset of leader.encode can follow. A later version may append more.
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

// encode returns the stored form of a row. The next leader may have other time zone rules, and continues from the
// cursor's reading on the wall clock. So the row has the zone's offset at the cursor, or, while the next leader may
// ignore that, a cursor in the former rules.
func (l *leader) encode(d *definition, r row) queue.Content {
	if d == nil || !d.dependsOnRules() {
		return r.content()
	}
	offset := offsetAt(d.zone.Location, r.Cursor)
	if l.m.b.Version.MixedCluster() {
		r.Cursor = sameWallClock(d.zone.former(), r.Cursor, offset)
		return r.content()
	}
	c := r.content()
	c.Body = binary.LittleEndian.AppendUint64(c.Body, uint64(offset))
	return c
}

// cursorIn reverses leader.encode for the rules of this node. start is that of the schedule's record.
func (r *indexedRow) cursorIn(d *definition, start int64) int64 {
	if d == nil || !d.dependsOnRules() || r.Start != start {
		return r.Cursor
	}
	offset := r.offset
	if !r.hasOffset {
		offset = offsetAt(d.zone.former(), r.Cursor)
	}
	return max(sameWallClock(d.zone.Location, r.Cursor, offset), start)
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
	seq       uint64
	offset    int64 // see leader.encode
	hasOffset bool
}

// Admit implements queue.TableIndex. The limit on schedules limits the rows.
func (*index) Admit(*queue.Content) bool { return true }

// Add implements queue.TableIndex. A deposed leader's write can arrive late, and must not move a schedule back.
func (x *index) Add(seq uint64, c *queue.Content) (replaced uint64, keep bool) {
	var r row
	n, err := binary.Decode(c.Body, binary.LittleEndian, &r)
	old := x.rows[r.ID]
	if err != nil || r.Version < old.Version || r.Version == old.Version && r.Cursor < old.Cursor {
		return 0, false
	}
	added := indexedRow{row: r, seq: seq}
	_, err = binary.Decode(c.Body[n:], binary.LittleEndian, &added.offset)
	added.hasOffset = err == nil
	x.rows[r.ID] = added
	x.added++
	return old.seq, true
}

func (x *index) remove(t *queue.Table, id uint64) {
	if r, ok := x.rows[id]; ok {
		delete(x.rows, id)
		t.Remove(r.seq)
	}
}
