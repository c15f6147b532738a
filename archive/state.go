package archive

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// The keys of a stream's values, whose data is JSON.
const (
	headerKey        = "header"
	exportKey        = "export"
	descriptorPrefix = "object/"
	attachmentKey    = "attachment"
	attachedPrefix   = "attached/"
)

// exportState is the progress of a stream's export.
type exportState struct {
	End     uint64       `json:"end"` // the offset after the last exported message
	Planned *plannedFile `json:"planned,omitempty"`
	// Skipped is the offset below which every message is exported, planned, counted in Missed, or was removed
	// before the export began.
	Skipped  uint64 `json:"skipped,omitempty"`
	Missed   uint64 `json:"missed,omitempty"`
	MissedAt int64  `json:"missed_at,omitempty"` // when Missed last rose, in Unix milliseconds
}

// next returns the first offset that is not accounted for.
func (s exportState) next() uint64 {
	if s.Planned != nil {
		return max(s.Planned.End, s.Skipped)
	}
	return max(s.End, s.Skipped)
}

// plannedFile is a file that may or may not have been written.
type plannedFile struct {
	First uint64 `json:"first"`
	End   uint64 `json:"end"`
	Time  int64  `json:"time"`            // of the first message, in Unix milliseconds
	Epoch uint64 `json:"epoch"`           // of the leader that has planned the file
	ID    string `json:"id,omitempty"`    // the stream's at that time, which takeOver may change
	Lacks uint64 `json:"lacks,omitempty"` // how many messages of the range the last attempt could not read
}

// descriptor names an object, and is its index. It is immutable once the object is complete.
type descriptor struct {
	Store  string  `json:"store"`
	Key    string  `json:"key"`
	First  uint64  `json:"first"`
	Blocks []block `json:"blocks"` // at least one
	// Attached is set if the object belongs to another stream; see invariant 8.
	Attached *attached `json:"attached,omitempty"`
}

// block is a range of whole chunks of an object, which one request downloads.
type block struct {
	End    uint64 `json:"end"`    // the offset after its last message
	Newest int64  `json:"newest"` // the time of its last message
	Limit  int64  `json:"limit"`  // the position in the object after its last byte
}

func (d *descriptor) last() block { return d.Blocks[len(d.Blocks)-1] }

// before returns what precedes block i.
func (d *descriptor) before(i int) block {
	if i == 0 {
		return block{End: d.First}
	}
	return d.Blocks[i-1]
}

// truncated returns a descriptor for the messages of d's object below end, which must be above d.First.
func (d *descriptor) truncated(end uint64) *descriptor {
	last := slices.IndexFunc(d.Blocks, func(b block) bool { return b.End >= end })
	shorter := *d
	shorter.Blocks = slices.Clone(d.Blocks[:last+1])
	shorter.Blocks[last].End = end
	return &shorter
}

func (d *descriptor) valueKey() string {
	if d.Attached != nil { // staged objects can have the same end
		return attachedPrefix + path.Base(d.Key)
	}
	return fmt.Sprintf("%s%020d", descriptorPrefix, d.last().End)
}

func (d *descriptor) valid() bool {
	for i, b := range d.Blocks {
		if previous := d.before(i); b.End <= previous.End || b.Limit <= previous.Limit ||
			b.Limit-previous.Limit > maxBlockBytes {
			return false
		}
	}
	return len(d.Blocks) > 0
}

// catalog lists the committed descriptors by offset. Its elements are never overwritten, so a copy of
// the slice is a snapshot.
type catalog []*descriptor

// from returns the objects that end after offset.
func (c catalog) from(offset uint64) catalog {
	return c[sort.Search(len(c), func(i int) bool { return c[i].last().End > offset }):]
}

// end returns the offset after the last archived message, or 0.
func (c catalog) end() uint64 {
	if len(c) == 0 {
		return 0
	}
	return c[len(c)-1].last().End
}

// gap returns the first offset from offset on that no object holds, and the start of the next object, or
// the highest offset if there is none.
func (c catalog) gap(offset uint64) (from, to uint64) {
	for _, d := range c.from(offset) {
		if d.First > offset {
			return offset, d.First
		}
		offset = d.last().End
	}
	return offset, math.MaxUint64
}

// with returns a catalog that also has d.
func (c catalog) with(d *descriptor) catalog {
	if later := c.from(d.last().End); len(later) > 0 {
		return slices.Concat(c[:len(c)-len(later)], catalog{d}, later)
	}
	return append(c, d)
}

// state holds the committed values of a stream.
type state struct {
	openedAt   time.Time // not stored; when the leadership or its last retentionPause has begun
	header     header
	export     exportState
	hasExport  bool // the export has begun
	objects    catalog
	attachment attachment
	// staged has the descriptors that await an attachment, by valueKey. A running attachJob owns its contents.
	staged map[string]*descriptor
}

// decodeState returns all values that are valid, and an error if there are others.
func decodeState(values []stream.Value) (s state, invalid error) {
	for _, v := range values {
		var err error
		switch {
		case v.Key == headerKey:
			err = json.Unmarshal(v.Data, &s.header)
		case v.Key == exportKey:
			s.hasExport, err = true, json.Unmarshal(v.Data, &s.export)
		case v.Key == attachmentKey:
			err = json.Unmarshal(v.Data, &s.attachment)
		case strings.HasPrefix(v.Key, descriptorPrefix), strings.HasPrefix(v.Key, attachedPrefix):
			d := new(descriptor)
			if err = json.Unmarshal(v.Data, d); err == nil && !d.valid() {
				err = errors.New("its index is inconsistent")
			}
			if err == nil {
				s.objects = append(s.objects, d)
			}
		default:
			err = errors.New("it was written by a newer version")
		}
		if err != nil {
			invalid = fmt.Errorf("the stream's archive record %q is invalid, so its archive is not changed: %w", v.Key, err)
		}
	}
	s.staged = map[string]*descriptor{}
	s.objects = slices.DeleteFunc(s.objects, func(d *descriptor) (isStaged bool) {
		if isStaged = d.Attached != nil && s.attachment.End == 0; isStaged {
			s.staged[d.valueKey()] = d
		}
		return isStaged
	})
	slices.SortFunc(s.objects, func(x, y *descriptor) int { return cmp.Compare(x.last().End, y.last().End) })
	s.skipAttachedInExport()
	return s, invalid
}

func encodeValue(key string, v any) stream.Value {
	data, _ := json.Marshal(v) // numbers and strings always marshal
	return stream.Value{Key: key, Data: data}
}
