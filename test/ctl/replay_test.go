package ctl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// toolRun is the command line and the result of one run of a CLI tool.
type toolRun struct {
	Argv           []string
	Exit           int
	Stdout, Stderr string
	Cut            int `json:"stdout_cut_from"`
}

func (r *toolRun) String() string { return strings.Join(r.Argv, " ") }

// toolRunner runs the CLI tools against one node. binDir holds symlinks to the binary under
// RabbitMQ's tool names.
type toolRunner struct {
	binDir string
	node   *harness.Broker
}

// startNode starts a node with the configuration that the recordings need, plus settings.
func startNode(t *testing.T, settings ...string) *toolRunner {
	t.Helper()
	file := filepath.Join(t.TempDir(), "node.conf")
	text := "node_name = rabbit@host\nload_definitions = " + absPath(t, "testdata/definitions.json") + "\n" + strings.Join(settings, "\n")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return &toolRunner{binDir: symlinkTools(t),
		node: harness.StartWith(t, harness.Options{Arguments: []string{"--config", file, "--compatibility", "3.10"}})}
}

// symlinkTools returns a directory with symlinks to the binary under RabbitMQ's tool names.
func symlinkTools(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"rabbitmqctl", "rabbitmq-diagnostics", "rabbitmq-plugins", "rabbitmq-queues", "rabbitmq-streams", "rabbitmq-upgrade"} {
		if err := os.Symlink(harness.Command(t).Path, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func absPath(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(name)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// run runs the tool argv[0] against the node.
func (cli *toolRunner) run(t *testing.T, argv ...string) *toolRun {
	t.Helper()
	cmd := exec.Command(filepath.Join(cli.binDir, argv[0]), append(slices.Clone(argv[1:]), "--data-dir", cli.node.Dir())...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return &toolRun{Argv: argv, Exit: cmd.ProcessState.ExitCode(), Stdout: out.String(), Stderr: errOut.String()}
}

// TestReplay repeats all recorded runs and compares the results. The runs that
// testdata/differences.txt lists, with a reason, must differ from the recording; all others must
// match.
func TestReplay(t *testing.T) {
	t.Parallel()
	cli := startNode(t)
	ch := client.Open(t, cli.node.URL())
	ch.Deliveries("orders.us", false)
	known, file := knownDifferences(t), filepath.Join(t.TempDir(), "defs.json")
	same := 0
	for _, want := range recordedRuns(t) {
		got := cli.run(t, cli.localizeArgs(want.Argv, file)...)
		got.Stdout = strings.ReplaceAll(got.Stdout, file, recordedExportPath)
		diff := diffRuns(want, got)
		_, listed := known[want.String()]
		switch {
		case diff != "" && !listed:
			t.Errorf("%s: %s", want, diff)
		case diff == "" && listed:
			t.Errorf("%s is listed as different, but is not", want)
		case diff == "":
			same++
		}
		delete(known, want.String())
	}
	for line := range known {
		t.Errorf("differences.txt lists %s, which is not a recorded run", line)
	}
	t.Logf("%d of %d runs match", same, len(recordedRuns(t)))
}

func recordedRuns(t *testing.T) []*toolRun {
	t.Helper()
	raw, err := os.ReadFile("testdata/runs.json")
	if err != nil {
		t.Fatal(err)
	}
	var all struct{ Runs []*toolRun }
	if err := json.Unmarshal(raw, &all); err != nil {
		t.Fatal(err)
	}
	return all.Runs
}

// knownDifferences parses testdata/differences.txt, in which each group of runs follows its reason
// in brackets. It returns the reasons by command line.
func knownDifferences(t *testing.T) map[string]string {
	t.Helper()
	raw, err := os.ReadFile("testdata/differences.txt")
	if err != nil {
		t.Fatal(err)
	}
	known, reason := map[string]string{}, ""
	for _, line := range strings.Split(string(raw), "\n") {
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			reason = line
		case reason == "" || known[line] != "":
			t.Errorf("differences.txt: %q has no reason, or is listed twice", line)
		default:
			known[line] = reason
		}
	}
	return known
}

const recordedExportPath = "/var/lib/rabbitmq/defs.json"

// localizeArgs replaces the recorded export path and AMQP port in argv with those of this test.
func (cli *toolRunner) localizeArgs(argv []string, file string) []string {
	_, port, _ := strings.Cut(cli.node.Address(), ":")
	argv = slices.Clone(argv)
	for i := range argv {
		switch argv[i] {
		case recordedExportPath:
			argv[i] = file
		case "5672":
			argv[i] = port
		}
	}
	return argv
}

// foundListeners matches the list of the node's other listeners in an error message.
var foundListeners = regexp.MustCompile(`Found listeners .*`) // read-only

// diffRuns describes how got differs from the recorded run, or returns "" if they match. Table rows
// and node status are compared by structure only.
func diffRuns(want, got *toolRun) string {
	switch {
	case got.Exit != want.Exit:
		return fmt.Sprintf("exit code %d, want %d; %s", got.Exit, want.Exit, got.Stderr)
	case foundListeners.ReplaceAllString(got.Stderr, "") != foundListeners.ReplaceAllString(want.Stderr, ""):
		return fmt.Sprintf("stderr\n%q, want\n%q", got.Stderr, want.Stderr)
	}
	if strings.HasPrefix(want.Stdout, "{") {
		if missing := missingFields(got.Stdout, want.Stdout); missing != "" {
			return "missing fields: " + missing
		}
		return ""
	}
	shape := normalizerFor(want)
	g, w := shape(got.Stdout), shape(want.Stdout)
	if want.Cut > 0 { // the recording is truncated, so ignore its last line
		w = w[:max(strings.LastIndexByte(w, '\n'), 0)]
		g = g[:min(len(g), len(w))]
	}
	if g != w {
		return fmt.Sprintf("stdout\n%q, want\n%q", g, w)
	}
	return ""
}

// normalizerFor returns the function that reduces a run's standard output to the part to compare.
func normalizerFor(r *toolRun) func(string) string {
	is := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(r.Argv, name) })
	}
	listing := slices.ContainsFunc(r.Argv, func(s string) bool { return strings.HasPrefix(s, "list") && s != "listeners" })
	switch {
	case is("json"):
		return fieldNames // the first row is complete even in a truncated recording
	case is("status", "cluster_status"):
		return sectionTitles
	case is("--silent"):
		return columnCount
	case listing:
		return tableHead
	case is("check_port_connectivity", "check_port_listener", "listeners"):
		return firstLineWithoutDigits
	}
	return func(s string) string { return s }
}

