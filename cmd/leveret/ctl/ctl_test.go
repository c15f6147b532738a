package ctl

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// fakeNode serves canned management API responses on a control socket.
type fakeNode struct {
	responses map[string]string // maps "METHOD path" to "STATUS body"
	requests  []string
}

// ServeHTTP records the request, and responds with 404 if it has no canned response.
func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	n.requests = append(n.requests, strings.TrimSpace(r.Method+" "+r.URL.EscapedPath()+" "+string(body)))
	answer, ok := n.responses[r.Method+" "+r.URL.EscapedPath()]
	for _, name := range []string{"all_nodes", "before", "seen_messages"} {
		if special, has := n.responses[r.Method+" "+r.URL.EscapedPath()+"?"+name]; has && r.URL.Query().Has(name) {
			answer, ok = special, true
		}
	}
	if !ok && r.URL.Path == "/api/overview" {
		answer, ok = `200 {"node":"n@h"}`, true
	}
	if !ok {
		answer = `404 {"error":"Object Not Found","reason":"Not Found"}`
	}
	status, text, _ := strings.Cut(answer, " ")
	w.WriteHeader(map[string]int{"200": 200, "202": 202, "204": 204, "400": 400, "401": 401, "404": 404, "500": 500,
		"409": 409, "503": 503}[status])
	_, _ = io.WriteString(w, text)
}

// serve starts the node and returns the data directory that contains its socket.
func (n *fakeNode) serve(t *testing.T) string {
	t.Helper()
	dir := testkit.SocketDir(t)
	l, err := net.Listen("unix", filepath.Join(dir, "ctl.sock"))
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: n}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		_ = s.Close()
		<-done
	})
	return dir
}

// execute runs a tool against the node in a data directory.
func execute(t *testing.T, dir, stdin string, words ...string) (stdout string, exit *Exit) {
	t.Helper()
	stdout, _, exit = executeBoth(t, dir, stdin, words...)
	return stdout, exit
}

// executeStderr is like execute, but returns standard error.
func executeStderr(t *testing.T, dir string, words ...string) (stderr string, exit *Exit) {
	t.Helper()
	_, stderr, exit = executeBoth(t, dir, "", words...)
	return stderr, exit
}

func executeBoth(t *testing.T, dir, stdin string, words ...string) (stdout, stderr string, exit *Exit) {
	t.Helper()
	for _, c := range Commands(func(bool) NodeLocation {
		return NodeLocation{Socket: filepath.Join(dir, "ctl.sock"),
			Node: "n@h"}
	}) {
		if c.Name() != words[0] {
			continue
		}
		var out, errOut bytes.Buffer
		c.SetOut(&out)
		c.SetErr(&errOut)
		c.SetIn(strings.NewReader(stdin))
		c.SetArgs(words[1:])
		if err := c.Execute(); err != nil && !errors.As(err, &exit) {
			t.Fatalf("%v: error %v is not an *Exit", words, err)
		}
		return out.String(), errOut.String(), exit
	}
	t.Fatalf("no tool %s", words[0])
	return "", "", nil
}

