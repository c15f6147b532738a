package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

// record is the path of RabbitMQ's script. If it is set, TestRecorded rewrites the recordings.
var record = flag.String("record", "", "path of RabbitMQ's rabbitmqadmin; record its behaviour instead of testing")

const recordings = "testdata/recorded.json"

// testCase is one invocation of the tool against a node that always sends the same response. PORT,
// URL and DIR are substituted in the arguments and files.
type testCase struct {
	args     []string
	status   int // 0 means 200
	response string
	stdin    string
	conf     string // configuration file; if empty, options name the node
	file     string // contents of DIR/in
	// differs explains why Leveret's outcome differs from the script's. If set, it must differ.
	differs string
}

// outcome is the observable result of an invocation.
type outcome struct {
	Exit     int
	Stdout   string
	Requests []string `json:",omitempty"`
	File     string   `json:",omitempty"` // contents of DIR/out
}

func (c *testCase) name() string {
	name := strings.Join(c.args, " ")
	for _, part := range []string{http.StatusText(c.status), c.response, c.conf, c.stdin} {
		if part != "" {
			name += " | " + part
		}
	}
	return strings.ToValidUTF8(name, "?")
}

// fakeNode sends the test case's response and records the requests.
type fakeNode struct {
	testCase *testCase
	requests []string
}

// ServeHTTP records each request in a normalized form, so that both tools' requests are comparable.
func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var v any
	if json.Unmarshal(body, &v) == nil {
		body, _ = json.Marshal(v)
	}
	segments := strings.Split(r.URL.EscapedPath(), "/")
	for i, s := range segments {
		s, _ = url.PathUnescape(s)
		segments[i] = url.PathEscape(s)
	}
	query, _ := url.QueryUnescape(r.URL.RawQuery)
	user, password, _ := r.BasicAuth()
	words := []string{r.Method, strings.Join(segments, "/"), query, user + ":" + password,
		r.Header.Get("Content-Type"), string(body)}
	n.requests = append(n.requests, strings.Join(words, " | "))
	if n.testCase.status != 0 {
		w.WriteHeader(n.testCase.status)
	}
	_, _ = io.WriteString(w, n.testCase.response)
}

// run runs the test case with Leveret's tool, or with program if that is set.
func (c *testCase) run(t *testing.T, program string) (*outcome, string) {
	t.Helper()
	n := &fakeNode{testCase: c}
	s := httptest.NewServer(n)
	defer s.Close()
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	port := s.URL[strings.LastIndex(s.URL, ":")+1:]
	fill := strings.NewReplacer("PORT", port, "URL", s.URL, "DIR", dir)
	args := []string{"-H", "127.0.0.1", "-P", port}
	if c.conf != "" || strings.Contains(c.name(), "URL") {
		args = nil
	}
	if c.conf != "" {
		write(t, filepath.Join(dir, ".rabbitmqadmin.conf"), fill.Replace(c.conf))
	}
	if c.file != "" {
		write(t, filepath.Join(dir, "in"), c.file)
	}
	for _, a := range c.args {
		args = append(args, fill.Replace(a))
	}
	o := &outcome{}
	var out, errOut string
	if program != "" {
		o.Exit, out, errOut = runScript(t, program, c.stdin, args)
	} else {
		o.Exit, out, errOut = runLeveret(t, c.stdin, args)
	}
	// The port's digits can also occur inside a longer number, which must stay unchanged.
	wholePort := regexp.MustCompile(`(^|\D)` + port + `(\D|$)`)
	normalize := func(text string) string {
		return wholePort.ReplaceAllString(strings.ReplaceAll(text, dir, "DIR"), "${1}PORT${2}")
	}
	o.Stdout = normalize(out)
	for _, r := range n.requests {
		o.Requests = append(o.Requests, normalize(r))
	}
	if raw, err := os.ReadFile(filepath.Join(dir, "out")); err == nil {
		o.File = string(raw)
	}
	return o, errOut
}

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func runLeveret(t *testing.T, stdin string, args []string) (exit int, out, errOut string) {
	t.Helper()
	c := Command(func(bool) ctl.NodeLocation { return ctl.NodeLocation{} })
	var stdout, stderr bytes.Buffer
	c.SetIn(strings.NewReader(stdin))
	c.SetOut(&stdout)
	c.SetErr(&stderr)
	c.SetArgs(append([]string{AsProgram}, args...))
	if err := c.Execute(); err != nil {
		e := new(ctl.Exit)
		if !errors.As(err, &e) {
			t.Fatalf("%q: %T: %v", args, err, err)
		}
		exit = e.Code
		stderr.WriteString(e.Text)
	}
	return exit, stdout.String(), stderr.String()
}

func runScript(t *testing.T, program, stdin string, args []string) (exit int, out, errOut string) {
	t.Helper()
	cmd := exec.Command(program, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	cmd.Env = append(os.Environ(), "PYTHONIOENCODING=utf-8")
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()
}

// TestRecorded replays the recorded invocations of RabbitMQ's script, and compares requests,
// standard output, files and exit codes.
func TestRecorded(t *testing.T) {
	known := map[string]*outcome{}
	if *record == "" {
		raw, err := os.ReadFile(recordings)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(raw, &known); err != nil {
			t.Fatal(err)
		}
	}
	seen := map[string]bool{}
	for _, g := range recordedCases() {
		if seen[g.name()] {
			t.Errorf("duplicate test case %s", g.name())
		}
		seen[g.name()] = true
		if *record != "" {
			known[g.name()], _ = g.run(t, *record)
			continue
		}
		want := known[g.name()]
		if want == nil {
			t.Errorf("%s is not recorded", g.name())
			continue
		}
		got, errOut := g.run(t, "")
		switch same := reflect.DeepEqual(got, want); {
		case same && g.differs != "":
			t.Errorf("%s is marked as different, but matches the recording", g.name())
		case !same && g.differs == "":
			t.Errorf("%s:\ngot  %+v\nwant %+v\nerr  %s", g.name(), got, want, errOut)
		case (got.Exit != 0) != (errOut != "") && !strings.Contains(errOut, "WARNING"):
			t.Errorf("%s: exit %d with standard error %q", g.name(), got.Exit, errOut)
		}
		delete(known, g.name())
	}
	if *record != "" {
		var b bytes.Buffer
		e := json.NewEncoder(&b)
		e.SetEscapeHTML(false)
		e.SetIndent("", " ")
		if err := e.Encode(known); err != nil {
			t.Fatal(err)
		}
		write(t, recordings, b.String())
		return
	}
	for name := range known {
		t.Errorf("recording %s has no test case", name)
	}
}
