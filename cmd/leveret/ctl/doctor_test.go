package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/mgmt/api"
)

// healthyResponses returns the responses of a node without problems.
func healthyResponses() map[string]string {
	return map[string]string{
		"GET /api/overview":          `200 {"node":"n@h","listeners":[{"node":"n@h","protocol":"amqp","ip_address":"::","port":5672}]}`,
		"GET /api/nodes/n@h":         `200 {"mem_used":10,"mem_limit":100,"mem_alarm":false,"disk_free":10000000000,"disk_free_limit":50000000,"disk_free_alarm":false,"fd_used":10,"fd_total":100}`,
		"GET /api/vhosts":            `200 [{"name":"/"}]`,
		"GET /api/leveret/session":   `200 {"vhosts":["/"]}`,
		"GET /api/leveret/attention": `200 []`,
	}
}

// TestDoctor checks that each problem produces one line and exit code 1.
func TestDoctor(t *testing.T) {
	found := func(code, text string) map[string]string {
		return map[string]string{"GET /api/leveret/attention": fmt.Sprintf(`200 [{"severity":"bad","code":%q,"text":%q,"fix":"look"}]`, code, text)}
	}
	resources := func(fields string) map[string]string {
		return map[string]string{"GET /api/nodes/n@h": `200 {"mem_used":10,"mem_limit":100,"disk_free":10000000000,"disk_free_limit":50000000,"fd_used":10,"fd_total":100,` + fields + `}`}
	}
	for name, c := range map[string]struct {
		answers map[string]string
		want    string // "" means no finding
	}{
		"healthy":    {nil, ""},
		"disk alarm": {map[string]string{"GET /api/nodes/n@h": `200 {"disk_free":10485760,"disk_free_limit":52428800,"disk_free_alarm":true}`}, "disk_alarm: a disk alarm is blocking publishers: 10.0 MiB free, below the limit of 50.0 MiB. Free up space"},
		"log full":   {resources(`"disk_free_alarm":true`), "disk_alarm: a disk alarm is blocking publishers: the message store cannot allocate"},
		"disk low":   {map[string]string{"GET /api/nodes/n@h": `200 {"disk_free":104857600,"disk_free_limit":52428800}`}, "disk_low: the disk is nearly full: 100.0 MiB free"},
		"memory":     {resources(`"mem_alarm":true`), "memory_alarm: a memory alarm is blocking publishers: 10 bytes in use, with a limit of 100 bytes"},
		"largest memory user": {map[string]string{"GET /api/nodes/n@h": `200 {"mem_used":10,"mem_limit":9,"mem_alarm":true}`,
			"GET /api/nodes/n@h/memory": `200 {"memory":{"largest":{"name":"k","bytes":7,"description":"keys","fix":"drop them"}}}`},
			"memory_alarm: a memory alarm is blocking publishers: 10 bytes in use, with a limit of 9 bytes; the largest part is 7 bytes for keys (k). Drop them"},
		"memory low":            {map[string]string{"GET /api/nodes/n@h": `200 {"mem_used":81,"mem_limit":100}`}, "memory_low: "},
		"maintenance":           {resources(`"being_drained":true`), "maintenance: the node is in maintenance mode and accepts no clients. To end maintenance mode, run `rabbitmq-upgrade revive`."},
		"descriptors":           {map[string]string{"GET /api/nodes/n@h": `200 {"fd_used":81,"fd_total":100}`}, "descriptors: 81 of 100 file descriptors"},
		"descriptors alarm":     {resources(`"fd_alarm":true`), "descriptors_alarm: new AMQP connections are refused: 10 of 100 file descriptors"},
		"finding from the node": {found("no_consumers", "the queue has no consumers"), "no_consumers: the queue has no consumers. Look."},
		"an alarm, once":        {found("alarm", "publishers are blocked"), ""},
		"no permission":         {map[string]string{"GET /api/vhosts": `200 [{"name":"/"},{"name":"v"}]`}, `not_seen: virtual host "v" was not checked, because the user has no access to it. Grant the user`},
	} {
		n := &fakeNode{responses: healthyResponses()}
		for path, answer := range c.answers {
			n.responses[path] = answer
		}
		out, exit := execute(t, n.serve(t), "", "doctor")
		switch {
		case c.want == "" && (exit != nil || out != "Node n@h is healthy.\n"):
			t.Errorf("%s: %v, %q", name, exit, out)
		case c.want != "" &&
			(exit == nil || exit.Code != 1 || !strings.HasPrefix(out, c.want) || strings.Count(out, "\n") != 1):
			t.Errorf("%s: %v, %q; want one line that starts with %q", name, exit, out, c.want)
		}
	}
}

func TestDoctorPrintsNotesThatMayBeLosses(t *testing.T) {
	for _, code := range []string{"unroutable", "dead_letters", "delay_queue"} {
		n := &fakeNode{responses: healthyResponses()}
		n.responses["GET /api/leveret/attention"] = `200 [{"severity":"note","code":"` + code + `","text":"t","fix":"f"}]`
		if out, exit := execute(t, n.serve(t), "", "doctor"); exit != nil || out != code+": t. F.\nNode n@h is healthy.\n" {
			t.Errorf("%s: %v, %q", code, exit, out)
		}
	}
}

