package queue

import (
	"container/list"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/shrink"
	"github.com/leveretmq/leveret/internal/stream"
)

// A stream keeps named numbers and byte strings besides its messages: consumer offsets, producer
// sequences, each stream.Value and, if it is replicated, its start offset. Each is a state record in the
// log, with the value in its attribute. A change stores a new record and settles the old one in the same
// append, so the log's cleaner and Raft snapshots treat them like messages.
//
// Invariant: the record with the highest index is settled only together with the store of a higher
// one. Recovery therefore finds the next index, and a committed index is never reused.

// StreamStateBase is the lowest log index of a state record. For lower ones, see old_format.go.
const StreamStateBase = auxIndexBase | 1<<61

// stateKind is the namespace of a state record. The values are stored on disk.
type stateKind uint8

const (
	stateStart         stateKind = iota // the oldest retained offset; it has no name
	stateTag                            // where the AMQP consumer with that tag resumes
	stateOffset                         // an offset that a stream protocol client has stored
	stateProducer                       // the last publishing ID of a producer
	stateFloor                          // the offset of the last DeleteBefore, or the end of Attach; it has no name
	stateLead                           // see stream.QueryTimestampLead; it has no name
	stateKafkaProducer                  // the data is a kafkaProducer
	stateMarker                         // takes the highest index when another record is removed
	stateFirst                          // the oldest offset in the archive; stateStart is then the local start
	stateTimeSpan                       // a timeSpan
	stateEpoch                          // a producerEpoch
	stateTransaction                    // the data is a transaction
	stateAbort                          // see stateValue.outcome
	statePurge                          // every replica has compacted the offsets below it; it has no name
	stateLost                           // see streamState.setLost
	stateRepaired                       // when the stream has last repaired a stream.Loss

	// stateSpace + n is the kind of the values of the stream.Space n.
	stateSpace stateKind = 16

	stateFiles stateKind = 32 // what is known about the segment files; see stream_files.go
	stateJump  stateKind = 48 // see LossRepair.setJump

	statePack      stateKind = 49 // a producerPack
	stateForgotten stateKind = 50 // see upkeep.forgetFinished; it has no name
	stateSteps     stateKind = 51 // see streamState.noteStep; it has no name
	stateAbortPack stateKind = 52 // the data is a stream.AbortPack
)

// space returns the stream.Space of a kind, or false if it has none.
func (k stateKind) space() (stream.Space, bool) {
	return stream.Space(k - stateSpace), k >= stateSpace && stream.Space(k-stateSpace) < stream.NumSpaces
}

type stateKey struct {
	kind stateKind
	name string
}

// stateValue is a number, or a byte string if data is not empty.
type stateValue struct {
	stateKey
	value  uint64
	data   string
	issued int64 // of a stateOffset, see stream.OffsetWrite; of a stateProducer, its last use in Unix ms; or 0
}

// stateRecord is one value and its record.
type stateRecord struct {
	stateValue
	entry          // the location of the record
	index   uint64 // its log index; 0 if it has not been stored
	dirty   bool   // the record is out of date
	evicted bool   // the record must be settled without a successor
	list    producerList
	recency *list.Element // its place in that list, or nil
	usedAt  int64         // of a record in a list, and of a pack, in state machine time
}

// stateTable holds the state records of a stream.
type stateTable struct {
	byKey       map[stateKey]*stateRecord
	byIndex     map[uint64]*stateRecord
	lastIndex   uint64
	peak        int            // the most records that the maps have held
	producers   *producerLists // nil while the stream has no producer
	offsets     int            // records of the kinds stateTag and stateOffset
	offsetUsage offsetUsage
	spaces      [stream.NumSpaces]spaceUsage
	dirty       []*stateRecord // to be written by storeState
	stored      []*stateRecord // in the current append; their positions are relative to it
}

func (t *stateTable) needProducers() *producerLists {
	if t.producers == nil {
		t.producers = &producerLists{dueAt: noDeadline}
	}
	return t.producers
}

