package ctl

import (
	"bytes"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestConfirmLosses checks that a command lists the queues that it deletes, and asks only on a
// terminal.
func TestConfirmLosses(t *testing.T) {
	const losses = `200 [{"VHost":"/","Name":"orders","Messages":7},{"VHost":"v","Name":"jobs","Messages":-1,"AtRisk":true}]`
	for command, control := range map[string]string{"reset": "reset", "force_reset": "force_reset",
		"forget_cluster_node b@h": "forget"} {
		for _, c := range []struct {
			flags, typed string // typed is "" to run without a terminal
			acts         bool
		}{{"-q", "", true}, {"-q", "y\n", true}, {"-q", "\n", false}, {"-q", "no\n", false}, {"--yes", "no\n", true}} {
			n := &fakeNode{responses: map[string]string{"GET /api/overview": `200 {"node":"a@h"}`,
				"GET /api/nodes":             "200 []",
				"POST /process/reset_losses": losses, "POST /process/forget_losses": losses, "POST /process/" + control: "204 "}}
			stderr, err := runWithInput(t, n.serve(t), command+" "+c.flags, c.typed)
			acted := slices.ContainsFunc(n.requests,
				func(s string) bool { return strings.HasPrefix(s+" ", "POST /process/"+control+" ") })
			if acted != c.acts || (err == nil) != c.acts {
				t.Errorf("%s %+v: %v, after %q", command, c, err, n.requests)
			}
			if !strings.Contains(stderr, `"orders" in vhost "/" (messages: 7)`) ||
				!strings.Contains(stderr, `"jobs" in vhost "v" (messages: unknown)`) {
				t.Errorf("%s %+v prints %q", command, c, stderr)
			}
		}
	}
}

// runWithInput runs a ctl command on a terminal with the typed input, or without a terminal if
// typed is empty. It returns the command's standard error.
func runWithInput(t *testing.T, dir, words, typed string) (string, error) {
	t.Helper()
	all := Commands(func(bool) NodeLocation { return NodeLocation{Socket: filepath.Join(dir, "ctl.sock")} })
	c, tool := all[0], "ctl"
	if rest, ok := strings.CutPrefix(words, "streams "); ok {
		tool, words = "streams", rest
	}
	for _, one := range all {
		if one.Name() == tool {
			c = one
		}
	}
	c.SetArgs(strings.Fields(words))
	c.SetOut(io.Discard)
	var stderr bytes.Buffer
	if typed == "" {
		c.SetIn(strings.NewReader("no\n"))
		c.SetErr(&stderr)
		err := c.Execute()
		return stderr.String(), err
	}
	master, program := terminal(t)
	c.SetIn(program)
	c.SetErr(program)
	if _, err := master.WriteString(typed); err != nil {
		t.Fatal(err)
	}
	err := c.Execute()
	program.Close()
	_, _ = io.Copy(&stderr, master) // ends with an error once the other side is closed
	return stderr.String(), err
}

// TestRefusedCountAsksAgain checks that only an operator's request has a count, and that a refusal asks again.
func TestRefusedCountAsksAgain(t *testing.T) {
	const check = "GET /api/leveret/checks/seen-messages"
	for command, path := range map[string]string{
		"purge_parked x --exchange":       "/api/leveret/exchanges/%2F/x/parked",
		"delete_mqtt_retained_messages a": "/api/leveret/mqtt/retained/%2F",
		"streams delete_super_stream s":   "/api/stream/super-streams/%2F/s",
		"streams set_topic_config t a=1":  "/api/leveret/streams/%2F/t/config",
	} {
		for _, c := range []struct {
			typed, warning string
			isOld, acts    bool
		}{{"", "", false, true}, {"y\nn\n", "from 2 to 700", false, false}, {"y\ny\n", "from 2 to 700", false, true},
			{"y\nn\n", "previous release", true, false}} {
			n := &fakeNode{responses: map[string]string{check: `200 {}`,
				"GET /api/exchanges/%2F/x":            `200 {"messages_parked":2}`,
				"GET /api/stream/super-streams/%2F/s": `200 {"partitions":[{"name":"s-0"}]}`,
				"GET /api/queues/%2F":                 `200 [{"name":"s-0","messages":2}]`,
				"PUT " + path:                         "204 ",
				"PUT " + path + "?seen_messages":      `409 {"error":"count_changed","reason":"grown from 2 to 700"}`,
				"DELETE " + path:                      `200 {"deleted":2}`,
				"DELETE " + path + "?seen_messages":   `409 {"error":"count_changed","reason":"grown from 2 to 700"}`}}
			if c.isOld {
				delete(n.responses, check)
			}
			stderr, err := runWithInput(t, n.serve(t), command, c.typed)
			if (err == nil) != c.acts || !strings.Contains(stderr, c.warning) {
				t.Errorf("%s %+v: %v, %q, after %q", command, c, err, stderr, n.requests)
			}
		}
	}
}

func TestRedriveParkedWarnsAboutOverflow(t *testing.T) {
	const redrive = "/api/leveret/queues/%2F/q/redrive"
	for _, c := range []struct {
		flags, settings, typed, warning string
		acts                            bool
	}{
		{"", `"arguments":{"x-max-length":5}`, "n\n", "(messages: 2)", false},
		{"", `"arguments":{"x-max-length":9},"effective_policy_definition":{"max-length":4}`, "", "(messages: 3)", true},
		{"", `"arguments":{"x-max-length-bytes":5}`, "y\n", "max-length-bytes", true},
		{"--limit 1", `"arguments":{"x-max-length":5}`, "n\n", "", true},
		{"--to other", `"arguments":{"x-max-length":5}`, "n\n", "", true},
		{"", `"arguments":{"x-max-length":5,"x-overflow":"reject-publish"}`, "n\n", "", true},
	} {
		n := &fakeNode{responses: map[string]string{"POST " + redrive: `202 {"id":1}`,
			"GET " + redrive + "/1": `200 {"state":"done"}`,
			"GET /api/queues/%2F/q": `200 {"messages_ready":4,"messages_parked":3,` + c.settings + "}"}}
		stderr, err := runWithInput(t, n.serve(t), "redrive_parked q "+c.flags, c.typed)
		if (err == nil) != c.acts || !strings.Contains(stderr, c.warning) ||
			strings.Contains(stderr, "Warning") != (c.warning != "") {
			t.Errorf("%+v: %v, %q", c, err, stderr)
		}
	}
}

// RabbitMQ's commands never ask, because a script that runs on a terminal would wait. They name each state once.
func TestDeletionsWarnOnceWithoutAsking(t *testing.T) {
	const q = `{"name":"q","messages":6,"messages_ready":1,"messages_unacknowledged":0,"messages_delayed":3,` +
		`"messages_scheduled":1,"messages_parked":3}`
	for _, command := range []string{"purge_queue q", "delete_queue q", "delete_vhost /"} {
		n := &fakeNode{responses: map[string]string{"GET /api/queues/%2F/q": "200 " + q,
			"GET /api/queues/%2F": "200 [" + q + "]", "DELETE /api/queues/%2F/q": "204 ",
			"DELETE /api/queues/%2F/q/contents": "204 ", "DELETE /api/vhosts/%2F": "204 "}}
		stderr, err := runWithInput(t, n.serve(t), command, "n\n")
		for _, want := range []string{`scheduled messages of queue "q" (messages: 1)`,
			`retrying messages of queue "q" (messages: 2)`, `parked messages of queue "q" (messages: 3)`} {
			if err != nil || !strings.Contains(stderr, want) || strings.Count(stderr, "Warning") != 3 {
				t.Errorf("%s: %v, %q lacks %q", command, err, stderr, want)
			}
		}
	}
}