func TestDoctorJSON(t *testing.T) {
	n := &fakeNode{responses: healthyResponses()}
	n.responses["GET /api/nodes/n@h"] = `200 {"fd_used":81,"fd_total":100}`
	out, exit := execute(t, n.serve(t), "", "doctor", "--formatter", "json")
	if want := `{"node":"n@h","findings":[{"code":"descriptors","text":"81 of 100 file descriptors are in use",`; exit == nil || !strings.HasPrefix(out, want) {
		t.Errorf("%v, %s", exit, out)
	}
}

// TestDoctorOffline checks the diagnosis of a data directory without a running node.
func TestDoctorOffline(t *testing.T) {
	files := func(names ...string) string {
		dir := testkit.SocketDir(t)
		for _, name := range names {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("1\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	for name, c := range map[string]struct {
		dir  string
		want []string // one for each finding
	}{
		"nothing":     {filepath.Join(testkit.SocketDir(t), "none"), []string{"not_running: no node is running, and DIR contains no node data. Start a node with `leveret server --data-dir DIR`, or pass the node's data directory with --data-dir."}},
		"other files": {files("file"), []string{"not_running: no node is running, and DIR contains no node data. "}},
		"corrupt":     {files("format", "meta.db"), []string{"not_running: ", "data_directory: the node cannot start on data directory DIR: "}},
	} {
		out, exit := execute(t, c.dir, "", "doctor")
		lines := strings.Split(strings.TrimSuffix(strings.ReplaceAll(out, c.dir, "DIR"), "\n"), "\n")
		if exit == nil || len(lines) != len(c.want) {
			t.Errorf("%s: %v, %q", name, exit, lines)
			continue
		}
		for i, want := range c.want {
			if !strings.HasPrefix(lines[i], want) {
				t.Errorf("%s: %q, want %q", name, lines[i], want)
			}
			backup, lost := strings.Index(lines[i], "backup"), strings.Index(lines[i], "--salvage")
			if strings.HasPrefix(want, "data_directory") && (backup < 0 || backup > lost ||
				!strings.Contains(lines[i], "copy DIR first") || !strings.Contains(lines[i], "is lost")) {
				t.Errorf("%s: bad advice: %s", name, lines[i])
			}
		}
	}
}

// TestDoctorPermissionDenied checks that missing file permissions are not reported as a node
// problem.
func TestDoctorPermissionDenied(t *testing.T) {
	dir := testkit.SocketDir(t)
	d := &diagnosis{run: &run{location: NodeLocation{Socket: filepath.Join(dir, "ctl.sock")}}}
	d.checkOffline(&unreachableError{&fs.PathError{Op: "dial", Path: dir, Err: syscall.EACCES}})
	if len(d.findings) != 1 || d.findings[0].Code != "no_access" || !strings.Contains(d.findings[0].Fix, "as root") {
		t.Errorf("found %+v", d.findings)
	}
}

// TestDoctorFindsOtherDataDir checks that the doctor falls back to RabbitMQ's data directory, as in
// a container, whereas ctl only suggests it.
func TestDoctorFindsOtherDataDir(t *testing.T) {
	usual := (&fakeNode{responses: healthyResponses()}).serve(t)
	find := func(asRabbitMQ bool) NodeLocation {
		if asRabbitMQ {
			return NodeLocation{Socket: filepath.Join(usual, "ctl.sock")}
		}
		return NodeLocation{Socket: filepath.Join(usual, "none", "ctl.sock")}
	}
	var out strings.Builder
	c := doctorCommand(find)
	c.SetOut(&out)
	c.SetArgs(nil)
	if err := c.Execute(); err != nil ||
		!strings.HasSuffix(out.String(), "Checking "+usual+" instead ...\nNode n@h is healthy.\n") {
		t.Errorf("%v, %q", err, out.String())
	}
	for _, c := range Commands(find) {
		if c.Name() != "ctl" {
			continue
		}
		c.SetArgs([]string{"list_queues"}) // ctl must not guess: it could change the wrong node
		if err := c.Execute(); err == nil || !strings.Contains(err.Error(), "add --data-dir "+usual) {
			t.Errorf("got %v", err)
		}
	}
}

// TestDoctorConfiguration checks that configuration errors and warnings become findings.
func TestDoctorConfiguration(t *testing.T) {
	n := &fakeNode{responses: healthyResponses()}
	dir := n.serve(t)
	c := doctorCommand(func(bool) NodeLocation {
		return NodeLocation{Socket: filepath.Join(dir, "ctl.sock"), Node: "n@h", Config: func(string, bool, []string) Config {
			return Config{Err: errors.New("line 1:\n bad"), Warnings: []string{"a is accepted"}}
		}}
	})
	var out strings.Builder
	c.SetOut(&out)
	c.SetArgs(nil)
	err := c.Execute()
	var exit *Exit
	if !errors.As(err, &exit) || exit.Code != 1 || exit.Text != "2 findings" {
		t.Error(err)
	}
	for _, want := range []string{"configuration: the configuration is invalid, so the node would not start: line 1: bad. ", "configuration_warning: a is accepted. "} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q lacks %q", out.String(), want)
		}
	}
}

// TestDoctorStoppedBroker checks the finding after stop_app.
func TestDoctorStoppedBroker(t *testing.T) {
	n := &fakeNode{responses: map[string]string{"GET /api/overview": `503 {"reason":"` + api.ReasonStopped +
		`","node":"n@h"}`}}
	out, exit := execute(t, n.serve(t), "", "doctor")
	if exit == nil || exit.Code != 1 || !strings.HasPrefix(out, "stopped: the broker is stopped") {
		t.Errorf("%q %v", out, exit)
	}
}
