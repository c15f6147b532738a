package archive

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

const (
	stagedPerEntry = 16
	maxNamedRanges = 20
)

// attached is the part of a descriptor that only an attached object has. The timestamps restore the stream's index of
// Kafka records; see stream.TimeSpan.
type attached struct {
	Latest   int64        `json:"latest"`
	Lead     uint64       `json:"lead,omitempty"`
	Untimely bool         `json:"untimely,omitempty"`
	Partial  bool         `json:"partial,omitempty"` // the object may have more messages than the descriptor
	Jumps    stream.Jumps `json:"jumps,omitempty"`
}

func (at *attached) add(b *stream.Batch) {
	if b.Format == stream.FormatJump {
		at.Jumps = at.Jumps.With(stream.Range{First: b.Offset, End: b.End()})
	}
	latest := b.Time
	if b.Format == stream.FormatKafka {
		ms := records.Batch(b.Data).MaxTimestamp()
		if at.Untimely = at.Untimely || !stream.IsTimely(ms, b.Time); ms > 0 {
			latest = ms
		}
	}
	at.Latest, at.Lead = max(at.Latest, latest), max(at.Lead, uint64(max(latest-b.Time, 0)))
}

// verified is an object with its descriptor. chunks is nil if an earlier job has read the object.
type verified struct {
	listedObject
	*descriptor
	chunks []stream.Page
}

// retry repeats f for about half a minute while the store is unavailable.
func (j *attachJob) retry(f func() error) error {
	for backoff := minBackoff; ; backoff *= 2 {
		err := f()
		if err == nil || j.ctx.Err() != nil || CauseOf(err) != Unreachable && CauseOf(err) != Throttled {
			return cmp.Or(j.ctx.Err(), err)
		}
		if backoff > maxBackoff {
			return fmt.Errorf("%w; repeat the command to resume", err)
		}
		clocks.Sleep(backoff, j.ctx.Done())
	}
}

// listRequested returns the objects that may have requested messages, by their first offset.
func (j *attachJob) listRequested() (objects []listedObject, err error) {
	r, start := j.request, uint64(0)
	err = j.retry(func() error {
		objects, start = nil, 0
		return j.source.listObjects(j.ctx, r.Prefix(), func(o listedObject) error {
			if o.first <= r.To && o.upload.Epoch <= r.UntilEpoch {
				if objects = append(objects, o); o.first <= r.From {
					start = max(start, o.first)
				}
			}
			return nil
		})
	})
	slices.SortFunc(objects, func(x, y listedObject) int {
		return cmp.Or(cmp.Compare(x.first, y.first), x.upload.compare(y.upload))
	})
	return slices.DeleteFunc(objects, func(o listedObject) bool { return o.first < start }), err
}

// load sets v.chunks; see source.read.
func (j *attachJob) load(v *verified) error {
	if v.chunks != nil {
		return nil
	}
	return j.retry(func() (err error) {
		v.chunks, err = j.source.read(j.ctx, v.listedObject, j.request.To+1)
		return err
	})
}

// describe returns the staged descriptor of an object, or else rebuilds it from the readable chunks, if there are any.
func (j *attachJob) describe(o listedObject) (v verified, err error) {
	v = verified{o, &descriptor{Store: j.source.name, Key: o.key, Attached: &attached{}}, nil}
	end := j.request.To + 1
	if !j.request.DryRun {
		d := j.target.staged[v.valueKey()]
		if d != nil && d.Store == v.Store && d.Key == v.Key && !d.Attached.Partial && d.last().End <= end {
			return verified{o, d, nil}, nil
		}
	}
	var limit int64
	err = j.load(&v)
	for _, p := range v.chunks {
		limit += int64(chunkHeaderSize + len(p.Data))
		p = p.Before(end)
		v.indexChunk(p, limit)
		for b := range p.Batches() {
			v.Attached.add(b)
		}
		v.Attached.Partial = err != nil || p.End >= end
	}
	return v, err
}

