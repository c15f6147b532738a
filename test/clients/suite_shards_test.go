package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/test/harness"
)

// A clientSuite is the test suite of a client library. These suites mostly sleep, expect
// RabbitMQ's default ports, and close all connections of a broker. So they run in concurrent shards,
// each with a broker in a network namespace of its own.
type clientSuite struct {
	dir    string
	config string   // the broker's configuration
	env    []string // the broker's further environment variables
	shards int
	units  []string // what can be run separately
	// run runs some units. It must not call Fatal, because shards run on other goroutines.
	run func(b *harness.Broker, units []string) ([]specResult, error)
	// passes is the number of specs that must pass. It changes only with the library's version.
	passes int
	// excluded gives the reason for each spec that does not run.
	excluded map[string]string
}

type specResult struct {
	unit, name string
	failure    string // empty if the spec has passed
}

// maxRepeated is the number of failed units that get a second attempt, after all shards have
// finished. Some specs sleep for a fixed time and then expect a result, which a busy machine can miss.
const maxRepeated = 3

func (s *clientSuite) check(t *testing.T) {
	t.Helper()
	results := s.runShards(t, s.units, s.shards)
	isFault := func(r specResult) bool { return r.failure != "" && s.excluded[r.name] == "" }
	var failed []string
	for _, r := range results {
		if isFault(r) && !slices.Contains(failed, r.unit) {
			t.Logf("first attempt: %s: %s", r.name, r.failure)
			failed = append(failed, r.unit)
		}
	}
	if len(failed) > 0 && len(failed) <= maxRepeated {
		results = slices.DeleteFunc(results, func(r specResult) bool { return slices.Contains(failed, r.unit) })
		results = append(results, s.runShards(t, failed, len(failed))...)
	}
	passed := 0
	for _, r := range results {
		if isFault(r) {
			t.Errorf("%s (%s): %s", r.name, r.unit, r.failure)
		} else if r.failure == "" {
			passed++
		}
	}
	if passed != s.passes {
		t.Errorf("%d specs passed, want %d", passed, s.passes)
	}
}

func (s *clientSuite) runShards(t *testing.T, units []string, shards int) []specResult {
	t.Helper()
	results := make([][]specResult, shards)
	var running sync.WaitGroup
	defer running.Wait() // also if a broker fails to start
	for i := range shards {
		var share []string
		for j := i; j < len(units); j += shards {
			share = append(share, units[j])
		}
		b := s.start(t)
		running.Go(func() {
			var err error
			began := time.Now()
			if results[i], err = s.run(b, share); err != nil {
				t.Error(err)
			}
			t.Logf("shard %d: %d specs in %v", i, len(results[i]), time.Since(began).Round(time.Second))
		})
	}
	running.Wait()
	return slices.Concat(results...)
}

// start starts a broker with the default ports in a new network namespace.
func (s *clientSuite) start(t *testing.T) *harness.Broker {
	t.Helper()
	under := append([]string{"../loopback-only.sh", "env"}, s.env...)
	return harness.StartWith(t, harness.Options{Under: under, Arguments: []string{
		"--config", writeConfig(t, s.config), "--amqp", "127.0.0.1:5672", "--http", "127.0.0.1:15672"}})
}

func writeConfig(t *testing.T, config string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rabbitmq.conf")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// report runs a test program in the broker's network namespace, and decodes the JSON report that the
// program writes to the file that replaces REPORT in its arguments. Failed specs are not an error.
func (s *clientSuite) report(b *harness.Broker, into any, command ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 6*time.Minute)
	defer cancel()
	file := filepath.Join(s.dir, fmt.Sprintf("report-%d.json", b.PID()))
	arguments := []string{"--target", strconv.Itoa(b.PID()), "--net"}
	for _, word := range command {
		arguments = append(arguments, strings.Replace(word, "REPORT", file, 1))
	}
	cmd := exec.CommandContext(ctx, "nsenter", arguments...)
	cmd.Dir = s.dir
	out, runErr := cmd.CombinedOutput()
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("%s wrote no report: %v\n%s", command, runErr, out)
	}
	return cmp.Or(json.Unmarshal(text, into), os.Remove(file))
}

// rewriteAll applies replacements to every file that matches the glob, and fails if a pattern matches
// in no file. pairs holds each pattern followed by its replacement.
func rewriteAll(t *testing.T, glob string, pairs ...string) {
	t.Helper()
	files, _ := filepath.Glob(glob)
	for pair := range slices.Chunk(pairs, 2) {
		re, matched := regexp.MustCompile(pair[0]), false
		for _, file := range files {
			if text, err := os.ReadFile(file); err != nil || re.Match(text) {
				replaceInFile(t, file, pair[0], pair[1])
				matched = true
			}
		}
		if !matched {
			t.Fatalf("no file of %s matches %s", glob, pair[0])
		}
	}
}

// ginkgoReport is the part of Ginkgo's JSON report that the test uses.
type ginkgoReport []struct {
	SpecReports []struct {
		ContainerHierarchyTexts           []string
		LeafNodeType, LeafNodeText, State string
		LeafNodeLocation                  sourceLine
		Failure                           struct {
			Message, ForwardedPanic string
			Location                sourceLine
		}
	}
}

type sourceLine struct {
	FileName   string
	LineNumber int
}

// String returns the package, file and line, as in "stream/client_test.go:12".
func (l sourceLine) String() string {
	return fmt.Sprintf("%s/%s:%d", filepath.Base(filepath.Dir(l.FileName)), filepath.Base(l.FileName), l.LineNumber)
}

// results returns the specs that ran, and any failed setup of the suite.
func (g ginkgoReport) results() (all []specResult) {
	for _, suite := range g {
		for _, spec := range suite.SpecReports {
			r := specResult{unit: spec.LeafNodeLocation.String(),
				name: strings.Join(append(spec.ContainerHierarchyTexts, spec.LeafNodeText), " ")}
			if f := spec.Failure; spec.State != "passed" {
				r.failure = fmt.Sprintf("%s at %s: %s %s", spec.State, f.Location, f.Message, f.ForwardedPanic)
			}
			if spec.State != "skipped" && (spec.LeafNodeType == "It" || r.failure != "") {
				all = append(all, r)
			}
		}
	}
	return all
}
