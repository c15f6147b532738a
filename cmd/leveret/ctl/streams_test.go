package ctl

import (
	"slices"
	"strings"
	"testing"
)

// newStreamNode returns a node with the stream s, the quorum queue q and the super stream inv.
func newStreamNode() *fakeNode {
	const member = `"queue":{"name":"inv-1"},"subscription_id":2,"consumed":3,"offset":2,"offset_lag":1,"credits":9,` +
		`"properties":{"single-active-consumer":"true","name":"app","super-stream":"inv"}`
	const consumers = `200 [{` + member + `,"active":true,"activity_status":"single_active","connection_details":{"name":"a","node":"n@h"}},
		{` + member + `,"active":false,"activity_status":"waiting","connection_details":{"name":"b","node":"n@h"}},
		{"queue":{"name":"s"},"subscription_id":3,"active":true,"activity_status":"up","properties":{"name":"plain"},
		"connection_details":{"name":"b","node":"n@h"}}]`
	const superStream = `{"name":"inv","partitions":[{"name":"inv-0"},{"name":"inv-1"}]}`
	return &fakeNode{responses: map[string]string{
		"GET /api/nodes":        `200 [{"name":"n@h"},{"name":"m@h"}]`,
		"GET /api/queues/%2F/s": `200 {"type":"stream","members":["n@h","m@h"]}`,
		"GET /api/queues/%2F/q": `200 {"type":"quorum"}`,
		"GET /api/queues/%2F":   `200 [{"name":"inv-0","messages":7},{"name":"inv-1"}]`,
		"GET /api/queues": `200 [{"vhost":"/","name":"s","type":"stream","node":"n@h","members":["n@h","m@h"]},
			{"vhost":"/","name":"q","type":"quorum","node":"m@h","members":["m@h"]}]`,
		"POST /api/rebalance/queues":                      "204",
		"POST /api/queues/quorum/%2F/s/replicas/add":      "204",
		"DELETE /api/queues/quorum/%2F/s/replicas/delete": `503 {"reason":"last_node"}`,
		"POST /api/leveret/queues/%2F/s/replicas/restart": `200 {"leader":"m@h"}`,
		"POST /api/leveret/queues/%2F/s/reset-offset":     "204",
		"GET /api/leveret/queues/%2F/s/replicas": `200 [{"role":"writer","node":"n@h","epoch":2,"offset":4,
			"committed_offset":4,"first_offset":0,"readers":1,"segments":1},{"role":"replica","node":"m@h","offset":null}]`,
		"GET /api/stream/%2F/s/tracking":            `200 {"writers":{"w":7},"offsets":{"app":2}}`,
		"GET /api/connections":                      `200 [{"protocol":"stream"}]`,
		"GET /api/stream/connections":               `200 [{"name":"a","node":"n@h"},{"name":"b","node":"n@h"}]`,
		"GET /api/stream/consumers":                 consumers,
		"GET /api/stream/consumers/%2F":             consumers,
		"GET /api/stream/publishers/%2F":            `200 [{"queue":{"name":"s"},"publisher_id":1,"reference":"w","published":3,"confirmed":2,"errored":1}]`,
		"GET /api/stream/super-streams/%2F":         "200 [" + superStream + "]",
		"GET /api/stream/super-streams/%2F/inv":     "200 " + superStream,
		"DELETE /api/stream/super-streams/%2F/inv":  "204",
		"PUT /api/stream/super-streams/%2F/inv":     `400 {"reason":"the name is in use"}`,
		"PUT /api/stream/super-streams/%2F/created": "204",
	}}
}

// The banners, columns and results are those of RabbitMQ 4.2.5.
func TestStreamCommandOutput(t *testing.T) {
	dir := newStreamNode().serve(t)
	const plain = " -s --formatter table"
	for words, want := range map[string]string{
		"streams add_replica s m@h":                                                  "Adding a replica for stream s on node m@h...\n",
		"ctl -s list_connections protocol":                                           "stream\n",
		"ctl list_connections protocol --formatter json":                             "[\n{\"protocol\":\"stream\"}\n]\n",
		"streams restart_stream s":                                                   "Restarting stream s...\nm@h\n",
		"streams -s grow m@h all":                                                    "\n",
		"streams stream_status s" + plain:                                            "writer\tn@h\t2\t4\t4\t0\t1\t1\nreplica\tm@h\t\t\t\t\t\t\n",
		"streams stream_status s --tracking" + plain:                                 "offset\tapp\t2\nsequence\tw\t7\n",
		"streams list_stream_tracking s" + plain:                                     "writer\tw\t7\noffset\tapp\t2\n",
		"streams list_stream_tracking s --offset" + plain:                            "offset\tapp\t2\n",
		"streams reset_offset --stream s --reference app":                            "Resetting stored offset ...\nDone\n",
		"ctl list_stream_connections conn_name subscriptions" + plain:                "a\t1\nb\t2\n",
		"diagnostics list_stream_publishers" + plain:                                 "1\ts\tw\t3\t2\t1\n",
		"streams list_stream_consumers -p missing":                                   "Listing stream consumers ...\n",
		"streams list_stream_consumer_groups" + plain:                                "inv-1\tapp\t1\t2\n",
		"streams add_super_stream created":                                           "Adding a super stream...\nSuper stream created has been created\n",
		"queues rebalance stream -q --formatter table":                               "Node name\tNumber of streams\nn@h\t1\n",
		"queues rebalance all" + plain:                                               "m@h\t1\t0\t0\nn@h\t0\t0\t1\n",
		"ctl activate_stream_consumer --stream inv-1 --reference app":                "Activating a consumer in the group ...\nOK\n",
		"streams list_stream_group_consumers --stream inv-1 --reference app" + plain: "2\ta\tactive (connected)\n2\tb\twaiting (connected)\n",
		"streams list_stream_consumers properties" + plain: strings.Repeat(
			`#{<<"name">> => <<"app">>,<<"single-active-consumer">> => <<"true">>,<<"super-stream">> => <<"inv">>}`+"\n", 2) +
			`#{<<"name">> => <<"plain">>}` + "\n",
		"streams -q list_stream_tracking s --writer": "┌────────┬──────┬────────────────┐\n│ type   │ name │ tracking_value │\n" +
			"├────────┼──────┼────────────────┤\n│ writer │ w    │ 7              │\n└────────┴──────┴────────────────┘\n",
	} {
		if got, exit := execute(t, dir, "", strings.Fields(words)...); exit != nil || got != want {
			t.Errorf("%s:\ngot  %q %v\nwant %q", words, got, exit, want)
		}
	}
	got, exit := execute(t, dir, "", "streams", "-s", "shrink", "m@h")
	if got != "/\ts\t2\terror: the last replica cannot be removed\n" || exit == nil || exit.Code != exitUnavailable {
		t.Errorf("shrink: %q %v", got, exit)
	}
}

