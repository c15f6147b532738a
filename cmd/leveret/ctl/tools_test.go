package ctl

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

const overview = `200 {"node":"n@h","product_version":"3.13.7","listeners":[{"node":"n@h","protocol":"amqp","ip_address":"::","port":1},{"node":"m@h","protocol":"stomp","ip_address":"::","port":2}],"object_totals":{"queues":2}}`

// TestTools runs commands against a node with a disk alarm and one configured plugin.
func TestTools(t *testing.T) {
	n := &fakeNode{responses: map[string]string{
		"GET /api/overview":                                 overview,
		"GET /api/nodes":                                    `200 [{"name":"n@h","running":true,"raft_state":"leader","raft_membership":"voter","disk_free_alarm":true},{"name":"m@h","running":true,"raft_state":"follower","raft_membership":"promotable"},{"name":"o@h","running":false}]`,
		"GET /api/nodes/n@h":                                `200 {"name":"n@h","message_sizes":[{"most":100,"messages":3},{"most":1000,"messages":1}],"disk_free_alarm":true,"enabled_plugins":["rabbitmq_event_exchange"],"os_pid":"x"}`,
		"PUT /api/feature-flags/nosuch/enable":              `400 {"error":"bad_request","reason":"unsupported"}`,
		"POST /api/rebalance/queues":                        "204",
		"GET /api/nodes/n@h/memory":                         `200 {"memory":{"heap":50,"a":75,"b":25,"strategy":"x"}}`,
		"GET /api/health/checks/virtual-hosts":              `200 {"status":"ok"}`,
		"GET /api/deprecated-features/used":                 `200 [{"name":"a"},{"name":"b"}]`,
		"GET /api/health/checks/metadata-store/initialized": "200 {}",
		"GET /api/health/checks/quorum-queues-without-elected-leaders/all-vhosts/pattern/%5Ea": "200 {}",
		"GET /api/health/checks/quorum-queues-without-elected-leaders/vhost/%2F/pattern/%5Ea":  `503 {"status":"failed","reason":"r"}`,
		"GET /api/health/checks/reached-target-cluster-size":                                   "200 {}",
		"DELETE /api/auth/attempts/n@h":                                                        "204",
		"GET /api/queues/%2F/s":                                                                `200 {"type":"stream","node":"n@h","consumers":2,"segments":1}`,
		"GET /api/queues/%2F/c":                                                                `200 {"type":"classic","node":"n@h"}`,
		"GET /api/leveret/queues/%2F/s/replicas":                                               `200 [{"role":"writer","node":"n@h","epoch":1,"offset":4,"committed_offset":4,"first_offset":4,"readers":2,"segments":1}]`,
		"GET /api/vhost-limits":                                                                `200 [{"vhost":"/","value":{"max-queues":2}}]`,
		"GET /api/vhost-limits/%2F":                                                            `200 [{"vhost":"/","value":{"max-queues":2}}]`,
		"GET /api/queues/%2F/m":                                                                `200 {"type":"classic","slave_nodes":["m@h"],"synchronised_slave_nodes":["m@h"]}`,
		"GET /api/queues/%2F/late":                                                             `200 {"type":"classic","slave_nodes":["m@h"],"synchronised_slave_nodes":[]}`,
		"GET /api/leveret/checks/initial-sync":                                                 `503 {"status":"failed","reason":"r","queues":[{"readable_name":"queue 'a' in vhost '/'"},{"readable_name":"queue 'b' in vhost '/'"}]}`,
		"GET /api/health/checks/node-is-quorum-critical":                                       `503 {"status":"failed","reason":"r","queues":[{"readable_name":"queue 'a' in vhost '/'"}]}`,
		"GET /api/health/checks/node-is-mirror-sync-critical":                                  `200 {"status":"ok"}`,
		"GET /api/queues/%2F":                                                                  `200 [{"name":"a","state":"running","node":"n@h","slave_nodes":["m@h","o@h"],"synchronised_slave_nodes":[]},{"name":"b","state":"running","node":"m@h"},{"name":"c","state":"down","node":"o@h"}]`,
		"GET /api/user-limits/u":                                                               `200 [{"user":"u","value":{"max-channels":2}}]`,
		"GET /api/queues":                                                                      `200 [{"vhost":"/","name":"a","type":"quorum","node":"n@h","members":["n@h"]},{"vhost":"/","name":"b","type":"quorum","node":"m@h","members":["n@h","m@h"]},{"vhost":"/","name":"c","type":"classic","node":"n@h"},{"vhost":"/","name":"d","type":"classic","node":"n@h","slave_nodes":["m@h"]}]`,
		"POST /api/queues/quorum/%2F/a/replicas/add":                                           "204",
		"POST /api/queues/quorum/%2F/b/replicas/add":                                           "204",
		"DELETE /api/queues/quorum/%2F/a/replicas/delete":                                      `503 {"error":"service_unavailable","reason":"last_node"}`,
		"DELETE /api/queues/quorum/%2F/b/replicas/delete":                                      "202",
		"DELETE /api/user-limits/u/max-channels":                                               "204",
	}}
	dir := n.serve(t)
	pid := filepath.Join(t.TempDir(), "pid")
	self := strconv.Itoa(os.Getpid())
	if err := os.WriteFile(pid, []byte(self+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		words, want string
		code        int
		text        string
	}{
		{"diagnostics -q check_local_alarms", "", 69, "Error:\nFree disk space alarm on node n@h"},
		{"diagnostics -q check_alarms", "", 69, "Free disk space alarm on node n@h"},
		{"diagnostics alarms --formatter json", `{"global":[],"local":["Free disk space alarm on node n@h"],"message":"Node n@h reported alarms","result":"ok"}` + "\n", 0, ""},
		{"diagnostics -q listeners", "Interface: [::], port: 1, protocol: amqp, purpose: AMQP 0-9-1 and AMQP 1.0\n", 0, ""},
		{"diagnostics -q check_port_listener 1", "A listener for port 1 is running on node n@h.\n", 0, ""},
		{"diagnostics -q check_port_listener 2", "", 69, "No listener for port 2 is active on node n@h. Found listeners that use the following ports: 1"},
		{"diagnostics -q check_protocol_listener stomp", "", 69, "Error:\nNo listener for protocol stomp is active on node n@h"},
		{"diagnostics -q check_protocol_listener AMQP091", "A listener for protocol AMQP091 is running on node n@h.\n", 0, ""},
		{"diagnostics -q check_virtual_hosts", "Node n@h reported all vhosts as running\n", 0, ""},
		{"diagnostics -q check_if_metadata_store_is_initialized", "Metadata store on node n@h has completed its initialization\n", 0, ""},
		{"diagnostics -q check_for_quorum_queues_without_an_elected_leader ^a --across-all-vhosts", "Node n@h reported all quorum queue as having responsive leader replicas\n", 0, ""},
		{"diagnostics -q check_for_quorum_queues_without_an_elected_leader ^a", "", 69, "Error:\nr"},
		{"diagnostics -q check_if_any_deprecated_features_are_used", "", 69, "Error:\nDeprecated features in use: a, b"},
		{"queues -q grow n@h all --errors-only --membership voter", "\n", 0, ""},
		{"queues -q grow m@h all", "vhost\tname\tsize\tresult\n/\ta\t2\tok\n", 0, ""},
		{"queues -q grow o@h even", "vhost\tname\tsize\tresult\n/\tb\t3\tok\n", 0, ""},
		{"queues -q grow o@h all --queue-pattern ^a", "vhost\tname\tsize\tresult\n/\ta\t2\tok\n", 0, ""},
		{"queues -q shrink n@h", "vhost\tname\tsize\tresult\n/\ta\t1\terror: the last node cannot be removed\n/\tb\t1\tok\n", 69, "Error:\nCould not delete a replica on n@h for 1 of the quorum queues"},
		{"queues -q shrink n@h --errors-only", "vhost\tname\tsize\tresult\n/\ta\t1\terror: the last node cannot be removed\n", 69, "Error:\nCould not delete"},
		{"queues -q delete_member b m@h", "", 0, ""},
		{"diagnostics -q erlang_version --details --offline", "\n", 0, ""},
		{"upgrade -q has_reached_target_cluster_size", "Target cluster size has been reached on node n@h\n", 0, ""},
		{"queues -q check_if_new_quorum_queue_replicas_have_finished_initial_sync", "", 69, "Error:\nqueue 'a' in vhost '/' hasn't finished synchronization with n@h.\nqueue 'b' in vhost '/' hasn't finished"},
		{"queues -q check_if_node_is_quorum_critical", "", 69, "Error:\nqueue 'a' in vhost '/' would lose quorum if node n@h is stopped"},
		{"queues -q check_if_node_is_mirror_sync_critical", "Node n@h reported no classic mirrored queues without online synchronised mirrors\n", 0, ""},
		{"upgrade -q await_online_quorum_plus_one -t 1", "", 69, "Error:\ntime is up, no quorum + 1 online replicas"},
		{"upgrade -q await_online_synchronized_mirror -t 10", "", 0, ""},
		{"ctl -q list_queues name slave_pids synchronised_slave_pids", "name\tslave_pids\tsynchronised_slave_pids\na\t[m@h, o@h]\t[]\nb\t\t\nc\t\t\n", 0, ""},
		{"ctl -s list_queues name --online", "a\nb\n", 0, ""},
		{"ctl -s list_queues name --offline", "c\n", 0, ""},
		{"ctl -s list_queues name --local", "a\n", 0, ""},
		{"ctl sync_queue m", "Synchronising queue 'm' in vhost '/' ...\n", 0, ""},
		{"ctl -q sync_queue late -t 1", "", 75, ""},
		{"ctl -q sync_queue c", "", 69, "Error:\nnot_mirrored"},
		{"ctl -q sync_queue s", "", 69, "Error:\nstream_queue_not_supported"},
		{"ctl -q cancel_sync_queue m", "not_syncing\n", 0, ""},
		{"diagnostics -q message_size_stats", "Message Size\tCount\tPercentage\nbelow 100B\t3\t75.00\nbetween 100B and 1KB\t1\t25.00\n", 0, ""},
		{"diagnostics reset_node_auth_attempt_metrics --formatter json", `{"node":"n@h","result":"ok"}` + "\n", 0, ""},
		{"diagnostics -q metadata_store_status --formatter table", "Node Name\tRaft State\tMembership\nn@h\tleader\tvoter\nm@h\tfollower\tpromotable\no@h\tnoproc\t\n", 0, ""},
		{"queues -q stream_status s", "role\tnode\tepoch\toffset\tcommitted_offset\tfirst_offset\treaders\tsegments\nwriter\tn@h\t1\t4\t4\t4\t2\t1\n", 0, ""},
		{"queues -q stream_status c", "", 69, "Error:\nCannot get stream status of a classic queue"},
		{"diagnostics -q memory_breakdown --unit bytes", "a: 75 bytes (75.00%)\nb: 25 bytes (25.00%)\n", 0, ""},
		{"diagnostics -q memory_breakdown", "a: 0.0000 gb (75.00%)\nb: 0.0000 gb (25.00%)\n", 0, ""},
		{"ctl status --unit kb", "", 64, "Error (argument validation): \"unit 'kb' is not supported. Please use one of: bytes, mb, gb\""},
		{"diagnostics resolve_hostname localhost --address-family x", "", 64, "Error (argument validation): --address-family"},
		{"ctl -q node_health_check", "", 70, "Error:\nError: health check failed. Message: resource alarm(s) in effect:[{resource_limit,disk,n@h}]"},
		{"ctl -q enable_feature_flag nosuch", "", 64, "Error:\nThis feature flag is not supported by node n@h"},
		{"ctl -q enable_feature_flag all", "", 0, ""},
		{"ctl -q await_online_nodes 1", "", 0, ""},
		{"ctl -q await_online_nodes 2", "", 70, "Error:\nError: 2 nodes will not join"},
		{"ctl wait " + pid, "Waiting for pid file '" + pid + "' to appear\npid is " + self + "\nWaiting for erlang distribution on node 'n@h' while OS process '" + self + "' is running\n" +
			"Waiting for applications 'rabbit_and_plugins' to start on node 'n@h'\nApplications 'rabbit_and_plugins' are running on node 'n@h'\n", 0, ""},
		{"ctl -q wait -t 0.01 /nowhere/pid", "", 75, "Error: operation wait on node n@h timed out. Timeout value used: 10"},
		{"ctl -q wait --pid 999999999", "", 69, "Error:\nprocess_not_running"},
		{"ctl wait", "", 64, "Error (argument validation): either PIDFILE or --pid is needed"},
		{"ctl help nosuch", "", 64, "\nCommand 'nosuch' not found."},
		{"ctl -q stop", "", 70, "Error:\ncannot signal the node's process from here"},
		{"ctl -q clear_user_limits u all", "", 0, ""},
		{"ctl list_user_limits --user u --formatter json", `{"message":"{\"max-channels\":2}"}` + "\n", 0, ""},
		{"queues -q rebalance all --formatter csv", "\"Node name\",\"Number of quorum queues\",\"Number of replicated classic queues\"\n\"m@h\",\"1\",\"0\"\n\"n@h\",\"1\",\"1\"\n", 0, ""},
		{"queues rebalance quorum --queue-pattern a --formatter json", `{"node":"n@h","result":"ok","value":[[["Node name","n@h"],["Number of quorum queues",1],["Number of replicated classic queues",0]]]}` + "\n", 0, ""},
		{"queues -q rebalance quorum --vhost-pattern none", "┌────────┐\n│ Output │\n├────────┤\n│ []     │\n└────────┘\n", 0, ""},
		{"upgrade -q post_upgrade", "[{\"Node name\", :m@h}, {\"Number of quorum queues\", 1}, {\"Number of replicated classic queues\", 0}]\n" +
			"[{\"Node name\", :n@h}, {\"Number of quorum queues\", 1}, {\"Number of replicated classic queues\", 1}]\n", 0, ""},
		{"queues -q rebalance lazy", "", 69, "Error:\ntype lazy is not supported. Try one of all, classic, quorum."},
		{"plugins -q list -m ^rabbitmq_(event|top)", "rabbitmq_event_exchange\nrabbitmq_top\n", 0, ""},
		{"plugins -q list -m -e ^rabbitmq_(event|top)", "rabbitmq_event_exchange\n", 0, ""},
		{"plugins -s list ^rabbitmq_(event|top)", "[E*] rabbitmq_event_exchange 3.13.7\n[  ] rabbitmq_top            3.13.7\n", 0, ""},
		{"plugins -s list -v ^rabbitmq_top", "[  ] rabbitmq_top\n     Version:     \t3.13.7\n     Dependencies:\t[]\n     Description: \tNot supported by Leveret\n", 0, ""},
		{"queues -q add_member q n@h --membership non_voter", "", 65, "Error (argument validation): Bad argument: replicas that never vote"},
		{"queues -q grow n@h all --membership nonsense", "", 65, "Error (argument validation): Bad argument: voter status"},
		{"plugins -q list (", "", 64, "Error (argument validation): error parsing regexp"},
		{"plugins -q is_enabled rabbitmq_management rabbitmq_event_exchange", "Plugins rabbitmq_management, rabbitmq_event_exchange are enabled on node n@h\n", 0, ""},
		{"plugins -q list -m -e backend_(http|ldap)|k8s",
			"rabbitmq_auth_backend_http\nrabbitmq_auth_backend_ldap\nrabbitmq_peer_discovery_k8s\n", 0, ""},
		{"plugins -q is_enabled rabbitmq_shovel", "", 69, "Error:\nPlugin rabbitmq_shovel is not enabled on node n@h. Enabled plugins and dependencies: "},
		{"plugins -q enable nosuch", "", 70, "Error:\n{:plugins_not_found, [:nosuch]}"},
		{"plugins -q enable rabbitmq_tracing", "The following plugins have been configured:\n  rabbitmq_tracing\nApplying plugin configuration to n@h...\nPlugin configuration unchanged.\n", 0, ""},
		{"ctl -q list_vhost_limits", `{"max-queues":2}` + "\n", 0, ""},
		{"ctl list_vhost_limits --formatter json", `{"node":"n@h","result":"ok","value":"{\"max-queues\":2}"}` + "\n", 0, ""},
		{"ctl -q list_vhost_limits --global", "vhost\tlimits\n/\t{\"max-queues\":2}\n", 0, ""},
		{"ctl --version", "3.13.7\n", 0, ""},
		{"diagnostics -V", "3.13.7\n", 0, ""},
		{"ctl eval node().", "n@h\n", 0, ""},
		{"ctl eval rabbit_nodes:is_running(node(),rabbit).", "true\n", 0, ""},
		{"ctl eval rabbit:alarms().", "[{resource_limit,disk,n@h}]\n", 0, ""},
		{"ctl eval " + dockerHealthCheck + ".", "", 69, "Error:\n{:badmatch, {[{resource_limit,disk,n@h}], :no_alarms}}"},
		{"ctl eval ssl:clear_pem_cache().", "ok\n", 0, ""},
		{"ctl eval length(rabbit_alarm:get_alarms()).", "1\n", 0, ""},
		{"ctl eval rabbit_misc:version().", "\"3.13.7\"\n", 0, ""},
		{"ctl eval nodes().", "[m@h]\n", 0, ""},
		{"ctl eval length(rabbit_nodes:list_running()).", "2\n", 0, ""},
		{"ctl eval rabbit_mnesia:cluster_nodes(all).", "[n@h,m@h,o@h]\n", 0, ""},
		{"ctl eval rabbit_mnesia:is_clustered().", "true\n", 0, ""},
		{"ctl eval )", "", 64, "Error: unsupported expression"},
		{"ctl eval 1+1.", "", 64, "Error: unsupported expression"},
		{"plugins -q disable rabbitmq_shovel", "The following plugins have been configured:\nApplying plugin configuration to n@h...\nPlugin configuration unchanged.\n", 0, ""},
		{"plugins -q set --offline rabbitmq_management", "The following plugins have been configured:\n  rabbitmq_management\nApplying plugin configuration to n@h...\nPlugin configuration unchanged.\n", 0, ""},
		{"plugins -q enable", "", 64, "Error (argument validation): not enough arguments."},
	} {
		got, exit := execute(t, dir, "", strings.Fields(c.words)...)
		if exit == nil {
			exit = &Exit{}
		}
		if got != c.want || exit.Code != c.code || !strings.HasPrefix(exit.Text, c.text) {
			t.Errorf("%s:\ngot  %d %q %q\nwant %d %q %q", c.words, exit.Code, got, exit.Text, c.code, c.want, c.text)
		}
	}
}

// TestEvaluateLogin covers the Erlang expressions with which provisioning tools check a password. A
// wrong password is a result, not a failure.
func TestEvaluateLogin(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if name, password, _ := r.BasicAuth(); name != "u" || password != `a "b" \ c` {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = w.Write([]byte(`{"reason":"Login failed"}`))
	}))
	t.Cleanup(s.Close)
	const asked = `rabbit_access_control:check_user_pass_login(`
	for expression, want := range map[string]string{
		asked + `list_to_binary("u"), list_to_binary("a \"b\" \\ c")).`:                            "{ok,{user,<<\"u\">>,[],[{rabbit_auth_backend_internal,none}]}}\n",
		asked + `<<"u">>, <<"a \"b\" \\ c">>)`:                                                     "{ok,{user,<<\"u\">>,[],[{rabbit_auth_backend_internal,none}]}}\n",
		`rabbit_auth_backend_internal:user_login_authentication(<<"u">>, [{password, <<"ab">>}]).`: "{refused,\"user '~ts' - invalid credentials\",[<<\"u\">>]}\n",
		asked + `list_to_binary("u"), list_to_binary("ab")).`:                                      "{refused,<<\"u\">>,\"user '~ts' - invalid credentials\",[<<\"u\">>]}\n",
	} {
		if out, exit := execute(t, "", "", "ctl", "eval", expression, "--uri", s.URL); exit != nil || out != want {
			t.Errorf("%s: %v %q, want %q", expression, exit, out, want)
		}
	}
}

