package stream

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream/records"
)

// Loss says what a stream must repair after its node has lost data. Each field is 0, or the time at which the node
// noticed that, in Unix microseconds. The stream stores the time of its repair, so a Loss may be passed to it again.
// The JSON is a stored format.
type Loss struct {
	// Offsets is set if the newest messages may be lost, so that the stream must jump.
	Offsets uint64 `json:"offsets,omitempty"`
	// Outcomes is set if the aborts of Kafka transactions may be lost, while their batches are not.
	Outcomes uint64 `json:"outcomes,omitempty"`
}

// IsAhead reports whether the time of a Loss or of its repair stems from a clock that was ahead of now.
func IsAhead(micros uint64, now time.Time) bool {
	return int64(micros/1000) > now.UnixMilli()+MaxClockSkew
}

// AnyProducer is the producer of a Lost outcome whose batches could not be read. In a Marker, it stands for all
// producers.
const AnyProducer = -1

// FindLost returns a Lost outcome, oldest first, for each producer that has batches in r which may belong to a
// transaction, and are not known to be aborted. It reads all local messages in r, and does not call the owner.
func (s *Store) FindLost(r Range) []Outcome {
	found := map[int64]Outcome{}
	var buf []byte
	for offset := r.First; ; {
		s.mu.Lock()
		offset = max(offset, s.progressLocked().Cleaned) // compaction and the archive have removed the aborted batches
		p, limit, err := s.readBuffered(offset, &buf)
		newest := s.newest
		s.mu.Unlock()
		if limit != 0 {
			p, err = s.readFiles(offset, limit, &buf)
		}
		if offset >= r.End || err == nil && p.Empty() {
			break
		}
		if err != nil && !IsCorrupt(err) { // a later read may succeed
			found[AnyProducer] = Outcome{ProducerID: AnyProducer, State: Lost, First: offset, End: r.End, Time: newest}
			break
		}
		if err == nil {
			s.noteLost(found, p.Before(r.End))
		}
		offset = max(p.End, offset+1)
	}
	return slices.SortedFunc(maps.Values(found), func(x, y Outcome) int { return cmp.Compare(x.First, y.First) })
}

func (s *Store) noteLost(found map[int64]Outcome, p Page) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for b := range p.Batches() {
		kafka := records.Batch(b.Data)
		if b.Format != FormatKafka || len(kafka) < records.HeaderSize || !kafka.MayBeTransactional() ||
			s.aborts.has(b) {
			continue
		}
		o, ok := found[kafka.ProducerID()]
		if !ok {
			o = Outcome{ProducerID: kafka.ProducerID(), State: Lost, First: b.Offset, Time: b.Time}
		}
		o.End = b.End()
		found[o.ProducerID] = o
	}
}

// setLost applies a Lost outcome. s.mu must be held.
func (s *Store) setLost(o Outcome) {
	if o.End > s.start {
		if len(s.lost) == 0 {
			s.lost, s.firstLost = map[int64]Outcome{}, o.First
		}
		s.lost[o.ProducerID], s.firstLost = o, min(s.firstLost, o.First)
	} else if old, ok := s.lost[o.ProducerID]; ok {
		if delete(s.lost, o.ProducerID); old.First == s.firstLost {
			s.trimLost()
		}
	}
}

// trimLost drops the Lost outcomes whose batches retention has removed, and updates firstLost. s.mu must be held.
func (s *Store) trimLost() {
	s.firstLost = math.MaxUint64
	for producer, o := range s.lost {
		if o.End <= s.start {
			delete(s.lost, producer)
		} else {
			s.firstLost = min(s.firstLost, o.First)
		}
	}
}