func TestFormats(t *testing.T) {
	n := &fakeNode{responses: map[string]string{
		"GET /api/queues/%2F": `200 [{"name":"a\tb","messages":7,"arguments":{"x-max-length":5,"x-queue-type":"quorum"},"durable":true},` +
			`{"name":"q\"<","messages":0,"arguments":{},"durable":false}]`,
		"GET /api/policies/%2F": `200 [{"vhost":"/","name":"p","pattern":"^","apply-to":"all","definition":{"max-length":5},"priority":0}]`,
		"GET /api/users":        `200 [{"name":"m","tags":["x","y"]},{"name":"n","tags":[]}]`,
		"GET /api/queues/v":     `200 []`,
		"GET /api/vhosts":       `200 [{"name":"/","cluster_state":{"n@h":"running"},"metadata":{"tags":[]}}]`,
		"GET /api/policies/v":   `200 []`, "GET /api/vhost-limits/v": `200 []`, "GET /api/parameters": `200 []`, "GET /api/operator-policies/v": `200 []`,
		"GET /api/connections": `200 [{"peer_host":"127.0.0.1","protocol":"AMQP 0-9-1","client_properties":{"c":{"d":true}}}]`,
	}}
	dir := n.serve(t)
	for _, c := range []struct{ words, want string }{
		{"list_queues", "Timeout: 60.0 seconds ...\nListing queues for vhost / ...\nname\tmessages\na\\tb\t7\nq\"<\t0\n"},
		{"list_queues -q name durable arguments", "name\tdurable\targuments\n" + "a\\tb\ttrue\t[{\"x-max-length\",5},{\"x-queue-type\",\"quorum\"}]\nq\"<\tfalse\t[]\n"},
		{"-s list_queues name,messages", "a\\tb\t7\nq\"<\t0\n"},
		{"list_queues --no-table-headers -q messages", "7\n0\n"},
		{"list_queues --formatter csv", "\"name\",\"messages\"\n\"a\\tb\",\"7\"\n\"q\"\"<\",\"0\"\n"},
		{"list_queues --formatter json name messages arguments durable", "[\n" + `{"name":"a\tb","messages":7,"arguments":[["x-max-length","long",5],["x-queue-type","longstr","quorum"]],"durable":true}` +
			"\n," + `{"name":"q\"<","messages":0,"arguments":[],"durable":false}` + "\n]\n"},
		{"list_queues -q --formatter pretty_table messages", "┌──────────┐\n│ messages │\n├──────────┤\n│ 7        │\n├──────────┤\n│ 0        │\n└──────────┘\n"},
		{"list_queues --offline -q", ""},
		{"list_queues -q -p v", ""},
		{"list_queues --formatter json -p v", "[]\n"},
		{"list_policies -q -p v", "\n"}, // provisioning tools read this line
		{"list_vhost_limits -q -p v", "\n"},
		{"list_parameters -q -p v", "\n"},
		{"list_vhosts -q name protected_from_deletion metadata", "name\tprotected_from_deletion\tmetadata\n/\tfalse\t{\"tags\":[]}\n"},
		{"list_queues -p nope -q", ""},
		{"list_users -q", "user\ttags\nm\t[x, y]\nn\t[]\n"},
		{"list_users --formatter json", "[\n{\"user\":\"m\",\"tags\":[\"x\",\"y\"]}\n,{\"user\":\"n\",\"tags\":[]}\n]\n"},
		{"list_vhosts -s name cluster_state", "/\t[{n@h, running}]\n"},
		{"list_vhosts --formatter json cluster_state", "[\n{\"cluster_state\":{\"n@h\":\"running\"}}\n]\n"},
		{"list_policies -s", "/\tp\t^\tall\t{\"max-length\":5}\t0\n"},
		{"list_policies --formatter json", "[\n" + `{"vhost":"/","name":"p","pattern":"^","apply-to":"all","definition":"{\"max-length\":5}","priority":0}` + "\n]\n"},
		{"list_connections -s peer_host protocol", "127.0.0.1\t{0,9,1}\n"},
		{"list_connections --formatter json peer_host protocol client_properties", "[\n" + `{"peer_host":[127,0,0,1],"protocol":[0,9,1],"client_properties":[["c","table",[["d","bool",true]]]]}` + "\n]\n"},
		{"ping", "Will ping n@h. This only checks if the OS process is running and registered with epmd. Timeout: 60000 ms.\nPing succeeded\n"},
		{"ping --formatter json", "{\"message\":\"Ping succeeded\"}\n"},
		{"await_startup --timeout 5", ""},
	} {
		got, exit := execute(t, dir, "", append([]string{"ctl"}, strings.Fields(c.words)...)...)
		if exit != nil || got != c.want {
			t.Errorf("%s: %v\ngot  %q\nwant %q", c.words, exit, got, c.want)
		}
	}
}

