package ctl

import (
	"strings"
	"testing"
)

func TestWorkCommands(t *testing.T) {
	const queues = "/api/leveret/queues/%2F/"
	dir := (&fakeNode{responses: map[string]string{
		"GET /api/queues/%2F": `200 [{"name":"plain","messages_scheduled":0},
			{"name":"q","messages_scheduled":2,"work":{"limits":{"rate":{"count":5},"throttled_by":"rate"},"groups":null}}]`,
		"GET " + queues + "q/scheduled": `200 {"total":2,"items":[{"seq":7,"due_at":1500,"routing_key":"q",
			"properties":{"correlation_id":"\u0007"},"payload":"body"}]}`,
		"GET " + queues + "q/groups": `200 {"by":"type","mode":"ordered","total":2,"blocked":1,
			"largest":[{"name":null,"ready":9,"in_flight":0,"blocked_by":null,"blocked_since":null}],
			"longest_blocked":[{"name":"a\u001b[2J","ready":1,"in_flight":1,"blocked_by":"in_flight","blocked_since":0}]}`,
		"GET " + queues + "plain/groups": `200 {"by":null}`,
	}}).serve(t)
	for words, want := range map[string]string{
		"ctl list_queues name messages_scheduled delivery_rate throttled_by groups": "plain\t0\t\t\t\nq\t2\t5\trate\t\n",

		"queues list_scheduled q":                  "1970-01-01T00:00:01.500Z\t7\tq\t\t\"\\a\"\tbody\n",
		"queues list_scheduled q --formatter json": `"due_at":1500`,
		"queues list_groups q":                     "\t9\t0\t\t\n",
		"queues list_groups q --blocked":           "\"a\\x1b[2J\"\t1\t1\tin_flight\t1970-01-01T00:00:00.000Z\n",
		"queues list_groups plain":                 "enable them with the policy key group-by",
		"queues list_scheduled nosuch":             `queue "nosuch" in vhost "/" was not found`,
	} {
		got, exit := execute(t, dir, "", strings.Fields(words+" -s")...)
		if exit != nil {
			got = exit.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", words, got, want)
		}
	}
}

// A queue that has only scheduled messages looks empty in list_queues, so the commands that delete
// them must say so.
func TestDeletingScheduledMessagesWarns(t *testing.T) {
	dir := (&fakeNode{responses: map[string]string{
		"GET /api/queues/%2F":                  `200 [{"name":"q","messages_scheduled":3}]`,
		"GET /api/queues/%2F/q":                `200 {"messages":0,"messages_scheduled":3}`,
		"GET /api/queues/%2F/none":             `200 {"messages":1,"messages_scheduled":0}`,
		"GET /api/vhosts/%2F":                  `200 {"name":"/"}`,
		"DELETE /api/vhosts/%2F":               "204",
		"DELETE /api/queues/%2F/q":             "204",
		"DELETE /api/queues/%2F/q/contents":    "204",
		"DELETE /api/queues/%2F/none/contents": "204",
	}}).serve(t)
	for words, warns := range map[string]bool{
		"purge_queue q": true, "delete_queue q": true, "delete_vhost /": true, "purge_queue none": false,
	} {
		got, exit := executeStderr(t, dir, strings.Fields("ctl -q "+words)...)
		if exit != nil || strings.Contains(got, `scheduled messages of queue "q" (messages: 3)`) != warns {
			t.Errorf("%s: standard error %q, exit %v; want a warning: %t", words, got, exit, warns)
		}
	}
}

func TestDeletingWaitingMessagesWarns(t *testing.T) {
	dir := (&fakeNode{responses: map[string]string{
		"GET /api/queues/%2F/q":             `200 {"messages":6,"messages_ready":1,"messages_unacknowledged":2}`,
		"DELETE /api/queues/%2F/q":          "204",
		"DELETE /api/queues/%2F/q/contents": "204",
	}}).serve(t)
	for _, command := range []string{"purge_queue", "delete_queue"} {
		if got, exit := executeStderr(t, dir, "ctl", command, "q"); exit != nil || !strings.Contains(got, "(messages: 3)") {
			t.Errorf("%s: standard error %q, exit %v; want a warning", command, got, exit)
		}
	}
}
