// Package logs writes a node's log to the console, rotated files, syslog and journald. Lines have
// RabbitMQ's format, so that existing log tools keep working:
//
//	2026-11-25 12:00:00.123456+00:00 [info] <0.1.0> text
//
// An output can use JSON instead. Two slog attributes are special: domain is the category in
// log.CATEGORY.level, and pid is printed in place of <0.1.0>.
//
// Logging never blocks. Each output has a bounded buffer and its own goroutine (asyncWriter), and
// drops lines when the buffer is full.
package logs

import (
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// Logs holds the log outputs of one node. It is safe for concurrent use, and logging never waits
// for an output (see asyncWriter).
type Logs struct {
	sinks      []sink            // for the categories without a file of their own
	categories map[string][]sink // for the other categories
	levels     atomic.Pointer[levels]
	stdout     *asyncWriter
	access     *asyncWriter // nil if there is no access log
	console    string       // <stdout> or <stderr>; empty if the console is off
	files      []logFile    // the main file comes first
	writers    []*asyncWriter
	exchange   formatter
	problems   []config.Problem
}

// sink is one destination of log records.
type sink struct {
	format formatter
	output int // selects the level
	writer *asyncWriter
}

// logFile is a file with the writer that owns it.
type logFile struct {
	*rotatingFile
	writer *asyncWriter
}

// The outputs that have a level of their own. A category's file has only the category's level.
const (
	consoleOutput = iota
	fileOutput
	exchangeOutput
	syslogOutput
	journalOutput
	categoryOutput
	outputCount
)

// Open opens the outputs that o enables, and creates the log directory if needed. It fails only if
// it cannot open the main file; see Problems for the other outputs. The caller must call Close to
// stop the writer goroutines.
func Open(o config.Log, stdout, stderr io.Writer) (*Logs, error) {
	l := &Logs{categories: map[string][]sink{}, exchange: newFormatter(o.ExchangeOutput)}
	l.SetLevels(o)
	if o.File.Enabled {
		s, err := l.openFile(o, o.FileName, o.Rotation, fileOutput)
		if err != nil {
			return nil, err
		}
		l.sinks = append(l.sinks, s)
	}
	l.openOptional(o)
	l.openConsole(o, stdout, stderr)
	return l, nil
}

func (l *Logs) openConsole(o config.Log, stdout, stderr io.Writer) {
	if !o.Console.Enabled {
		l.stdout = l.newWriter(stdout, nil, newFormatter(config.Output{}).droppedNotice)
		return
	}
	o.Console.Colors = o.Console.Colors && (o.ToStderr && isTerminal(stderr) || !o.ToStderr && isTerminal(stdout))
	s := sink{format: newFormatter(o.Console), output: consoleOutput}
	l.stdout = l.newWriter(stdout, nil, s.format.droppedNotice)
	l.console, s.writer = "<stdout>", l.stdout
	if o.ToStderr {
		l.console, s.writer = "<stderr>", l.newWriter(stderr, nil, s.format.droppedNotice)
	}
	l.sinks = append(l.sinks, s)
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// openFile returns a sink for a file. Sinks that name the same file share its writer.
func (l *Logs) openFile(o config.Log, name string, r config.Rotation, output int) (sink, error) {
	if !filepath.IsAbs(name) {
		name = filepath.Join(o.Dir, name)
	}
	s := sink{format: newFormatter(o.File), output: output}
	if n := slices.IndexFunc(l.files, func(f logFile) bool { return f.name == name }); n >= 0 {
		s.writer = l.files[n].writer
		return s, nil
	}
	f, err := openRotatingFile(name, r, s.format)
	if err != nil {
		return s, err
	}
	s.writer = l.newWriter(f, f, s.format.droppedNotice)
	l.files = append(l.files, logFile{f, s.writer})
	return s, nil
}

// openOptional opens the outputs without which the node still starts.
func (l *Logs) openOptional(o config.Log) {
	opened := func(key string, err error) bool {
		if err != nil {
			l.problems = append(l.problems, config.Problem{Origin: "configuration",
				Text: key + " is ignored: " + err.Error(), Fix: "fix the cause or remove the setting"})
		}
		return err == nil
	}
	for _, category := range slices.Sorted(maps.Keys(o.CategoryFiles)) {
		if f := o.CategoryFiles[category]; f.Name != "" {
			if s, err := l.openFile(o, f.Name, f.Rotation, categoryOutput); opened("log."+category+".file", err) {
				l.categories[category] = []sink{s}
			}
		}
	}
	if o.Syslog.Enabled {
		if w, err := newSyslogWriter(o.Syslog); opened("log.syslog", err) {
			f := syslogFormatter(o.Syslog)
			l.sinks = append(l.sinks, sink{f, syslogOutput, l.newWriter(w, w, f.droppedNotice)})
		}
	}
	if o.Journald.Enabled {
		if w, err := newJournalWriter(o.Journald); opened("log.journald", err) {
			f := journalFormatter(o.Journald)
			l.sinks = append(l.sinks, sink{f, journalOutput, l.newWriter(w, w, f.droppedNotice)})
		}
	}
	if o.AccessDir != "" {
		opened("management.http_log_dir", l.openAccessLog(o.AccessDir))
	}
}

// Problems returns the outputs that could not be opened.
func (l *Logs) Problems() []config.Problem { return l.problems }

// newWriter starts a writer for w. Close closes closer, unless it is nil.
func (l *Logs) newWriter(w io.Writer, closer io.Closer, droppedNotice func(int, string) []byte) *asyncWriter {
	a := newAsyncWriter(w, droppedNotice)
	a.closer = closer
	l.writers = append(l.writers, a)
	return a
}

// sinksFor returns the destinations of a category.
func (l *Logs) sinksFor(domain string) []sink {
	if own := l.categories[domain]; own != nil {
		return own
	}
	return l.sinks
}

// Stdout returns a non-blocking writer for standard output. Its writes stay in order with the log
// lines on standard output.
func (l *Logs) Stdout() io.Writer { return l.stdout }

// Logger returns a logger that writes to all outputs.
func (l *Logs) Logger() *slog.Logger { return slog.New(&handler{logs: l, pid: nodePID}) }

// ExchangeHandler returns a handler that writes directly to w, with the level and format of the log
// exchange.
func (l *Logs) ExchangeHandler(w io.Writer) slog.Handler {
	return &handler{logs: l, pid: nodePID, exchange: w}
}

// SetLevels applies the levels in o, including to existing loggers.
func (l *Logs) SetLevels(o config.Log) { l.levels.Store(newLevels(o)) }

// ConsoleEnabled reports whether the console shows records of this level that have no domain.
func (l *Logs) ConsoleEnabled(level slog.Level) bool {
	return l.console != "" && l.levels.Load().enabled(consoleOutput, "", level)
}

// Files returns the names of the outputs, as RabbitMQ reports them: the paths of the log files, and
// <stdout> or <stderr>.
func (l *Logs) Files() []string {
	var all []string
	for _, f := range l.files {
		all = append(all, f.name)
	}
	if l.console != "" {
		all = append(all, l.console)
	}
	return all
}

// Rotate rotates the log files immediately.
func (l *Logs) Rotate() (err error) {
	if len(l.files) == 0 {
		return errors.New("the node has no log file to rotate; set log.file = NAME in the configuration")
	}
	for _, f := range l.files {
		err = errors.Join(err, f.writer.flushThen(f.rotate, false))
	}
	return err
}

// Close flushes the buffered lines, unless an output is stalled, and closes the outputs. It may be
// called more than once.
func (l *Logs) Close() error {
	errs := make([]error, len(l.writers))
	var closing sync.WaitGroup
	for i, a := range l.writers {
		closeOutput := func() error { return nil }
		if a.closer != nil {
			closeOutput = a.closer.Close
		}
		closing.Go(func() { errs[i] = a.flushThen(closeOutput, true) }) // ends within flushTimeout
	}
	closing.Wait()
	return errors.Join(errs...)
}