// spaceUsage counts the values of a stream.Space, and the bytes of their keys and data.
type spaceUsage struct{ values, bytes int }

// change accounts for a value whose data changes from before to after bytes. 0 means no value.
func (u *spaceUsage) change(key string, before, after int) {
	if before > 0 {
		u.values, u.bytes = u.values-1, u.bytes-len(key)-before
	}
	if after > 0 {
		u.values, u.bytes = u.values+1, u.bytes+len(key)+after
	}
}

func (t *stateTable) init() {
	if t.byKey == nil {
		t.byKey, t.byIndex = map[stateKey]*stateRecord{}, map[uint64]*stateRecord{}
	}
}

// shrink releases the memory of removed records, which maps keep.
func (t *stateTable) shrink() {
	if len(t.dirty) == 0 && shrink.IsDue(len(t.byKey), &t.peak) {
		t.byKey, t.byIndex, t.dirty, t.stored = shrink.Map(t.byKey), shrink.Map(t.byIndex), nil, nil
	}
}

// getData returns a byte string, or "" if there is none.
func (t *stateTable) getData(key stateKey) string {
	if r := t.byKey[key]; r != nil {
		return r.data
	}
	return ""
}

func (t *stateTable) get(key stateKey) (value uint64, ok bool) {
	if r := t.byKey[key]; r != nil {
		return r.value, true
	}
	return 0, false
}

// hasRoomFor reports whether set would accept a consumer offset with this key.
func (t *stateTable) hasRoomFor(key stateKey) bool {
	return t.offsets < stream.MaxOffsets || t.byKey[key] != nil
}

// set changes a number. The current pass logs it.
func (t *stateTable) set(key stateKey, value uint64) {
	if key.kind != stateTag && key.kind != stateOffset || t.hasRoomFor(key) {
		t.touch(key).value = value
	}
}

// setData changes a byte string, or removes it if data is empty. The current pass logs it.
func (t *stateTable) setData(key stateKey, data string) {
	if data != "" {
		t.replaceData(t.touch(key), data)
	} else if r := t.byKey[key]; r != nil {
		t.remove(r)
		t.set(stateKey{kind: stateMarker}, 0) // r may have the highest index
	}
}

func (t *stateTable) replaceData(r *stateRecord, data string) {
	if space, ok := r.kind.space(); ok {
		t.spaces[space].change(r.name, len(r.data), len(data))
	} else if r.kind.isPack() {
		t.producers.resize(r, -1)
		defer t.producers.resize(r, 1)
	}
	r.data = data
}

// touch returns the record of key, which it creates if necessary, and marks it as changed.
func (t *stateTable) touch(key stateKey) *stateRecord {
	r := t.byKey[key]
	if r == nil {
		t.init()
		r = &stateRecord{stateValue: stateValue{stateKey: key}}
		t.add(r)
	}
	t.markDirty(r)
	return r
}

// remove drops a producer or a byte string. The same pass must store another record.
func (t *stateTable) remove(r *stateRecord) {
	if r.kind.isOfProducer() {
		t.producers.unfile(r)
		t.producers.note(r, -1)
	}
	t.replaceData(r, "")
	delete(t.byKey, r.stateKey)
	r.evicted = true
	t.markDirty(r)
}

// add registers r under its key.
func (t *stateTable) add(r *stateRecord) {
	t.byKey[r.stateKey] = r
	t.peak = max(t.peak, len(t.byKey))
	if r.kind == stateTag || r.kind == stateOffset {
		t.countOffset(r.name, 1)
	} else if space, ok := r.kind.space(); ok {
		t.spaces[space].change(r.name, 0, len(r.data))
	} else if r.kind.isOfProducer() {
		if t.needProducers().note(r, 1); r.kind.isPack() {
			t.producers.resize(r, 1)
		}
	}
}

func (t *stateTable) markDirty(r *stateRecord) {
	if !r.dirty {
		r.dirty = true
		t.dirty = append(t.dirty, r)
	}
}

