package logs

import (
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// fileLogs opens logs that write only to a file in a new directory.
func fileLogs(t *testing.T, o config.Rotation) (*Logs, string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "log")
	log := config.Log{Dir: dir, FileName: "x.log", File: config.Output{Enabled: true}, Rotation: o}
	l, err := Open(log, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return l, dir
}

// contents returns, for each file in dir, its name followed by the last word of each line.
func contents(t *testing.T, dir string) (all []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		f, err := os.Open(filepath.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		var r io.Reader = f
		if strings.HasSuffix(e.Name(), ".gz") {
			if r, err = gzip.NewReader(f); err != nil {
				t.Fatal(err)
			}
		}
		b, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		words := []string{e.Name()}
		for _, line := range strings.Split(strings.TrimSuffix(string(b), "\n"), "\n") {
			words = append(words, line[strings.LastIndex(line, " ")+1:])
		}
		all = append(all, strings.Join(words, " "))
	}
	return all
}

func TestRotationBySize(t *testing.T) {
	for _, c := range []struct {
		name string
		o    config.Rotation
		want []string
	}{
		{"never", config.Rotation{}, []string{"x.log a b c d e"}},
		{"two lines each", config.Rotation{Size: 120, Keep: 5}, []string{"x.log e", "x.log.0 c d", "x.log.1 a b"}},
		{"oldest is deleted", config.Rotation{Size: 60, Keep: 2}, []string{"x.log e", "x.log.0 d", "x.log.1 c"}},
		{"a line longer than the size", config.Rotation{Size: 1, Keep: 1}, []string{"x.log e", "x.log.0 d"}},
		{"nothing kept", config.Rotation{Size: 60}, []string{"x.log e"}},
		{"compressed", config.Rotation{Size: 60, Keep: 2, Compress: true}, []string{"x.log e", "x.log.0.gz d", "x.log.1.gz c"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l, dir := fileLogs(t, c.o)
			log := l.Logger()
			for _, word := range strings.Fields("a b c d e") {
				log.Info(word) // slightly over 50 bytes
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			if got := contents(t, dir); !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestRotationByTime(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "rabbitmq.conf")
	if err := os.WriteFile(file,
		[]byte("log.file = x.log\nlog.file.rotation.date = $D0\nlog.file.rotation.size = 0\nlog.dir = "+dir+"/log"), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := config.Load(config.Sources{File: file, Default: config.Default()})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 11, 25, 23, 59, 0, 0, time.Local)
	l, err := Open(o.Log, io.Discard, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	l.files[0].now = func() time.Time { return now }
	l.files[0].next = o.Log.Rotation.Schedule.Next(now) // Open used the real clock
	for _, line := range []struct {
		step time.Duration
		word string
	}{
		{0, "today"}, {time.Minute, "tomorrow"}, {-time.Second, "adjusted"}, {time.Second, "too"},
		{720 * time.Hour, "ahead"}, {-719 * time.Hour, "corrected"}, {24 * time.Hour, "later"},
	} {
		now = now.Add(line.step)
		l.Logger().Info(line.word)
		flush(t, l)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	want := []string{"x.log later", "x.log.0 ahead corrected", "x.log.1 tomorrow adjusted too", "x.log.2 today"}
	if got := contents(t, dir+"/log"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestReopenAfterRename checks that logging continues in a new file after a program such as
// logrotate renames the old one, as in RabbitMQ.
func TestReopenAfterRename(t *testing.T) {
	l, dir := fileLogs(t, config.Rotation{})
	log := l.Logger()
	log.Info("a")
	flush(t, l)
	if err := os.Rename(filepath.Join(dir, "x.log"), filepath.Join(dir, "moved")); err != nil {
		t.Fatal(err)
	}
	log.Info("b")
	log.Info("c")
	flush(t, l)
	if got, want := contents(t, dir), []string{"moved a", "x.log b c"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestReopenWithoutDirectory checks that the log does not continue in a file that can be neither read nor rotated.
func TestReopenWithoutDirectory(t *testing.T) {
	l, dir := fileLogs(t, config.Rotation{})
	if err := errors.Join(os.Rename(filepath.Join(dir, "x.log"), dir+".old"), os.Remove(dir)); err != nil {
		t.Fatal(err)
	}
	l.Logger().Info("a")
	flush(t, l)
	if got, want := contents(t, dir), []string{"x.log a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestRotate checks rotation on demand.
func TestRotate(t *testing.T) {
	l, dir := fileLogs(t, config.Rotation{Keep: 1})
	log := l.Logger()
	log.Info("a")
	if err := l.Rotate(); err != nil {
		t.Fatal(err)
	}
	log.Info("b")
	flush(t, l)
	if got, want := contents(t, dir), []string{"x.log b", "x.log.0 a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	none, err := Open(config.Log{Console: config.Output{Enabled: true}}, io.Discard, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer none.Close()
	if err := none.Rotate(); err == nil {
		t.Error("Rotate succeeded without a log file")
	}
}

// TestRotationFailure checks that logging continues in the current file if rotation fails, and says so.
func TestRotationFailure(t *testing.T) {
	l, dir := fileLogs(t, config.Rotation{Size: 60, Keep: 1})
	if err := os.MkdirAll(filepath.Join(dir, "x.log.0", "full"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "x.log.1", "full"), 0o700); err != nil {
		t.Fatal(err)
	}
	log := l.Logger()
	for _, word := range strings.Fields("a b c") {
		log.Info(word)
	}
	flush(t, l)
	text, err := os.ReadFile(filepath.Join(dir, "x.log"))
	if err != nil || strings.Count(string(text), "[info]") != 3 ||
		strings.Count(string(text), "cannot rotate the log file") != 2 {
		t.Errorf("%v: %s", err, text)
	}
}

func TestFailingRotationsKeepOldFiles(t *testing.T) {
	l, dir := fileLogs(t, config.Rotation{Keep: 2})
	for _, word := range strings.Fields("a b") {
		l.Logger().Info(word)
		if err := l.Rotate(); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Rename(filepath.Join(dir, "x.log"), filepath.Join(dir, "moved")); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if l.Rotate() == nil {
			t.Fatal("a missing file was rotated")
		}
	}
	if got, want := contents(t, dir), []string{"moved ", "x.log.1 b", "x.log.2 a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRotationReportsFailedCompression(t *testing.T) {
	l, dir := fileLogs(t, config.Rotation{Keep: 1, Compress: true})
	if err := os.MkdirAll(filepath.Join(dir, "x.log.0.part", "full"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(l.Rotate(), l.Close()); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(filepath.Join(dir, "x.log")); !strings.Contains(string(text), "cannot compress") {
		t.Errorf("%v: %s", err, text)
	}
}

func TestOpenFails(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{filepath.Join(dir, "file", "x.log"), dir} {
		if l, err := Open(config.Log{FileName: name, File: config.Output{Enabled: true}}, nil, nil); err == nil {
			l.Close()
			t.Errorf("%s was opened", name)
		}
	}
}
