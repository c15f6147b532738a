package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// fakeEnv is the environment variable that makes the test binary act as a fake broker and load
// generator.
const fakeEnv = "LEVERET_BENCH_PRETEND"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Getenv(fakeEnv) != "" {
		switch os.Args[1] {
		case "server":
			fakeBroker(os.Args)
		case "bench":
			fakeGenerator(os.Args)
		}
		os.Exit(2)
	}
	os.Exit(m.Run())
}

// fakeBroker replies to every protocol header.
func fakeBroker(args []string) {
	if os.Getenv(fakeEnv) == "broken" {
		fmt.Println("the disk is full")
		os.Exit(1)
	}
	l, err := net.Listen("tcp", args[slices.Index(args, "--amqp")+1])
	if err != nil {
		panic(err)
	}
	for {
		c, err := l.Accept()
		if err != nil {
			panic(err)
		}
		go func() {
			defer c.Close()
			if _, err := io.ReadFull(c, make([]byte, 8)); err == nil {
				_, _ = c.Write([]byte{1}) // the client may have disconnected
			}
		}()
	}
}

// fakeGenerator reports fixed results.
func fakeGenerator(args []string) {
	if slices.Contains(args, "--fsync-probe") {
		fmt.Print(`{"phases":[{"per_second":1000,"broker":{"cpu_us_per_message":50}}]}`)
		os.Exit(0)
	}
	if slices.Contains(args, "fan") {
		fmt.Fprintln(os.Stderr, "the broker closed the channel")
		os.Exit(1)
	}
	fmt.Print(`{"phases":[{"messages":5,"per_second":2000000,"broker":{"cpu_us_per_message":0.5,"rss_bytes":2e7,"peak_rss_bytes":3e7}},
		{"messages":5,"per_second":3000000,"broker":{"cpu_us_per_message":0.4,"rss_bytes":2e7,"peak_rss_bytes":4e7}}]}`)
	os.Exit(0)
}

// runBench runs the program against the fakes.
func runBench(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	if os.Getenv(fakeEnv) == "" {
		t.Setenv(fakeEnv, "yes")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out, progress strings.Builder
	args = append([]string{"-no-rabbitmq", "-generator", self, "-target", "ours=" + self, "-scratch", t.TempDir(), "-runs", "2"}, args...)
	err = run(context.Background(), args, &out, &progress)
	return out.String(), progress.String(), err
}

func TestTable(t *testing.T) {
	out, progress, err := runBench(t, "-rows", "transient,window-1,fill-drain,cold-start")
	if err != nil {
		t.Fatalf("%v\n%s", err, progress)
	}
	for _, want := range []string{
		"| row | metric | ours | no broker | verdict |\n|---|---|---|---|---|\n",
		"| transient |  | 2,000,000/s |  |  |\n",
		"| fill-drain | drain | 0.40 µs |",
		"| window-1 |  | 0.50 µs | 50.0 µs: 0.01 × (0.01 to 0.01) |  |\n",
		"| met: ≥ 0.70 × no broker |\n",
		"| cold-start |",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the table does not contain %q:\n%s", want, out)
		}
	}
	if n := strings.Count(progress, "transient: run"); n != 2 {
		t.Errorf("%d runs of the first row, want 2", n)
	}
}

func TestFailedRowDoesNotStopOthers(t *testing.T) {
	out, progress, err := runBench(t, "-rows", "transient,fanout,topic")
	if err == nil || !strings.Contains(err.Error(), "a row has failed") {
		t.Errorf("error = %v", err)
	}
	if !strings.Contains(out, "| fanout |  |  | FAILED |") || !strings.Contains(out, "| topic |  | 0.50 µs |") {
		t.Errorf("table:\n%s", out)
	}
	if !strings.Contains(progress, "the broker closed the channel") {
		t.Errorf("progress output does not include the cause:\n%s", progress)
	}
}

func TestBrokerThatDoesNotStart(t *testing.T) {
	t.Setenv(fakeEnv, "broken")
	out, progress, err := runBench(t, "-rows", "transient")
	if err == nil || !strings.Contains(out, "FAILED") || !strings.Contains(progress, "exited before it accepted AMQP") || !strings.Contains(progress, "the disk is full") {
		t.Errorf("error %v, table %s, progress %s", err, out, progress)
	}
}

