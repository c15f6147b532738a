package ctl

import (
	"slices"
	"strings"
	"testing"
)

func TestMessageCommands(t *testing.T) {
	const queues = "/api/leveret/queues/%2F/"
	node := &fakeNode{responses: map[string]string{
		"GET " + queues + "q/messages": `200 {"unindexed":0,"items":[
			{"state":"scheduled","attempts":0,"due_at":1800000000000,"payload":"x"},
			{"state":"finished","attempts":2,"consumer":"c","outcome":{"result":"acked","finished_at":1000},"payload":"y"}]}`,
		"GET " + queues + "escape/messages":         `200 {"unindexed":0,"items":[{"state":"ready","payload":"a\u001b[2Jb"}]}`,
		"GET /api/queues/%2F/h":                     `200 {"type":"stream"}`,
		"GET /api/queues/%2F/full":                  `200 {"type":"stream"}`,
		"GET /api/queues/%2F/q":                     `200 {"type":"classic"}`,
		"DELETE " + queues + "q/messages":           `200 {"cancelled":1,"held":2,"marked":2,"warning":"see Celery"}`,
		"POST " + queues + "q/messages/reschedule":  `200 {"rescheduled":1,"unchanged":2,"held":3}`,
		"GET " + queues + "none/messages":           `400 {"reason":"set x-id-by"}`,
		"POST " + queues + "h/redrive":              `202 {"id":1800000000000}`,
		"GET " + queues + "h/redrive/1800000000000": `200 {"state":"done","moved":3,"unroutable":0,"refused":0}`,
		"POST " + queues + "full/redrive":           `202 {"id":1}`,
		"GET " + queues + "full/redrive/1":          `200 {"state":"done","moved":0,"unroutable":0,"refused":4}`,
	}}
	dir := node.serve(t)
	for words, want := range map[string]string{
		"find_message q a&b":              "scheduled\t\t0\t\t2027-01-15T08:00:00Z\t\tx\nfinished\tacked\t2\tc\t\t1970-01-01T00:00:01Z\ty\n",
		"cancel_message q a&b":            "Cancelled: 1. Unacknowledged and not cancelled: 2.",
		"cancel_message q 1 --held":       "never delivered again: 2.",
		"replay h --all --skip-cancelled": "Replayed: 3.",
		"run_message q a?b":               "Rescheduled: 1. Unchanged: 2. Unacknowledged and not rescheduled: 3.",
		"cancel_message none 1":           "set x-id-by",
		"replay h --result rejected --since 2001-09-09T01:46:40Z --rate 5": "Replayed: 3.",
		"find_message escape 1":      `x1b[2Jb"`,
		"replay q --id 1":            "is not a stream",
		"replay full --all":          "and 4 whose queue is full",
		"replay h":                   "Specify either --all",
		"replay h --all --id 1":      "Specify either --all",
		"replay h --until yesterday": "Invalid value for --until",
	} {
		got, exit := execute(t, dir, "", strings.Fields("queues -s --formatter table "+words)...)
		if exit != nil {
			got = exit.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", words, got, want)
		}
	}
	if warning, _ := executeStderr(t, dir, "queues", "-q", "cancel_message", "q", "7"); !strings.Contains(warning,
		`deletes the messages with ID "7"`) || !strings.Contains(warning, "Current matches: 1\n  scheduled") {
		t.Errorf("cancel_message warns: %q", warning)
	}
	for words, want := range map[string]string{"cancel_message q 7": "--held\nWarning: see Celery",
		"replay h --all --repeat": "--skip-cancelled", "reschedule_message q 7 2030-05-01": "cannot be postponed"} {
		if got, _ := executeStderr(t, dir, strings.Fields("queues -q "+words)...); !strings.Contains(got, want) {
			t.Errorf("%s warns %q, want %q", words, got, want)
		}
	}
	for _, at := range []string{"now", "2030-05-01"} {
		if !strings.Contains(strings.Join(node.requests, " "), `{"at":"`+at+`"}`) {
			t.Errorf("no request has the time %s: %q", at, node.requests)
		}
	}
	want := "POST " + queues + `h/redrive {"replay":true,"filter":{"result":"rejected","since":1000000000000},"rate":5}`
	if !slices.Contains(node.requests, want) {
		t.Errorf("no request is %s: %q", want, node.requests)
	}
}