func TestStreamCommandErrors(t *testing.T) {
	dir := newStreamNode().serve(t)
	for words, want := range map[string]Exit{
		"add_replica missing m@h":                                  {65, "Object (queue, stream, exchange, etc) was not found"},
		"add_replica q m@h":                                        {69, "Cannot add replicas to quorum queues"},
		"delete_replica q m@h":                                     {69, "Cannot delete replicas from a quorum queue"},
		"delete_replica s m@h":                                     {69, "Cannot delete the last member of a stream"},
		"grow m@h odd":                                             {64, "valid strategies are all or even"},
		"restart_stream q":                                         {69, "{:not_supported_for_type, :rabbit_quorum_queue}"},
		"stream_status q":                                          {69, "Cannot get stream status of a quorum queue"},
		"list_stream_tracking none":                                {69, "The stream does not exist."},
		"list_stream_tracking s --offset --writer":                 {64, "Specify only one of"},
		"list_stream_connections bad":                              {64, "Info key(s) bad are not supported"},
		"list_stream_group_consumers --stream s":                   {64, "not enough arguments."},
		"list_stream_group_consumers --stream s --reference plain": {69, "The group does not exist"},
		"reset_offset --stream none --reference app":               {69, "The stream does not exist"},
		"add_super_stream inv":                                     {70, "the name is in use"},
		"add_super_stream x -p none":                               {70, `{:no_such_vhost, "none"}`},
		"add_super_stream x --partitions 0":                        {64, "must be greater than 0"},
		"add_super_stream x --partitions 2 --binding-keys a":       {64, "not both"},
		"add_super_stream x --max-age 1x":                          {64, "Invalid value for --max-age"},
		"add_super_stream x --max-age PT0S":                        {64, "Invalid value for --max-age"},
		"add_super_stream x --max-length-bytes x":                  {64, "Invalid value for --max-length-bytes"},
		"add_super_stream x --leader-locator x":                    {64, "Invalid value for --leader-locator"},
		"add_super_stream x --initial-cluster-size 0":              {64, "Invalid value for --initial-cluster-size"},
		"delete_super_stream none":                                 {70, "stream_not_found"},
	} {
		_, exit := execute(t, dir, "", append([]string{"streams"}, strings.Fields(words)...)...)
		if exit == nil || exit.Code != want.Code || !strings.Contains(exit.Text, want.Text) {
			t.Errorf("%s: got %+v, want %+v", words, exit, want)
		}
	}
}

func TestSuperStreamFlags(t *testing.T) {
	n := newStreamNode()
	_, exit := execute(t, n.serve(t), "", strings.Fields("streams add_super_stream created --binding-keys a,b --max-age P1M1DT10M30S "+
		"--max-length-bytes 1gb --stream-max-segment-size-bytes 5MiB --leader-locator balanced --initial-cluster-size 1")...)
	const want = `PUT /api/stream/super-streams/%2F/created {"binding-keys":"a,b","arguments":{"max-length-bytes":"1000000000",` +
		`"stream-max-segment-size-bytes":"5242880","max-age":"2679030s","queue-leader-locator":"balanced","initial-cluster-size":"1"}}`
	if exit != nil || !slices.Contains(n.requests, want) {
		t.Errorf("got %v and the requests %q, want %q", exit, n.requests, want)
	}
}

// The warnings go to standard error, even with --silent.
func TestStreamCommandWarnings(t *testing.T) {
	dir := newStreamNode().serve(t)
	for words, want := range map[string]string{
		"add_replica s m@h": `stream "s" has two replicas`,
		"delete_super_stream inv": "deletes these streams and their messages:\n  queue \"inv-0\" in vhost \"/\" (messages: 7)\n" +
			"  queue \"inv-1\" in vhost \"/\" (messages: unknown)\n",
	} {
		got, exit := executeStderr(t, dir, append([]string{"streams", "-s"}, strings.Fields(words)...)...)
		if exit != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %q %v, want %q", words, got, exit, want)
		}
	}
}
