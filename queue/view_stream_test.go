package queue

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestBrowseStream checks that browsing returns flushed and buffered messages with their publish
// times, and omits corrupt ones only after an operator's decision.
func TestBrowseStream(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(60)
	f.publish("new")
	f.q.stream.store.Commit(61)
	f.corruptChunk(2)
	before, err := f.q.Browse(t.Context(), BrowseOptions{Limit: 500})
	equal(t, []any{len(before.Items), err}, "[20 <nil>]")
	_, err = f.q.Browse(t.Context(), BrowseOptions{After: before.Next, Limit: 500})
	if !strings.Contains(fmt.Sprint(err), "offsets 20 to 29") {
		t.Errorf("browsing corrupt messages: %v", err)
	}
	now := f.sched.now
	f.acceptDamage()
	for _, o := range []BrowseOptions{{Limit: 500}, {Limit: 7}, {Limit: 1, State: StateReady}} {
		o.Truncate = -1
		got := f.browse(o)
		if len(got) != 51 || got[0] != "1 ready 0" || got[20] != "31 ready 30" || got[49] != "60 ready 59" ||
			got[50] != "61 ready new" {
			t.Fatalf("%+v: %d messages: %v", o, len(got), got)
		}
	}
	equal(t, f.browse(BrowseOptions{After: 57, Until: 59, Limit: 9, Truncate: -1}), "[58 ready 57 59 ready 58]")
	equal(t, len(f.browse(BrowseOptions{Limit: 9, State: StateUnacked})), 0)
	for _, age := range []time.Duration{time.Second, 50 * time.Second} {
		seq, err := f.q.SeqAtTime(now.Add(-age))
		p, err2 := f.q.Browse(t.Context(), BrowseOptions{After: seq - 1, Limit: 1, Truncate: -1})
		if err != nil || err2 != nil || len(p.Items) != 1 ||
			p.Items[0].PublishedAt.UnixMilli() != now.Add(-age).UnixMilli() ||
			string(p.Items[0].Body) != fmt.Sprint(60-int(age.Seconds())) {
			t.Errorf("%v ago: %d %+v %v %v", age, seq, p, err, err2)
		}
	}
	if err := f.q.CheckMove(); err == nil ||
		!strings.Contains(err.Error(), "moving messages not supported by stream queues") {
		t.Error(err)
	}
}