// TestHashPassword checks that the command prints a salted hash without a node.
func TestHashPassword(t *testing.T) {
	out, exit := execute(t, "/nowhere", "", "ctl", "-q", "hash_password", "secret")
	if u := (meta.User{PasswordHash: strings.TrimSpace(out)}); exit != nil || !u.Matches("secret") ||
		u.Matches("other") {
		t.Errorf("%q, %v", out, exit)
	}
	if _, exit := execute(t, "/nowhere", "", "ctl", "hash_password", "secret", "more"); exit == nil ||
		strings.Contains(exit.Text, "secret") {
		t.Errorf("%v shows the password", exit)
	}
}

// TestEncode checks that encrypting and decrypting round-trip without a node.
func TestEncode(t *testing.T) {
	for _, c := range []struct{ encode, decode, value, want string }{
		{"encode", "decode", `<<"se cret">>`, `<<"se cret">>`},
		{"encode", "decode", `se"cret`, `<<"se\"cret">>`},
		{"encrypt_conf_value", "decrypt_conf_value", `se"cret`, `se"cret`},
	} {
		text, exit := execute(t, "/nowhere", "", "ctl", "-q", c.encode, c.value, "pass", "--cipher", "aes_256_cbc",
			"--iterations", "9")
		if exit != nil || strings.Contains(text, "cret") {
			t.Fatalf("%s: %q, %v", c.encode, text, exit)
		}
		got, exit := execute(t, "/nowhere", "pass\n", "ctl", "-q", c.decode, strings.TrimSpace(text), "--cipher",
			"aes_256_cbc", "--iterations", "9")
		if exit != nil || got != c.want+"\n" {
			t.Errorf("%s of %q: %q, %v", c.decode, text, got, exit)
		}
		if got, exit := execute(t, "/nowhere", "", "ctl", c.decode, strings.TrimSpace(text), "wrong"); exit == nil {
			t.Errorf("another passphrase: %q", got)
		}
	}
	if _, exit := execute(t, "/nowhere", "", "ctl", "encode", "x", "pass", "--cipher", "rot13"); exit == nil ||
		!strings.Contains(exit.Text, "aes_256_cbc") {
		t.Errorf("an unknown cipher: %v", exit)
	}
}

