package queue

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/codec"
)

// Each producerEpoch has an auxiliary record or, in a stream, a state record. A record for the whole producer would
// repeat its old epochs with every message.

const (
	epochNameSize   = 8 + 8                 // the producer and the epoch
	epochHeaderSize = epochNameSize + 8 + 8 // the time of the last use, and the floor
)

func (t *producerTable) markDirty(e *producerEpoch) {
	if !e.dirty {
		e.dirty, t.dirty = true, append(t.dirty, e)
	}
}

// markUnlogged marks the epochs without a record, for a queue that begins to use the log.
func (t *producerTable) markUnlogged() {
	for at := t.recency.Front(); at != nil; at = at.Next() {
		if e := at.Value.(*producerEpoch); e.record == nil {
			t.markDirty(e)
		}
	}
}

// log adds the epochs that the pass has changed to its append.
func (t *producerTable) log(w *workspace) {
	for _, e := range t.dirty {
		switch {
		case !e.dirty || !t.q.logged:
		case t.q.stream != nil:
			t.q.stream.table.setData(e.stateKey(), string(e.attribute(t.q, w)[1+epochNameSize:]))
		default:
			t.q.aux.settle(w, e.record)
			e.record = t.q.aux.store(w, e)
		}
		e.dirty = false
	}
	if t.dirty = nil; t.q.stream != nil {
		t.q.storeState(w)
	}
}

// unlog removes the record of e, if it has one.
func (t *producerTable) unlog(w *workspace, e *producerEpoch) {
	if e.dirty = false; t.q.stream != nil {
		t.q.stream.table.setData(e.stateKey(), "")
	} else {
		t.q.aux.settle(w, e.record)
	}
}

func (e *producerEpoch) appendName(dst []byte) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(dst, e.producer), e.epoch)
}

func (e *producerEpoch) stateKey() stateKey { return stateKey{stateEpoch, string(e.appendName(nil))} }

// attribute implements auxValue. It inverts the words, so that a run of accepted numbers takes little space.
func (e *producerEpoch) attribute(q *Queue, w *workspace) []byte {
	q.now(w)
	le, attr := binary.LittleEndian, e.appendName(append(make([]byte, 0, 64), attrProducer))
	attr = le.AppendUint64(le.AppendUint64(attr, uint64(q.toUnixMilli(w.now, e.usedAt))), e.floor)
	at := e.floor / 64
	for _, word := range e.words {
		attr, at = binary.AppendUvarint(binary.AppendUvarint(attr, word.at-at), ^word.bits), word.at
	}
	return attr
}

// parseEpoch decodes an attribute after its type byte. b must have at least epochHeaderSize bytes.
func (t *timing) parseEpoch(b []byte) *producerEpoch {
	le := binary.LittleEndian
	e := &producerEpoch{producer: le.Uint64(b), epoch: le.Uint64(b[8:])}
	// A time in the future would delay the expiry of all later epochs.
	e.usedAt, e.floor = min(t.fromUnixMilli(int64(le.Uint64(b[16:]))), 0), le.Uint64(b[24:])
	for at, r := e.floor/64, codec.NewReader(b[epochHeaderSize:]); ; {
		gap, missing := r.Uvarint(), r.Uvarint()
		if r.Failed() {
			return e
		}
		at += gap
		e.words = append(e.words, numberWord{at, ^missing})
	}
}

// finishProducerRestore fills the producerTable from the restored records. It must follow restoreStream.
func (q *Queue) finishProducerRestore(w *workspace) {
	for r, e := range auxRecordsOf[*producerEpoch](q) {
		// A salvaged log or an interrupted snapshot can leave an older record.
		if old := q.aux.producers.find(e.producer, e.epoch); old != nil {
			q.aux.producers.forget(w, old)
		}
		e.record = r
		q.aux.producers.remember(w, e)
	}
	if q.stream == nil {
		return
	}
	records := q.stream.table.byIndex
	for _, index := range slices.Sorted(maps.Keys(records)) {
		if r := records[index]; r.kind == stateEpoch && len(r.name)+len(r.data) >= epochHeaderSize {
			q.needAux().producers.remember(w, q.parseEpoch([]byte(r.name+r.data)))
		}
	}
}
