package ctl

import (
	"strings"
	"testing"
)

func TestCompactionStatusOfATopic(t *testing.T) {
	dir := (&fakeNode{responses: map[string]string{
		"GET /api/leveret/streams/%2F/t": `200 {"partitions":[{"name":"t-0"},{},{"name":"t-2"}]}`,
		"GET /api/queues/%2F/t-0":        `200 {"compaction":{"replicas":[{"node":"n","compacted_offset":5}]}}`,
		"GET /api/queues/%2F/t-2":        `200 {}`,
	}}).serve(t)
	got, exit := execute(t, dir, "", strings.Fields("streams -s --formatter table compaction_status t")...)
	if exit != nil || !strings.Contains(got, "t-0\tn\t5\t") || !strings.Contains(got, "\nt-2\t\t") {
		t.Errorf("got %q, %v", got, exit)
	}
	if _, exit := execute(t, dir, "", "streams", "compaction_status", "none"); exit == nil {
		t.Error("a missing topic has a status")
	}
}
