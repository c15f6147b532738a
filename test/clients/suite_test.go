package clients

import (
	"bufio"
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// goSuitePasses is the number of top-level tests and examples in amqp091-go's own suite that must
// pass, and recoveryTests is the number of its connection recovery tests. Both change only with the
// module's version.
const goSuitePasses, recoveryTests = 227, 18

// goSuiteSkipped matches the tests of that suite that runGoSuite skips.
var goSuiteSkipped = []string{ // read-only
	"^TestConnectionRecovery", // see TestGoClientRecovery
	// Expects that a blocked connection cannot be closed, which Leveret allows.
	"^TestConnection_Close_WhenMemoryAlarmIsActive$",
	// Uses its own mock server, with a timeout of one millisecond.
	"^TestNotifyClosesAllChansAfterConnectionClose$",
}

// suiteFlags lets go update the copy of a module. It keeps the other flags, so that compiled packages are reused.
func suiteFlags() string { return "GOFLAGS=" + os.Getenv("GOFLAGS") + " -mod=mod -trimpath" }

// copyRequired copies a module that go.mod requires, and returns the directory of the copy.
func copyRequired(t *testing.T, module string) string {
	t.Helper()
	source, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		t.Fatalf("%s is not in the module cache (go mod download): %v", module, err)
	}
	return copyModule(t, strings.TrimSpace(string(source)))
}

// TestGoClientSuite runs the integration suite of amqp091-go against the broker.
//
//tier:full
func TestGoClientSuite(t *testing.T) {
	t.Parallel()
	runGoSuite(t, harness.Start(t).URL())
}

func runGoSuite(t *testing.T, url string) {
	t.Helper()
	dir := copyRequired(t, "github.com/rabbitmq/amqp091-go")
	extendWaits(t, filepath.Join(dir, "integration_test.go"))
	runSuite(t, dir, goSuitePasses, "AMQP_URL="+url+"/", "-tags", "integration", "-skip", strings.Join(goSuiteSkipped, "|"), ".")
}

// extendWaits gives the broker ten seconds wherever the suite fails after a short wait, which a busy
// machine can exceed. Waits that check that nothing arrives stay as they are.
func extendWaits(t *testing.T, file string) {
	t.Helper()
	replaceInFile(t, file, `(case <-time\.After\()\d+ \* time\.Millisecond(\):\s+t\.(Fatal|Error))`,
		"${1}10 * time.Second${2}")
	// TestDeclareArgsRejectToDeadLetterQueue polls ten times, without waiting for its own basic.reject.
	replaceInFile(t, file, `for i := 0; i < 10; i\+\+ (\{\s+d, got, err := ch\.Get\(dlq)`,
		"for end := time.Now().Add(10 * time.Second); time.Now().Before(end); ${1}")
}

// TestGoClientRecovery runs amqp091-go's recovery tests, which find and close their connections
// through the management API. Each test waits several seconds to reconnect, so they run
// concurrently.
//
//tier:full
func TestGoClientRecovery(t *testing.T) {
	t.Parallel()
	api := testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--http", "127.0.0.1:" + api}})
	dir := copyRequired(t, "github.com/rabbitmq/amqp091-go")
	replaceInFile(t, filepath.Join(dir, "recovery_test.go"), "15672", api)
	replaceInFile(t, filepath.Join(dir, "internal", "utils", "http.go"), "15672", api)
	run := func(name string, arguments ...string) string {
		cmd := exec.Command(name, arguments...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "AMQP_URL="+b.URL()+"/", suiteFlags(), "GOWORK=off")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s %s: %v\n%s", name, arguments, err, out)
		}
		return string(out)
	}
	run("go", "test", "-c", "-tags", "integration", "-o", "suite", ".")
	tests := strings.Fields(run("./suite", "-test.list", "^TestConnectionRecovery"))
	if len(tests) != recoveryTests {
		t.Errorf("%d tests, want %d: %s", len(tests), recoveryTests, tests)
	}
	var running sync.WaitGroup
	for _, name := range tests {
		running.Go(func() { run("./suite", "-test.v", "-test.timeout", "2m", "-test.run", "^"+name+"$") })
	}
	running.Wait()
}