// storeState adds the changed state records to the append.
func (q *Queue) storeState(w *workspace) {
	s := q.stream
	t := &s.table
	for _, r := range t.dirty {
		if r.dirty = false; !q.logged {
			continue
		}
		a := w.append()
		if r.index != 0 {
			a.Release(r.loc, r.size)
			a.Control(ControlSettle, q.opt.ID, r.index, r.index)
			delete(t.byIndex, r.index)
		}
		if s.appended = true; r.evicted {
			continue
		}
		t.lastIndex = max(t.lastIndex+1, StreamStateBase)
		s.scratch = (&attribute{state: &r.stateValue}).append(s.scratch[:0])
		r.index, r.size = t.lastIndex, stateRecordSize
		r.loc = a.Store([]uint64{q.opt.ID, r.index}, 0, s.scratch, nil, nil, nil)
		t.byIndex[r.index], t.stored = r, append(t.stored, r)
	}
	clear(t.dirty)
	t.dirty = t.dirty[:0]
}

// stateRecordSize is the payload size of a state record: only the length of its empty properties.
const stateRecordSize = 4

// resolve completes the positions from storeState, once the append is at base.
func (t *stateTable) resolve(base uint64) {
	for _, r := range t.stored {
		r.loc += base
	}
	clear(t.stored)
	t.stored = t.stored[:0]
}

// restore adds a record from the log. finishRestore registers its key.
func (t *stateTable) restore(at entry, index uint64, attr []byte) {
	t.init()
	r := &stateRecord{entry: at, index: index}
	if v := parseAttribute(attr).state; v != nil {
		r.stateValue = *v
	} else {
		r.stateKey = oldOffsetKey(attr)
	}
	t.byIndex[index] = r
}

// finishRestore registers the restored records by key.
func (t *stateTable) finishRestore() {
	for _, index := range slices.Sorted(maps.Keys(t.byIndex)) {
		r := t.byIndex[index]
		t.lastIndex = index
		if old := t.byKey[r.stateKey]; old != nil { // salvage has lost the settlement of old
			stale := &stateRecord{entry: old.entry, index: old.index, evicted: true}
			old.entry, old.index, old.value = r.entry, r.index, r.value
			t.replaceData(old, r.data)
			t.byIndex[index], t.byIndex[stale.index] = old, stale
			t.markDirty(stale)
			continue
		}
		if index >= StreamStateBase {
			t.add(r)
		} else {
			t.convertOldOffset(r)
		}
	}
}

// StoredOffsets returns the offsets that stream protocol clients have stored, by name.
func (q *Queue) StoredOffsets() map[string]uint64 { return q.stateOfKind(stateOffset) }

// TrackedOffsets returns the offsets at which AMQP 0-9-1 consumers resume, by consumer tag.
func (q *Queue) TrackedOffsets() map[string]uint64 { return q.stateOfKind(stateTag) }

// Producers returns the last publishing ID of each named producer.
func (q *Queue) Producers() map[string]uint64 { return q.stateOfKind(stateProducer) }

func (q *Queue) stateOfKind(kind stateKind) map[string]uint64 {
	all := map[string]uint64{}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stream != nil {
		for key, r := range q.stream.table.byKey {
			if key.kind == kind {
				all[key.name] = r.value
			}
		}
	}
	return all
}

// StreamAttribute decodes the attribute of a stream's message record. count is 0 for a single AMQP
// 0-9-1 message.
func StreamAttribute(attr []byte) (ms int64, count uint32) {
	a := parseAttribute(attr)
	return a.time, a.count
}

// StreamStart reports whether attr is that of the state record with the start offset, and returns the
// offset.
func StreamStart(attr []byte) (start uint64, ok bool) { return stateNumber(attr, stateStart) }

// stateNumber returns the number in attr if that is the attribute of a state record of this kind.
func stateNumber(attr []byte, kind stateKind) (value uint64, ok bool) {
	if len(attr) < 2 || attr[0] != attrState || stateKind(attr[1]) != kind {
		return 0, false
	}
	if a := parseAttribute(attr); a.state != nil {
		return a.state.value, true
	}
	return 0, false
}
