package ctl

import (
	"strings"
	"testing"
)

func TestListTasks(t *testing.T) {
	const tasks = "GET /api/leveret/queues/%2F/h/tasks"
	dir := (&fakeNode{responses: map[string]string{
		tasks: `200 {"items":[],"next_before":9}`,
		tasks + "?before": `200 {"archived":5,"items":[{"seq":8,"name":"a\u001b[2J","id":"7","queue":"q","result":"acked",
			"attempts":1,"finished_at":1500,"processing_ms":null}]}`,
		tasks + "/totals": `200 {"next_before":9,"other":{"count":4},"items":[{"name":"a","count":1,"results":{"cancelled":1}},
			{"name":"b","count":1,"failed":1,"processing_ms":{"count":1,"sum":40,"max":40}}]}`,
		tasks + "/totals?before": `200 {"other":null,"items":[
			{"name":"b","count":2,"results":{"acked":2},"processing_ms":{"count":2,"sum":20,"max":15}}]}`,
	}}).serve(t)
	for words, want := range map[string]string{
		"h":           "1970-01-01T00:00:01.500Z\t\"a\\x1b[2J\"\t7\tq\tacked\t1\t\t8\t\t\nWarning: 5 older entries",
		"h --totals":  "b\t3\t2\t1\t0\t20\t40\na\t1\t0\t0\t1\t\t\nWarning: the totals omit 4 tasks",
		"h --limit 0": "Invalid value for --limit",
		"missing":     "was not found",
	} {
		got, warnings, exit := executeBoth(t, dir, "", strings.Fields("queues -s --formatter table list_tasks "+words)...)
		if got += warnings; exit != nil {
			got = exit.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", words, got, want)
		}
	}
}