// replaceInFile replaces all matches of pattern in a source file, and fails if there is none.
func replaceInFile(t *testing.T, name, pattern, replacement string) {
	t.Helper()
	re := regexp.MustCompile(pattern)
	text, err := os.ReadFile(name)
	if err != nil || !re.Match(text) {
		t.Fatalf("%s does not match %s: %v", name, pattern, err)
	}
	if err := os.WriteFile(name, re.ReplaceAll(text, []byte(replacement)), 0o600); err != nil {
		t.Fatal(err)
	}
}

const (
	watermill       = "github.com/ThreeDotsLabs/watermill-amqp/v2@v2.1.3" // test/setup.sh fetches it
	watermillPasses = 17
)

// TestWatermillSuite runs Watermill's tests of its publishers and subscribers: ordering,
// redelivery, consumer groups, reconnects and transactions.
//
//tier:full
func TestWatermillSuite(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "mod", "download", "-json", watermill).Output()
	var module struct{ Dir string }
	if err == nil {
		err = json.Unmarshal(out, &module)
	}
	if err != nil {
		t.Fatalf("%s is not in the module cache (test/setup.sh): %v", watermill, err)
	}
	runSuite(t, copyModule(t, module.Dir), watermillPasses, "WATERMILL_TEST_AMQP_URI="+harness.Start(t).URL()+"/", "-short", "./pkg/amqp")
}

// copyModule copies a module out of the read-only module cache.
func copyModule(t *testing.T, source string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "module")
	if err := os.CopyFS(dir, os.DirFS(source)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// runSuite runs the tests of a module. It fails unless exactly want top-level tests and examples
// pass and none fails.
func runSuite(t *testing.T, dir string, want int, env string, arguments ...string) {
	t.Helper()
	cmd := exec.Command("go", append([]string{"test", "-json", "-count=1", "-timeout", "5m"}, arguments...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env, suiteFlags(), "GOWORK=off")
	out, runErr := cmd.Output()
	passed, failed, skipped := testResults(t, out)
	if runErr != nil || len(failed) > 0 {
		t.Errorf("go test: %v", runErr)
		for _, name := range failed {
			t.Errorf("%s:\n%s", name, outputOf(out, name))
		}
		if len(failed) == 0 {
			t.Error(outputOf(out, ""))
		}
	}
	if len(passed) != want {
		t.Errorf("%d tests passed, want %d", len(passed), want)
	}
	t.Logf("%d passed, skipped by the suite: %q", len(passed), skipped)
}

// testEvent is one line of `go test -json` output.
type testEvent struct {
	Action string
	Test   string
	Output string
}

func parseTestEvents(out []byte) []testEvent {
	var all []testEvent
	for lines := bufio.NewScanner(bytes.NewReader(out)); lines.Scan(); {
		var e testEvent
		if json.Unmarshal(lines.Bytes(), &e) == nil {
			all = append(all, e)
		}
	}
	return all
}

// testResults groups the top-level tests by result.
func testResults(t *testing.T, out []byte) (passed, failed, skipped []string) {
	t.Helper()
	top := regexp.MustCompile(`^(Test|Example|Fuzz)[^/]*$`)
	for _, e := range parseTestEvents(out) {
		if !top.MatchString(e.Test) {
			continue
		}
		switch e.Action {
		case "pass":
			passed = append(passed, e.Test)
		case "fail":
			failed = append(failed, e.Test)
		case "skip":
			skipped = append(skipped, e.Test)
		}
	}
	return passed, failed, skipped
}

// outputOf returns the output of a test and its subtests, or of the whole package if name is "".
func outputOf(out []byte, name string) string {
	var text strings.Builder
	for _, e := range parseTestEvents(out) {
		if e.Action == "output" && (name == "" || e.Test == name || strings.HasPrefix(e.Test, name+"/")) {
			text.WriteString(e.Output)
		}
	}
	return text.String()
}
