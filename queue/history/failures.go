package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// FailureQuery selects unresolved failures.
type FailureQuery struct {
	Filter
	Before uint64 // only entries with a lower Seq; 0 means all
	Limit  int    // at least 1
}

// FailurePage lists unresolved failures, newest first.
type FailurePage struct {
	Items      []Task
	NextBefore uint64 // the Before that continues the list; 0 at the end
	Unindexed  uint64 // the number of retained messages that were not examined
}

// unresolved calls visit with the unresolved failures, newest first, until it returns false.
func (v *view) unresolved(visit func(offset uint64, f *failure) bool) {
	v.failures(func(offset uint64, f *failure, isResolved bool) bool { return isResolved || visit(offset, f) })
}

// Failures lists the tasks whose latest entry is a failure. It omits messages without an ID, which nothing can
// resolve. It blocks on disk I/O, and on the archive if a failure is there.
func (x *Index) Failures(ctx context.Context, id uint64, store *stream.Store, q FailureQuery) (FailurePage, error) {
	return search(ctx, x, id, store, func(v *view) (page FailurePage, err error) {
		queue, deadline, examined := hashQueue(q.Queue), time.Now().Add(maxScanTime), false
		mayHaveID := map[uint64]bool{}
		if q.ID != "" {
			_ = v.candidates(map[entry]int{hashID(q.ID): 1}, 0, func(offset uint64) error { // fails only if this does
				mayHaveID[offset] = true
				return nil
			})
		}
		v.unresolved(func(offset uint64, f *failure) bool {
			if f.task == 0 || q.Before > 0 && offset+1 >= q.Before || q.Queue != "" && f.queue != queue ||
				q.Group != 0 && f.group != q.Group || q.ID != "" && !mayHaveID[offset] {
				return true
			}
			if len(page.Items) >= q.Limit || examined && time.Now().After(deadline) {
				page.NextBefore = offset + 2
				return false
			}
			c, storedAt, readErr := v.reader.Read(offset)
			if o, ok := q.Match(&c); ok {
				page.Items = append(page.Items, newTask(offset, &c, o, q.NameBy))
			}
			err, examined = cmp.Or(readErr, ctx.Err()), true
			return err == nil && (storedAt == 0 || storedAt >= q.EarliestStored())
		})
		page.Unindexed = v.unindexed(0)
		return page, err
	})
}

// maxGroups is the number of groups that a Summary keeps apart. They are those with the newest failures.
const maxGroups = 10_000

// Summary counts the unresolved failures of a stream.
type Summary struct {
	Groups    []FailureGroup // the largest first
	Total     int
	Other     int    // the failures in no element of Groups
	WithoutID int    // the failures that Total omits, because nothing can resolve them
	Unindexed uint64 // the number of retained messages that were not examined
	byQueue   map[uint32]int
}

// OfQueue returns the part of Total that is from one queue.
func (s *Summary) OfQueue(name string) int { return s.byQueue[hashQueue(name)] }

// FailureGroup counts the unresolved failures of a Group.
type FailureGroup struct {
	Count          int
	Oldest, Newest Task
}

// Summarize counts the unresolved failures of one queue, or of all if queue is "". It describes up to limit groups.
func (x *Index) Summarize(
	ctx context.Context, id uint64, store *stream.Store, queue string, limit int,
) (Summary, error) {
	type tally struct {
		count          int
		oldest, newest uint64
	}
	return search(ctx, x, id, store, func(v *view) (s Summary, _ error) {
		s.byQueue = map[uint32]int{}
		groups, only := map[Group]*tally{}, hashQueue(queue)
		v.unresolved(func(offset uint64, f *failure) bool {
			if queue != "" && f.queue != only {
				return true
			} else if f.task == 0 {
				s.WithoutID++
				return true
			}
			s.Total++
			s.byQueue[f.queue]++
			if t := groups[f.group]; t != nil {
				t.count, t.oldest = t.count+1, offset
			} else if limit > 0 && len(groups) < maxGroups {
				groups[f.group] = &tally{1, offset, offset}
			}
			return true
		})
		s.Other, s.Unindexed = s.Total, v.unindexed(0)
		sorted := slices.SortedFunc(maps.Values(groups), func(a, b *tally) int {
			return cmp.Or(cmp.Compare(b.count, a.count), cmp.Compare(b.newest, a.newest))
		})
		for _, t := range sorted[:min(len(sorted), limit)] {
			oldest, oldErr := v.task(t.oldest)
			newest, err := v.task(t.newest)
			if err = cmp.Or(oldErr, err, ctx.Err()); err != nil {
				return s, err
			} else if newest.Group != 0 { // unless retention has just removed it
				s.Groups, s.Other = append(s.Groups, FailureGroup{t.count, oldest, newest}), s.Other-t.count
			}
		}
		return s, nil
	})
}

// task returns the entry at offset, or nothing if retention has removed it.
func (v *view) task(offset uint64) (Task, error) {
	c, _, err := v.reader.Read(offset)
	if o, ok := ParseOutcome(c.Props); ok {
		return newTask(offset, &c, o, ""), nil
	}
	return Task{}, err
}

// Resolutions says which failures were unresolved at one moment.
type Resolutions struct {
	open     offsetSet
	examined []span // the runs whose failures are known
	complete bool   // those cover the stream
	Last     uint64 // the Seq of the last entry at that moment
}

// Resolutions returns the present state of all failures.
func (x *Index) Resolutions(ctx context.Context, id uint64, store *stream.Store) (*Resolutions, error) {
	return search(ctx, x, id, store, func(v *view) (*Resolutions, error) {
		r := &Resolutions{open: offsetSet{}, Last: v.retained.end}
		v.unresolved(func(offset uint64, _ *failure) bool {
			r.open.page(offset).add(offset)
			return true
		})
		r.examined = slices.DeleteFunc(append(slices.Clone(v.runs), v.tail.span),
			func(run span) bool { return slices.Contains(v.lost, run) })
		r.complete = v.unindexed(0) == 0
		return r, ctx.Err()
	})
}

// IsSuperseded reports whether a later entry was known to decide the task of a failure.
func (r *Resolutions) IsSuperseded(seq uint64) bool {
	covers := func(run span) bool { return run.start < seq && seq <= run.end }
	return !r.open.has(seq-1) && slices.ContainsFunc(r.examined, covers)
}

// IsLatest reports whether an entry was known to be a failure, and the latest outcome of its task. r may be nil.
func (r *Resolutions) IsLatest(seq uint64) bool { return r != nil && r.complete && r.open.has(seq-1) }