func TestExitCodes(t *testing.T) {
	n := &fakeNode{responses: map[string]string{
		"GET /api/users/u":         `200 {"name":"u","tags":["t"],"password_hash":"h","hashing_algorithm":"a"}`,
		"PUT /api/policies/%2F/p":  `400 {"error":"bad_request","reason":"Validation failed\n\n&lt;&lt;x&gt;&gt;\n"}`,
		"GET /api/whoami":          `401 {"error":"not_authorized","reason":"Login failed"}`,
		"DELETE /api/users/broken": `500 {"error":"internal_error","reason":"r"}`,
	}}
	dir := n.serve(t)
	for _, c := range []struct {
		words, want string
		code        int
	}{
		{"ctl nosuch", "\nCommand 'nosuch' not found. ", 64},
		{"ctl list_queues nosuch", "Error (argument validation): Info key(s) nosuch are not supported\nArguments given:\n\tlist_queues nosuch\n", 64},
		{"ctl list_queues --nosuch", "Error (argument validation): unknown flag", 64},
		{"ctl delete_user", "Error (argument validation): not enough arguments.\n", 64},
		{"ctl delete_user a b", "Error (argument validation): too many arguments.\n", 64},
		{"ctl list_queues --formatter nosuch", "** (ArgumentError)", 1},
		{"ctl add_user u p", "Error:\nUser \"u\" already exists", 70},
		{"ctl add_user w", "Error:\nPassword is not provided via argument or stdin", 65},
		{"ctl add_user  p", "Error (argument validation): Bad argument: user cannot be an empty string\n", 65},
		{"ctl list_queues -p ", "Virtual host '' does not exist", 65},
		{"ctl delete_user nobody", "Error:\nUser \"nobody\" does not exist", 67},
		{"ctl delete_user broken", "Error:\nr", 70},
		{"ctl update_vhost_metadata v --description d", "Virtual host 'v' does not exist", 65},
		{"ctl update_vhost_metadata v", "Error (argument validation): not enough arguments.\n", 64},
		{"ctl enable_vhost_deletion_protection v", "Virtual host 'v' does not exist", 65},
		{"ctl add_user w nothash --pre-hashed-password", "Error (argument validation): Bad argument: Could not Base64 decode provided password hash value\n", 65},
		{"ctl delete_vhost v", "Virtual host 'v' does not exist", 65},
		{"ctl delete_queue q", "Error:\nQueue not found", 64},
		{"ctl set_policy p ^ {}", "Error:\nValidation failed\n\n<<x>>\n", 69},
		{"ctl set_policy p ^ {", "Error:\nJSON decoding error", 69},
		{"ctl authenticate_user u wrong", "Error:\nError: failed to authenticate user \"u\"\nuser 'u' - invalid credentials", 65},
		{"ctl -n other@h ping", "Error:\nFailed to connect and authenticate to other@h in 60000 ms", 69},
		{"ctl --data-dir /nowhere -t 5 ping", "Error:\nFailed to connect and authenticate to n@h in 5000 ms\n", 69},
		{"ctl --uri ftp://x ping", "Error (argument validation): --uri must have the form", 64},
		{"diagnostics check_port_listener x", "Error (argument validation): the port must be a number", 64},
	} {
		_, exit := execute(t, dir, "", strings.Split(c.words, " ")...)
		if exit == nil || exit.Code != c.code || !strings.HasPrefix(exit.Text, c.want) {
			t.Errorf("%s: got %+v, want %d %q", c.words, exit, c.code, c.want)
		}
	}
}

func TestUsageErrorsOmitSecrets(t *testing.T) {
	dir := (&fakeNode{}).serve(t)
	for _, command := range []string{"encode", "decode", "encrypt_conf_value", "decrypt_conf_value", "hash_password", "add_user u"} {
		for _, mistake := range []string{"secret3", "--cipher rot13", "--nosuch"} {
			words := strings.Fields("ctl " + command + " secret1 secret2 " + mistake)
			_, exit := execute(t, dir, "", words...)
			if exit == nil || strings.Contains(exit.Text, "secret") {
				t.Errorf("%v: got %+v, want an error without the secrets", words, exit)
			}
		}
	}
}

