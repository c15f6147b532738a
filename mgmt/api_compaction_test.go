package mgmt

import (
	"strings"
	"testing"

	streams "github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue/compaction"
)

func TestDownNodeHidesNoOtherCompactionProblem(t *testing.T) {
	down := compaction.Status{Progress: streams.Progress{Target: 1},
		Followers: []streams.Report{{Node: "b", Failure: "down"}}}
	all := described(t, compactedStreamFindings("a", []compaction.Status{down, down,
		{State: compaction.Failed, Progress: streams.Progress{Failure: "corrupt"}},
		{State: compaction.Archived}, {State: compaction.Inactive}}))
	if len(all) != 4 || all[0].Identity() == all[1].Identity() || !strings.HasSuffix(all[1].Text, "corrupt") {
		t.Fatalf("got %+v", all)
	}
	for _, f := range all {
		if !strings.Contains(f.Fix, "deletes") {
			t.Errorf("the fix of %s has no warning: %s", f.Code, f.Fix)
		}
	}
}