func TestScratchIsRemoved(t *testing.T) {
	t.Setenv(fakeEnv, "yes")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	args := []string{"-no-rabbitmq", "-generator", self, "-target", "ours=" + self, "-scratch", dir, "-runs", "1", "-rows", "transient"}
	if err := run(context.Background(), args, io.Discard, io.Discard); err != nil {
		t.Fatal(err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestWrongFlags(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"-nope", "flag provided but not defined"},
		{"stray", `unexpected argument "stray"`},
		{"-target x", "must be name=path"},
		{"-target a=x -target a=y", "two builds have the name"},
		{"-rows transient,nope", `no row "nope"`},
		{"-duration 1ms", "-duration 1ms"},
		{"-idle 0", "-idle 0s"},
		{"-runs -1", "-runs -1"},
		{"-scale 2", "-scale 2"},
	} {
		t.Run(c.args, func(t *testing.T) {
			err := run(context.Background(), strings.Fields(c.args), io.Discard, io.Discard)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error = %v, want %q", err, c.want)
			}
		})
	}
}

func TestListNamesEveryRowOnce(t *testing.T) {
	var out strings.Builder
	if err := run(context.Background(), []string{"-list"}, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, w := range rows() {
		if seen[w.key] || (w.measure == nil && w.measureNodes == nil) == (w.measureCluster == nil) ||
			!strings.Contains(out.String(), w.title) {
			t.Errorf("row %q: duplicate key, no measure function, or not listed", w.key)
		}
		for _, l := range w.limits {
			if l.other == itself && !strings.HasSuffix(l.key, times) {
				t.Errorf("row %q has an absolute limit for %s", w.key, l.key)
			}
		}
		seen[w.key] = true
	}
	if len(seen) < 20 {
		t.Errorf("%d rows", len(seen))
	}
}

func TestSelections(t *testing.T) {
	for spec, want := range map[string]int{"page": len(pageRows()), "everyday": 9, "streams": 6, "memory,small": 2,
		"stomp-*,stomp-web": 3} {
		if chosen, err := selectRows(spec); err != nil || len(chosen) != want {
			t.Errorf("%s selects %d rows, want %d: %v", spec, len(chosen), want, err)
		}
	}
	if all, _ := selectRows(""); len(all) == 0 || slices.ContainsFunc(all, func(w row) bool { return w.optional }) {
		t.Error("the default is empty, or has an optional row")
	}
}

func TestDropPageCacheKeepsContents(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "f")
	if err := os.WriteFile(name, []byte("kept"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := dropPageCache(dir); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(name); err != nil || string(b) != "kept" {
		t.Errorf("%q, %v", b, err)
	}
}

func TestKillAndStartAgain(t *testing.T) {
	t.Setenv(fakeEnv, "yes")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	b, err := newBroker(t.Context(), leveret("ours", self), t.TempDir(), amqpOnly)
	if err != nil {
		t.Fatal(err)
	}
	first := b.pid()
	if _, err := b.restart(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if b.pid() == first || !acceptsAMQP(address(b.amqp)) {
		t.Errorf("pid %d after %d, accepts AMQP: %v", b.pid(), first, acceptsAMQP(address(b.amqp)))
	}
	if err := b.suspend(); err != nil {
		t.Error(err)
	}
	if err := b.stop(); err != nil {
		t.Error(err)
	}
	if err := exec.Command("kill", "-0", fmt.Sprint(b.pid())).Run(); err == nil {
		t.Error("the broker is still running")
	}
}

// TestEmbeddedRows checks the rows that measure the broker inside this process, and the binary.
func TestEmbeddedRows(t *testing.T) {
	out, progress, err := runBench(t, "-rows", "embedded-start,binary", "-runs", "1")
	if err != nil || strings.Contains(out, "FAILED") || strings.Contains(out, "NOT MEASURED") {
		t.Fatalf("%v\n%s\n%s", err, out, progress)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(self)
	if err != nil {
		t.Fatal(err)
	}
	if want := formatValue(float64(info.Size())/1e6, megabytes); !strings.Contains(out, "| "+want+" |") {
		t.Errorf("the table does not contain %q:\n%s", want, out)
	}
}

// TestTestPackageRows needs the real binary, which the packages start themselves.
func TestTestPackageRows(t *testing.T) {
	var out strings.Builder
	err := run(t.Context(), []string{"-no-rabbitmq", "-target", "ours=" + harness.Command(t).Path, "-scratch",
		t.TempDir(), "-rows", "test-*", "-runs", "1"}, &out, &out)
	if err != nil || strings.Count(out.String(), "| vhost |") != 2 {
		t.Fatalf("%v\n%s", err, &out)
	}
}
