package crash

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// bodyMarker fills every message body, so that tests can locate a body on disk.
const bodyMarker = "a body to be found again"

// populatedDataDir returns a data directory with a queue of persistent messages that span at least
// five log segments.
func populatedDataDir(t *testing.T) string {
	t.Helper()
	broker := harness.Start(t)
	c := client.Open(t, broker.URL())
	c.Declare("q", true, nil)
	if err := c.Confirm(false); err != nil {
		t.Fatal(err)
	}
	large := bytes.Repeat([]byte(bodyMarker), 2<<20/len(bodyMarker))
	var last *amqp.DeferredConfirmation
	for range 80 {
		var err error
		if last, err = c.PublishWithDeferredConfirm("", "q", false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: large}); err != nil {
			t.Fatal(err)
		}
	}
	if !last.Wait() {
		t.Fatal("not confirmed")
	}
	c.Close()
	broker.Stop()
	return broker.Dir()
}

// segmentsOf returns the log segments that hold records, oldest first.
func segmentsOf(t *testing.T, dir string) (names []string) {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, "log", "0*.seg"))
	if err != nil || len(all) < 5 {
		t.Fatalf("%d segments, %v", len(all), err)
	}
	slices.Sort(all)
	return all
}

// flipBit flips one bit of the byte at offset at in a file.
func flipBit(t *testing.T, name string, at int64) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0x40
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
}

// firstBodyOffset returns the offset of the first message body in a file.
func firstBodyOffset(t *testing.T, name string) int64 {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	i := bytes.Index(b, []byte(bodyMarker))
	if i < 0 {
		t.Fatalf("no body in %s", name)
	}
	return int64(i)
}

// TestCorruption checks that corruption is never ignored silently. The broker either refuses to
// start and names the file, or logs the corrupt message and withholds it. In some of these cases
// RabbitMQ starts with fewer messages.
func TestCorruption(t *testing.T) {
	if harness.External() {
		t.Skip("this test depends on Leveret's storage format")
	}
	t.Parallel()
	intact := populatedDataDir(t)
	for _, c := range []struct {
		name       string
		corrupt    func(t *testing.T, dir string)
		wantOutput []string // substrings of the startup error; nil means the broker starts
	}{
		{"untouched", func(*testing.T, string) {}, nil},
		{"unknown files", func(t *testing.T, dir string) {
			testkit.Check(t, os.WriteFile(filepath.Join(dir, "notes.txt"), []byte("x"), 0o600))
			testkit.Check(t, os.WriteFile(filepath.Join(dir, "log", "notes.txt"), []byte("x"), 0o600))
		}, nil},
		{"segment header", func(t *testing.T, dir string) { flipBit(t, segmentsOf(t, dir)[1], 2) }, []string{".seg", "offset"}},
		{"sealed segment truncated", truncateSegment, []string{".seg", "offset"}},
		{"segment missing", func(t *testing.T, dir string) { testkit.Check(t, os.Remove(segmentsOf(t, dir)[1])) }, []string{"segment"}},
		{"oldest segment missing", func(t *testing.T, dir string) { testkit.Check(t, os.Remove(segmentsOf(t, dir)[0])) }, []string{"segment is missing"}},
		{"metadata missing", func(t *testing.T, dir string) { testkit.Check(t, os.Remove(filepath.Join(dir, "meta.db"))) }, []string{"meta.db"}},
		{"metadata truncated", func(t *testing.T, dir string) { testkit.Check(t, os.Truncate(filepath.Join(dir, "meta.db"), 100)) }, []string{"meta.db"}},
		{"metadata overwritten", func(t *testing.T, dir string) {
			testkit.Check(t, os.WriteFile(filepath.Join(dir, "meta.db"), bytes.Repeat([]byte("?"), 1<<16), 0o600))
		}, []string{"meta.db"}},
		{"newer format", func(t *testing.T, dir string) {
			testkit.Check(t, os.WriteFile(filepath.Join(dir, "format"), []byte("99\n"), 0o600))
		}, []string{"format", "99"}},
		{"invalid format file", func(t *testing.T, dir string) {
			testkit.Check(t, os.WriteFile(filepath.Join(dir, "format"), []byte("x"), 0o600))
		}, []string{"format"}},
		{"log is a file", func(t *testing.T, dir string) {
			testkit.Check(t, os.RemoveAll(filepath.Join(dir, "log")))
			testkit.Check(t, os.WriteFile(filepath.Join(dir, "log"), nil, 0o600))
		}, []string{"log"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyDataDir(t, intact)
			c.corrupt(t, dir)
			if c.wantOutput != nil {
				checkStartFails(t, dir, c.wantOutput)
				return
			}
			b := harness.StartWith(t, harness.Options{Dir: dir})
			if q := client.Open(t, b.URL()).Declare("q", true, nil); q.Messages != 80 {
				t.Errorf("%d messages, want 80", q.Messages)
			}
		})
	}
	t.Run("message body", func(t *testing.T) { checkCorruptMessageWithheld(t, copyDataDir(t, intact), 1000) })
	t.Run("message header", func(t *testing.T) { checkCorruptMessageWithheld(t, copyDataDir(t, intact), -30) })
	t.Run("salvage", func(t *testing.T) { checkSalvage(t, copyDataDir(t, intact)) })
}

