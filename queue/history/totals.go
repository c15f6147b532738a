package history

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// MaxNames is the number of names that Totals keeps apart.
const MaxNames = 1000

// Total sums up tasks.
type Total struct {
	Name          string
	Count, Failed int
	Results       [len(results)]int // in the order of Results
	// Timed counts the tasks whose processing time is known. The sum and the maximum are in milliseconds.
	Timed                        int
	ProcessingSum, ProcessingMax int64
}

// Totals sums up tasks by name. The zero value is ready for use.
type Totals struct {
	byName map[string]*Total
	Other  Total // the tasks whose names came after the first MaxNames
}

func (t *Total) count(result string, n int) {
	if t.Count += n; IsFailure(result) {
		t.Failed += n
	}
	if i := slices.Index(results[:], result); i >= 0 { // a client can publish any result to the stream
		t.Results[i] += n
	}
}

// Add counts a task. A dismissed failure has still failed.
func (ts *Totals) Add(task *Task) {
	if task.Result == Dismissed && task.Replaces {
		return
	}
	if ts.byName == nil {
		ts.byName = map[string]*Total{}
	}
	t := ts.byName[task.Name]
	if t == nil && len(ts.byName) < MaxNames {
		t = &Total{Name: task.Name}
		ts.byName[task.Name] = t
	}
	t = cmp.Or(t, &ts.Other)
	if t.count(task.Result, 1); task.Replaces { // that entry may be on the next page
		t.count(task.AmendsResult, -1)
		return
	}
	if ms, ok := task.Processing(); ok {
		t.Timed++
		t.ProcessingSum += min(ms, math.MaxInt64-t.ProcessingSum)
		t.ProcessingMax = max(t.ProcessingMax, ms)
	}
}

// ByName returns the total of each name, the highest count first.
func (ts *Totals) ByName() []*Total {
	return slices.SortedFunc(maps.Values(ts.byName), func(a, b *Total) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Name, b.Name))
	})
}