// verify reads and stages the requested objects, and returns a selection that has each offset. It continues after a
// gap or a corrupt chunk only to name all readable ranges.
func (j *attachJob) verify() (catalog, error) {
	objects, err := j.listRequested()
	if err != nil {
		return nil, err
	}
	j.report(func(s *AttachStatus) { s.Objects = len(objects) })
	var all, unstaged []*descriptor
	var furthest verified // has everything that earlier objects share with the next one
	var damage error
	for _, o := range objects {
		v, err := j.describe(o)
		if err != nil && CauseOf(err) != Corrupt && CauseOf(err) != NotFound {
			return nil, errors.Join(err, j.stage(unstaged))
		}
		if damage = cmp.Or(damage, err); len(v.Blocks) == 0 {
			continue
		}
		if v.chunks != nil {
			unstaged = append(unstaged, v.descriptor)
		}
		if len(all) > 0 && v.First < furthest.last().End && damage == nil {
			if err := j.compare(&furthest, &v); err != nil {
				return nil, err
			}
		}
		if all = append(all, v.descriptor); len(all) == 1 || v.last().End > furthest.last().End {
			furthest = v
		}
		if len(unstaged) == stagedPerEntry {
			if err := j.stage(unstaged); err != nil {
				return nil, err
			}
			unstaged = nil
		}
		j.report(func(s *AttachStatus) { s.Verified, s.Bytes = s.Verified+1, s.Bytes+v.last().Limit })
	}
	selected := selectObjects(all, j.request.From)
	return selected, cmp.Or(j.stage(unstaged), checkComplete(selected, j.request.From, damage))
}

// compare fails unless two objects have the same batches at the requested offsets that they share. A gap differs from
// a message, because one copy of a stream may have aborted a transaction that the other has committed.
func (j *attachJob) compare(x, y *verified) error {
	if err := cmp.Or(j.load(x), j.load(y)); err != nil {
		return err
	}
	from := max(y.First, j.request.From)
	nextX, stopX := iter.Pull(x.batchesFrom(from))
	defer stopX()
	nextY, stopY := iter.Pull(y.batchesFrom(from))
	defer stopY()
	p, _ := nextX()
	q, _ := nextY()
	for p != nil && q != nil && from <= j.request.To {
		hasData := p.Format != stream.FormatGap && p.Format != stream.FormatLost && p.Format != stream.FormatJump
		if p.Format != q.Format ||
			hasData && (p.Offset != q.Offset || p.Time != q.Time || !bytes.Equal(p.Data, q.Data)) {
			return fmt.Errorf("two copies of the stream have written different messages at offset %d: epoch %d in %q, "+
				"and epoch %d in %q; pass --until-epoch %d for the earlier copy, or move one copy's objects away", from,
				x.upload.Epoch, x.Key, y.upload.Epoch, y.Key, max(x.upload.Epoch, y.upload.Epoch)-1)
		}
		if from = min(p.End(), q.End()); p.End() == from {
			p, _ = nextX()
		}
		if q.End() == from {
			q, _ = nextY()
		}
	}
	return nil
}

func (v *verified) batchesFrom(offset uint64) iter.Seq[*stream.Batch] {
	return func(yield func(*stream.Batch) bool) {
		for _, p := range v.chunks {
			for b := range p.Batches() {
				if b.End() > offset && !yield(b) {
					return
				}
			}
		}
	}
}

// selectObjects covers the offsets from next on with some of all, which is sorted by First. It prefers the latest
// upload, because a running original deletes the abandoned ones. The result can overlap, and has the gaps of all.
func selectObjects(all []*descriptor, next uint64) (selected catalog) {
	var candidates []*descriptor
	for {
		for ; len(all) > 0 && all[0].First <= next; all = all[1:] {
			candidates = append(candidates, all[0])
		}
		switch candidates = slices.DeleteFunc(candidates, func(d *descriptor) bool { return d.last().End <= next }); {
		case len(candidates) > 0:
			selected = append(selected, slices.MaxFunc(candidates, func(x, y *descriptor) int {
				u, _ := uploadOf(x.Key)
				v, _ := uploadOf(y.Key)
				return u.compare(v)
			}))
			next = selected.end()
		case len(all) > 0:
			next = all[0].First
		default:
			return selected
		}
	}
}

// checkComplete fails, and names the readable ranges, unless objects are consecutive and damage is nil.
func checkComplete(objects catalog, from uint64, damage error) error {
	if len(objects) == 0 {
		return cmp.Or(damage, errors.New("the archive has no message at the selected offsets and epochs; see "+
			"leveret streams list_archives"))
	}
	var readable []string
	for first := max(from, objects[0].First); first < objects.end(); {
		end, next := objects.gap(first)
		if end < objects.end() && damage == nil {
			damage = fmt.Errorf("no object has the offsets %d to %d", end, next-1)
		}
		readable, first = append(readable, fmt.Sprintf("%d to %d", first, end-1)), next
	}
	if damage == nil {
		return nil
	}
	if more := len(readable) - maxNamedRanges; more > 0 {
		readable = append(readable[:maxNamedRanges], fmt.Sprintf("and %d more ranges", more))
	}
	return fmt.Errorf("%w; the readable offsets are %s. Restore the objects, or select one range with --from-offset and "+
		"--to-offset", damage, strings.Join(readable, ", "))
}