// truncateSegment truncates a sealed segment to half its size.
func truncateSegment(t *testing.T, dir string) {
	t.Helper()
	name := segmentsOf(t, dir)[3]
	info, err := os.Stat(name)
	testkit.Check(t, err)
	testkit.Check(t, os.Truncate(name, info.Size()/2))
}

func copyDataDir(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "data")
	if out, err := exec.CommandContext(t.Context(), "cp", "-r", "--sparse=always", dir, to).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v", out, err)
	}
	return to
}

// checkStartFails checks that the broker refuses to start on dir, without a panic and with all of
// words in its output.
func checkStartFails(t *testing.T, dir string, words []string) {
	t.Helper()
	cmd := harness.Command(t, "server", "--data-dir", dir, "--amqp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--metrics", "127.0.0.1:0")
	// the process may already have exited
	timer := time.AfterFunc(client.Timeout, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()
	out, err := cmd.CombinedOutput()
	if err == nil || cmd.ProcessState.ExitCode() < 1 {
		t.Fatalf("the broker exited with %v, want a startup error: %s", err, out)
	}
	for _, word := range words {
		if !strings.Contains(string(out), word) {
			t.Errorf("the output does not contain %q: %s", word, out)
		}
	}
	if strings.Contains(string(out), "goroutine ") {
		t.Errorf("the broker panicked: %s", out)
	}
}

// checkCorruptMessageWithheld corrupts a byte at offset at from the start of a message body. The
// broker must withhold and log that message when it reads it, and deliver all others.
func checkCorruptMessageWithheld(t *testing.T, dir string, at int64) {
	name := segmentsOf(t, dir)[2]
	flipBit(t, name, firstBodyOffset(t, name)+at)
	b := harness.StartWith(t, harness.Options{Dir: dir})
	c := client.Open(t, b.URL())
	for range 79 {
		d, ok, err := c.Get("q", true)
		if err != nil || !ok {
			t.Fatalf("%v, %v", ok, err)
		}
		n := len(d.Body) / len(bodyMarker) * len(bodyMarker)
		if !bytes.Equal(d.Body[:n], bytes.Repeat([]byte(bodyMarker), n/len(bodyMarker))) {
			t.Fatal("a corrupt body was delivered")
		}
	}
	if _, ok, err := c.Get("q", true); ok || err != nil {
		t.Errorf("unexpected extra message: %v, %v", ok, err)
	}
	testkit.Await(t, "the corruption is logged", b.Output, func(out string) bool {
		return strings.Contains(out, "cannot read a message from disk") && strings.Contains(out, filepath.Base(name))
	})
}

// checkSalvage checks that --salvage starts the broker with the messages that remain readable.
func checkSalvage(t *testing.T, dir string) {
	truncateSegment(t, dir)
	b := harness.StartWith(t, harness.Options{Dir: dir, Arguments: []string{"--salvage"}})
	if q := client.Open(t, b.URL()).Declare("q", true, nil); q.Messages < 20 || q.Messages > 79 {
		t.Errorf("%d messages are left", q.Messages)
	}
}