// TestURI checks --uri with credentials and a path prefix, and that errors do not show the
// password.
func TestURI(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, password, _ := r.BasicAuth()
		if name != "u" || password != "s:ecret" || r.URL.Path != "/p/api/overview" {
			w.WriteHeader(http.StatusUnauthorized)
			_, _ = w.Write([]byte(`{"error":"not_authorized","reason":"Login failed"}`))
			return
		}
		_, _ = w.Write([]byte(`{"node":"far@h"}`))
	}))
	t.Cleanup(s.Close)
	host := strings.TrimPrefix(s.URL, "http://")
	if out, exit := execute(t, "", "", "ctl", "-q", "ping", "--uri", "http://u:s%3Aecret@"+host+"/p/"); exit != nil ||
		out != "Ping succeeded\n" {
		t.Errorf("%q, %v", out, exit)
	}
	_, exit := execute(t, "", "", "ctl", "-q", "ping", "--uri", "http://u:wrong1@"+host+"/p/")
	if exit == nil || exit.Code != 65 || exit.Text != "Error:\nLogin failed" {
		t.Errorf("%+v", exit)
	}
	_, exit = execute(t, "", "", "ctl", "-q", "ping", "-t", "5", "--uri", "http://u:wrong1@127.0.0.1:1")
	if exit == nil || exit.Code != 69 || strings.Contains(exit.Text, "wrong1") {
		t.Errorf("%+v", exit)
	}
}

// TestUnknownCommand checks the suggestions for a mistyped command.
func TestUnknownCommand(t *testing.T) {
	for typed, want := range map[string]string{
		"lst_queues": "\nCommand 'lst_queues' not found. \nDid you mean 'list_queues'? \n", // RabbitMQ's text
		"list_vhost": "Did you mean 'list_vhosts' or 'list_vhost_limits'? ",
		"nonsense":   "Available commands:",
	} {
		if _, exit := execute(t, t.TempDir(), "", "ctl", typed); exit == nil || exit.Code != exitUsage ||
			!strings.Contains(exit.Text, want) {
			t.Errorf("%s: %v", typed, exit)
		}
	}
}

// TestHelpStandsAlone checks that no summary refers to another one, because commands are listed
// alphabetically.
func TestHelpStandsAlone(t *testing.T) {
	for _, tool := range tools {
		for _, k := range tool.commands() {
			if strings.HasPrefix(k.short, "The same") || strings.Contains(k.short, " such ") ||
				strings.HasSuffix(k.short, " that") ||
				strings.Contains(k.name(), "reset") && !strings.HasPrefix(k.short, "Delete") {
				t.Errorf("%s %s: summary %q is not self-contained", tool.name, k.name(), k.short)
			}
		}
	}
}