// TestRequestsSent checks the last request that each command sends.
func TestRequestsSent(t *testing.T) {
	n := &fakeNode{responses: map[string]string{
		"GET /api/users/u": `200 {"name":"u","tags":["t"],"password_hash":"h","hashing_algorithm":"a"}`,
		"PUT /api/users/u": "204", "PUT /api/users/w": "204",
		"GET /api/vhosts/v":                      `200 {"description":"d","tags":["a"]}`,
		"PUT /api/vhosts/v":                      "204",
		"POST /api/vhosts/v/deletion/protection": "204", "DELETE /api/vhosts/v/deletion/protection": "204",
		"GET /api/vhosts": `200 [{"name":"/"},{"name":"v"}]`, "PUT /api/permissions/%2F/u": "204", "PUT /api/permissions/v/u": "204",
		"PUT /api/parameters/vhost-limits/v/limits": "204",
		"PUT /api/user-limits/u/max-channels":       "204", "PUT /api/user-limits/u/max-connections": "204",
	}}
	dir := n.serve(t)
	for _, c := range []struct{ words, stdin, want string }{
		{"add_user w", "secret\r\nmore", `PUT /api/users/w {"password":"secret","tags":""}`},
		{"change_password u p", "", `PUT /api/users/u {"password":"p","tags":["t"]}`},
		{"clear_password u", "", `PUT /api/users/u {"password_hash":"","tags":["t"]}`},
		{"set_user_tags u x y", "", `PUT /api/users/u {"tags":"x,y","password_hash":"h","hashing_algorithm":"a"}`},
		{"set_user_tags u", "", `PUT /api/users/u {"tags":"","password_hash":"h","hashing_algorithm":"a"}`},
		{"set_vhost_tags v x", "", `PUT /api/vhosts/v {"tags":"x","description":"d"}`},
		{"trace_on -p v", "", `PUT /api/vhosts/v {"tracing":true,"description":"d","tags":["a"]}`},
		{"add_vhost v", "", `GET /api/vhosts/v`},
		{"update_vhost_metadata v --default-queue-type quorum --description e", "", `PUT /api/vhosts/v {"description":"e","default_queue_type":"quorum","tags":["a"]}`},
		{"enable_vhost_deletion_protection v", "", `POST /api/vhosts/v/deletion/protection`},
		{"disable_vhost_deletion_protection v", "", `DELETE /api/vhosts/v/deletion/protection`},
		{"add_user --pre-hashed-password w aGFzaA==", "", `PUT /api/users/w {"password_hash":"aGFzaA==","tags":""}`},
		{"set_permissions_globally u a b c", "", `PUT /api/permissions/v/u {"configure":"a","write":"b","read":"c"}`},
		{`set_vhost_limits -p v {"max-queues":5}`, "", `PUT /api/parameters/vhost-limits/v/limits {"value":{"max-queues":5}}`},
		{`set_user_limits u {"max-channels":-1,"max-connections":2}`, "", `PUT /api/user-limits/u/max-connections {"value":2}`},
	} {
		_, exit := execute(t, dir, c.stdin, append([]string{"ctl", "-q"}, strings.Fields(c.words)...)...)
		if got := n.requests[len(n.requests)-1]; exit != nil || got != c.want {
			t.Errorf("%s: %v\ngot  %s\nwant %s", c.words, exit, got, c.want)
		}
	}
}

// A request that costs the node as much for one virtual host as for all must not be repeated for each.
func TestRequestsForAllVHosts(t *testing.T) {
	const dependents = "GET /api/leveret/users/u/dependents"
	for _, c := range []struct {
		words, request, response string
		want                     int
	}{
		{"report", "GET /api/parameters", "[]", 1},
		{"set_permissions_globally u a b c", dependents, "[]", 1},
		{"set_permissions_globally u a b c", dependents, `[{"component":"schedule","vhost":"a","name":"s"}]`, 3},
	} {
		n := &fakeNode{responses: map[string]string{"GET /api/vhosts": `200 [{"name":"a"},{"name":"b"}]`,
			"GET /api/nodes/n@h": "200 {}", "GET /process/environment": "200 {}", c.request: "200 " + c.response,
			"PUT /api/permissions/a/u": "204", "PUT /api/permissions/b/u": "204"}}
		for _, path := range strings.Fields(`nodes feature-flags connections channels global-parameters policies/a
			policies/b operator-policies/a operator-policies/b vhosts/a/permissions vhosts/b/permissions`) {
			n.responses["GET /api/"+path] = "200 []"
		}
		_, exit := execute(t, n.serve(t), "", append([]string{"ctl"}, strings.Fields(c.words)...)...)
		if got := strings.Count(strings.Join(n.requests, "\n")+"\n", c.request+"\n"); exit != nil || got != c.want {
			t.Errorf("%s: %v, after %d of %q in %q; want %d", c.words, exit, got, c.request, n.requests, c.want)
		}
	}
}
