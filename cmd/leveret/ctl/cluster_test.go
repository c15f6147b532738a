package ctl

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/mgmt/api"
)

// staleSocketDir returns a data directory like that of a killed node: the socket file exists, but
// nothing listens on it.
func staleSocketDir(t *testing.T) string {
	t.Helper()
	dir := testkit.SocketDir(t)
	l, err := net.Listen("unix", filepath.Join(dir, "ctl.sock"))
	if err != nil {
		t.Fatal(err)
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestNonMemberHints checks that a mistyped node name produces a list of the members. As in
// RabbitMQ, commands with nothing to do still succeed. The exception is grow, whose success would
// be misleading.
func TestNonMemberHints(t *testing.T) {
	n := &fakeNode{responses: map[string]string{
		"GET /api/nodes":  `200 [{"name":"n@h","running":true},{"name":"m@h","running":false}]`,
		"GET /api/queues": `200 [{"vhost":"/","name":"a","type":"quorum","members":["n@h"]}]`,
		"POST /api/queues/quorum/%2F/a/replicas/add":      `503 {"error":"service_unavailable","reason":"node_not_running"}`,
		"DELETE /api/queues/quorum/%2F/a/replicas/delete": "202",
		"POST /process/forget":                            `503 {"reason":"` + api.ReasonNotMember + `"}`,
	}}
	dir := n.serve(t)
	const hint = "ode m is not a member of the cluster; the members are n@h, m@h"
	for words, want := range map[string]string{
		"queues add_member a m":           "Error:\nnode_not_running\nN" + hint,
		"queues add_member a m@h":         "Error:\nnode_not_running",
		"queues grow m all":               "Error: n" + hint + "\nArguments given:\n\tgrow m all\n\nUsage\n\nleveret queues [--node",
		"queues grow m all --as-rabbitmq": "Error: n" + hint + "\nArguments given:\n\tgrow m all\n\nUsage\n\nrabbitmq-queues [--node",
		"ctl forget_cluster_node m":       "Error:\n" + api.ReasonNotMember + "\nN" + hint,
		"ctl forget_cluster_node m@h":     "Error:\n" + api.ReasonNotMember,
	} {
		_, exit := execute(t, dir, "", strings.Fields(words)...)
		if exit == nil || !strings.HasPrefix(exit.Text, want) ||
			!strings.Contains(want, hint) && strings.Contains(exit.Text, "member of") {
			t.Errorf("%s: %v, want %q", words, exit, want)
		}
	}
	for words, want := range map[string]string{
		"queues shrink m":            "Warning: n" + hint + "\n",
		"queues shrink m@h":          "",
		"queues -q shrink m":         "",
		"queues delete_member a m":   "Warning: n" + hint + "\n",
		"queues delete_member a m@h": "",
	} {
		if stderr, exit := executeStderr(t, dir, strings.Fields(words)...); exit != nil || stderr != want {
			t.Errorf("%s: %v %q, want %q", words, exit, stderr, want)
		}
	}
}

// TestOfflineForget checks that --offline is rejected with a hint.
func TestOfflineForget(t *testing.T) {
	if _, exit := execute(t, staleSocketDir(t), "", "ctl", "forget_cluster_node", "--offline", "m@h"); exit == nil ||
		!strings.Contains(exit.Text, "run this command on a running node") {
		t.Error(exit)
	}
}

// TestUnreachableNodeSuggestion checks that the tool does not suggest another --data-dir if the
// directory belongs to a node that was killed or is still starting.
func TestUnreachableNodeSuggestion(t *testing.T) {
	waits, other := testkit.SocketDir(t), testkit.SocketDir(t)
	if err := os.WriteFile(filepath.Join(waits, "format"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	const stopped, elsewhere = "suggestion: the node with this data directory is not running or is still starting", "suggestion: pass the node's data directory with --data-dir DIR"
	for dir, want := range map[string]string{staleSocketDir(t): stopped, waits: stopped, other: elsewhere} {
		if _, exit := execute(t, "", "", "ctl", "cluster_status", "--data-dir", dir); exit == nil ||
			exit.Code != 69 || !strings.Contains(exit.Text, want) {
			t.Error(exit)
		}
	}
}

// TestWrongNodeNameSuggestion checks that the tool does not call a running node stopped if --node
// names another node.
func TestWrongNodeNameSuggestion(t *testing.T) {
	dir := (&fakeNode{responses: map[string]string{"GET /api/overview": overview}}).serve(t)
	_, exit := execute(t, dir, "", "ctl", "cluster_status", "-n", "other@h")
	if exit == nil || exit.Code != 69 || !strings.Contains(exit.Text, "suggestion: omit --node") {
		t.Error(exit)
	}
}

// TestCommandOfAnotherTool checks that a command of another tool is suggested with that tool's
// name, in the form that the user invoked.
func TestCommandOfAnotherTool(t *testing.T) {
	for words, want := range map[string]string{
		"ctl add_member":                      "Did you mean 'leveret queues add_member'? ",
		"ctl add_member --as-rabbitmq":        "Did you mean 'rabbitmq-queues add_member'? ",
		"ctl quorum_status":                   "Did you mean 'leveret diagnostics quorum_status' or 'leveret queues quorum_status'? ",
		"queues drain":                        "Did you mean 'leveret upgrade drain'? ",
		"diagnostics forget_cluster_node a@h": "Did you mean 'leveret ctl forget_cluster_node'? ",
	} {
		root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
		root.AddCommand(Commands(func(bool) NodeLocation { return NodeLocation{} })...)
		root.SetArgs(strings.Fields(words))
		if err := root.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", words, err, want)
		}
	}
}

// TestFailedChecksInJSON checks that a failed check prints JSON to standard error, as in RabbitMQ.
func TestFailedChecksInJSON(t *testing.T) {
	queues := `[{"name":"a","readable_name":"queue 'a' in vhost '/'","type":"quorum","virtual_host":"/"}]`
	n := &fakeNode{responses: map[string]string{
		"GET /api/overview":                                   overview,
		"GET /api/nodes":                                      `200 [{"name":"n@h","disk_free_alarm":true},{"name":"m@h","mem_alarm":true}]`,
		"GET /api/nodes/n@h":                                  `200 {"name":"n@h","disk_free_alarm":true}`,
		"GET /api/deprecated-features/used":                   `200 [{"name":"a"}]`,
		"GET /api/health/checks/node-is-quorum-critical":      `503 {"status":"failed","reason":"r","queues":` + queues + `}`,
		"GET /api/health/checks/node-is-mirror-sync-critical": `503 {"status":"failed","reason":"r","queues":` + queues + `}`,
		"GET /api/health/checks/virtual-hosts":                `503 {"status":"failed","reason":"r"}`,
		"GET /api/health/checks/reached-target-cluster-size":  `503 {"error":"service_unavailable","reason":"node_unreachable"}`,
	}}
	dir := n.serve(t)
	const listener = `{"interface":"[::]","node":"n@h","port":1,"protocol":"amqp","purpose":"AMQP 0-9-1 and AMQP 1.0"}`
	for words, want := range map[string]string{
		"check_if_node_is_quorum_critical":          `{"message":"r","queues":` + queues + `,"result":"error"}`,
		"check_if_node_is_mirror_sync_critical":     `{"message":"r","queues":` + queues + `,"result":"error"}`,
		"check_virtual_hosts":                       `{"message":"r","result":"error"}`,
		"check_port_listener 2":                     `{"listeners":[` + listener + `],"missing":"2","ports":[1],"result":"error"}`,
		"check_protocol_listener x":                 `{"listeners":[` + listener + `],"missing":"x","protocols":["amqp"],"result":"error"}`,
		"check_alarms":                              `{"global":["Memory alarm on node m@h"],"local":["Free disk space alarm on node n@h"],"message":"Node n@h reported alarms","result":"error"}`,
		"check_local_alarms":                        `{"local":["Free disk space alarm on node n@h"],"message":"Node n@h reported local alarms","result":"error"}`,
		"check_if_any_deprecated_features_are_used": `{"deprecated_features":[{"name":"a"}],"message":"Deprecated features in use: a","result":"error"}`,
		"has_reached_target_cluster_size":           "Error:\nnode_unreachable", // the check did not run
	} {
		out, exit := execute(t, dir, "",
			append(strings.Fields("diagnostics --formatter json"), strings.Fields(words)...)...)
		if out != "" || exit == nil || exit.Code != exitUnavailable || exit.Text != want {
			t.Errorf("%s:\ngot  %q %v\nwant %s", words, out, exit, want)
		}
	}
}

// TestRabbitMQ4Output covers the cluster output that differs in RabbitMQ 4's tools.
func TestRabbitMQ4Output(t *testing.T) {
	row := `{"name":"%s","running":true,"processors":%d,"erlang_version":"1.2","erlang_full_version":"Leveret 1, go1.2","applications":[{"name":"rabbit","version":"4.3.0"}]}`
	n := &fakeNode{responses: map[string]string{
		"GET /api/overview":                          `200 {"node":"n@h","product_version":"4.3.0","cluster_name":"c","listeners":[]}`,
		"GET /api/nodes":                             "200 [" + fmt.Sprintf(row, "m-1@h", 2) + "," + fmt.Sprintf(row, "n@h", 4) + "]",
		"GET /api/nodes/n@h":                         "200 " + fmt.Sprintf(row, "n@h", 4),
		"GET /api/feature-flags":                     "200 []",
		"GET /api/queues/%2F":                        `200 [{"name":"a","type":"classic","node":"m-1@h"},{"name":"b","type":"quorum","node":"n@h","leader":"n@h","members":["n@h","m-1@h"]}]`,
		"GET /api/queues":                            `200 [{"vhost":"/","name":"b","type":"quorum","node":"m-1@h"}]`,
		"POST /api/queues/quorum/%2F/b/replicas/add": `503 {"error":"service_unavailable","reason":"node_not_running"}`,
		"GET /api/queues/%2F/a":                      `200 {"type":"classic"}`,
		"GET /api/queues/%2F/b":                      `200 {"type":"quorum"}`,
		"POST /api/rebalance/queues":                 "204",
	}}
	dir := n.serve(t)
	for words, want := range map[string][]string{
		"ctl -q cluster_status": {"Cluster name: c\nTotal CPU cores available cluster-wide: 6\n\nCluster Tags\n\n(none)\n", "m-1@h: RabbitMQ 4.3.0 on Leveret 1, go1.2\nn@h: RabbitMQ 4.3.0 on Leveret 1, go1.2\n",
			"CPU Cores\n\nNode: m-1@h, available CPU cores: 2\nNode: n@h, available CPU cores: 4\n"},
		"ctl cluster_status --formatter json": {`"versions":{"m-1@h":{"erlang_version":"1.2","rabbitmq_name":"RabbitMQ","rabbitmq_version":"4.3.0"},"n@h":{"erlang_version":"1.2",`,
			`"cluster_tags":[],"cpu_cores":{"m-1@h":2,"n@h":4}`},
		"ctl -q list_queues name leader members":     {"a\tm-1@h\t[m-1@h]\nb\tn@h\t[n@h, m-1@h]\n"},
		"queues rebalance quorum --formatter json":   {`"value":[[["Node name","m-1@h"],["Number of quorum queues",1]]]`},
		"queues -q rebalance stream --formatter csv": {`"Output"`},
		"queues reclaim_quorum_memory b":             {"Will flush Raft WAL of quorum queue b ...\n"},
		"upgrade -q post_upgrade":                    {`[{"Node name", :"m-1@h"}, {"Number of quorum queues", 1}]`},
	} {
		out, exit := execute(t, dir, "", strings.Fields(words)...)
		for _, part := range want {
			if exit != nil || !strings.Contains(out, part) {
				t.Errorf("%s:\ngot  %q %v\nwant %q", words, out, exit, part)
			}
		}
	}
	for words, want := range map[string]string{
		"rebalance classic":          "type classic is not supported. Try one of all, quorum, stream.",
		"reclaim_quorum_memory a":    "This operation is not applicable to classic queues",
		"reclaim_quorum_memory none": "Target queue was not found in virtual host '/'",
	} {
		if _, exit := execute(t, dir, "", append([]string{"queues"}, strings.Fields(words)...)...); exit == nil ||
			exit.Code != exitUnavailable || exit.Text != "Error:\n"+want {
			t.Errorf("%s: %v, want %s", words, exit, want)
		}
	}
	for words, want := range map[string]Exit{
		"quorum_status none": {exitData, "Object (queue, stream, exchange, etc) was not found"},
		"add_member b o@h":   {exitUsage, "Error: node o@h is not a member of the cluster; the members are m-1@h, n@h\n"},
		"add_member b m-1@h": {exitUsage, "Error: node m-1@h is not running\n"},
	} {
		if _, exit := execute(t, dir, "", append([]string{"queues"}, strings.Fields(words)...)...); exit == nil ||
			exit.Code != want.Code || !strings.HasPrefix(exit.Text, want.Text) {
			t.Errorf("%s: %v, want %v", words, exit, want)
		}
	}
}