// tableHead returns the banner, the header and the column count of the first row.
func tableHead(out string) string {
	lines := strings.Split(out, "\n")
	n := 0
	for n < len(lines) && (strings.HasPrefix(lines[n], "Timeout: ") || strings.HasPrefix(lines[n], "Listing ")) {
		n++
	}
	if n+1 >= len(lines) {
		return out
	}
	return strings.Join(lines[:n+1], "\n") + "\n" + columnCount(lines[n+1])
}

func columnCount(out string) string {
	line, _, _ := strings.Cut(out, "\n")
	if strings.HasPrefix(line, `"`) { // CSV
		line = strings.ReplaceAll(line, `","`, "\t")
	}
	return fmt.Sprintf("%d columns", 1+strings.Count(line, "\t"))
}

// sectionTitles returns the headings of a report, without the lines that hold values.
func sectionTitles(out string) string {
	var all []string
	for _, line := range strings.Split(out, "\n") {
		if line != "" && line != "(none)" && !strings.ContainsAny(line, ":@") && line[0] != ' ' {
			all = append(all, line)
		}
	}
	return strings.Join(all, "\n")
}

// firstLineWithoutDigits returns the first line without its digits, which hides addresses and
// ports.
func firstLineWithoutDigits(out string) string {
	first, _, _ := strings.Cut(out, "\n")
	return strings.Map(func(c rune) rune {
		if c >= '0' && c <= '9' {
			return -1
		}
		return c
	}, first)
}

// fieldNames returns the field names of the first object in a JSON text, which may be truncated.
func fieldNames(out string) string {
	d := json.NewDecoder(strings.NewReader(out))
	var names []string
	first, err := d.Token()
	if first == json.Delim('[') && err == nil {
		first, err = d.Token()
	}
	if err != nil || first != json.Delim('{') {
		return strings.TrimSpace(out)
	}
	for d.More() {
		name, err := d.Token()
		var value json.RawMessage
		if err != nil || d.Decode(&value) != nil {
			break
		}
		names = append(names, fmt.Sprint(name))
	}
	return strings.Join(names, " ")
}

// missingFields lists the fields of want that got does not have. got may have extra fields.
func missingFields(got, want string) string {
	have := strings.Fields(fieldNames(got))
	missing := slices.DeleteFunc(strings.Fields(fieldNames(want)),
		func(name string) bool { return slices.Contains(have, name) })
	return strings.Join(missing, " ")
}
