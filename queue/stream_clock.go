package queue

import (
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// nextTime returns the time for a new message. It hides small differences between clocks, but does not let a clock
// that was far ahead date all later messages; see stream.MaxClockSkew.
func (s *streamState) nextTime(q *Queue, w *workspace) int64 {
	q.now(w)
	now, last := w.now.UnixMilli(), s.lastTime
	if now > 0 && last-now > stream.MaxClockSkew && !q.inMixedCluster() {
		return now
	}
	return max(now, last)
}

// A stateSteps has, for each of the latest steps back in time, its offset and the times before and after it.
const stepBytes, maxStoredSteps = 3 * 8, 16

var stepsKey = stateKey{kind: stateSteps}

// noteStep stores a step back in time. The messages before it, which show that the later ones are younger than they
// seem, may be gone at the next start.
func (s *streamState) noteStep(r *stream.Record) {
	if s.lastTime-r.Time <= stream.MaxClockSkew {
		return
	}
	data := []byte(s.table.getData(stepsKey))
	for _, n := range []uint64{r.Offset, uint64(s.lastTime), uint64(r.Time)} {
		data = binary.LittleEndian.AppendUint64(data, n)
	}
	s.table.setData(stepsKey, string(data[max(len(data)-maxStoredSteps*stepBytes, 0):]))
}

// restoreSteps passes the stored steps to the Store.
func (s *streamState) restoreSteps() {
	for step := range slices.Chunk([]byte(s.table.getData(stepsKey)), stepBytes) {
		if le := binary.LittleEndian; len(step) == stepBytes {
			s.store.RestoreStep(le.Uint64(step), int64(le.Uint64(step[8:])), int64(le.Uint64(step[16:])))
		}
	}
}
