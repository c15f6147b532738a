package ctl

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/unitflag"
	"github.com/leveretmq/leveret/persistence"
)

func logCommands() []command {
	return []command{
		{
			use:   "log_location",
			short: "Print the location of the node's log",
			flags: logLocation,
		},
		{
			use:     "log_tail",
			short:   "Print the last lines of the node's log file",
			long:    "The node must log to a file (log.file); console output cannot be read back.",
			example: "log_tail -N 100",
			flags:   logTail,
		},
		{use: "log_tail_stream", short: "Follow the node's log file", flags: logStream},
	}
}

// logOutputs returns the node's log outputs: the path of its log file, <stdout> or <stderr>.
func (r *run) logOutputs() ([]string, error) {
	f, err := r.nodeInfo()
	if err != nil {
		return nil, err
	}
	return f.LogFiles, nil
}

// logFile returns the path of the node's log file. It fails if the node logs only to its console,
// which the tool cannot read.
func (r *run) logFile() (string, error) {
	if r.remote != nil {
		return "", r.needsLocalNode()
	}
	all, err := r.logOutputs()
	if err == nil && (len(all) == 0 || strings.HasPrefix(all[0], "<")) {
		err = failed(exitUnavailable,
			"the node logs only to its console; set log.file = NAME in its configuration to log to a file")
	}
	if err != nil {
		return "", err
	}
	return all[0], nil
}

func logLocation(f *pflag.FlagSet) action {
	every := f.BoolP("all", "a", false, "print all log outputs instead of only the first")
	return func(r *run) error {
		r.banner("Log file location(s) on node %s ...", r.nodeName())
		all, err := r.logOutputs()
		if err != nil {
			return err
		}
		if !*every && len(all) > 1 {
			all = all[:1]
		}
		r.printValue(Table{{"node_name", r.name}, {"paths", list(all)}, {"result", "ok"}}, strings.Join(all, "\n"))
		return nil
	}
}

func logTail(f *pflag.FlagSet) action {
	number := f.IntP("number", "N", 50, "number of lines to print")
	return func(r *run) error {
		r.banner("Last %d log lines on node %s ...", *number, r.nodeName())
		name, err := r.logFile()
		if err != nil {
			return err
		}
		text, err := tail(name, *number)
		if err != nil {
			return failed(exitUnavailable, err.Error())
		}
		if r.formatter != "json" {
			_, err = r.out.Write(text)
			return err
		}
		var rows []Table
		for line := range strings.Lines(string(text)) {
			rows = append(rows, Table{{"message", strings.TrimSuffix(line, "\n")}})
		}
		r.printStreamed(plainColumns("message"), rows)
		return nil
	}
}

// openLog opens a log file without preventing its rotation.
func openLog(name string) (*os.File, error) { return persistence.OpenMovable(name, os.O_RDONLY, 0) }

// maxTailBytes limits how much of the end of a log file tail reads.
const maxTailBytes = 4 << 20

// tail returns the last lines of a file.
func tail(name string, lines int) ([]byte, error) {
	f, err := openLog(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.NewSectionReader(f, max(size-maxTailBytes, 0), maxTailBytes))
	from := len(text)
	for ; from > 0 && lines > 0; lines-- {
		from = 1 + bytes.LastIndexByte(text[:from-1], '\n')
	}
	return text[from:], err
}

// logPollInterval is how often logStream checks for new lines.
const logPollInterval = 100 * time.Millisecond

// logStream prints new log lines as they are written, and follows rotations.
func logStream(f *pflag.FlagSet) action {
	seconds := f.Float64P("duration", "d", 0, "seconds to follow the log; 0 means until interrupted")
	unitflag.Seconds(f, "duration")
	return func(r *run) error {
		r.banner("Streaming logs from node %s ...", r.nodeName())
		name, err := r.logFile()
		if err != nil {
			return err
		}
		f, err := openLog(name)
		if err != nil {
			return failed(exitUnavailable, err.Error())
		}
		defer func() { f.Close() }()
		if _, err := f.Seek(0, io.SeekEnd); err != nil {
			return failed(exitUnavailable, err.Error())
		}
		end := time.Now().Add(time.Duration(*seconds * float64(time.Second)))
		for last := false; !last; time.Sleep(logPollInterval) {
			last = *seconds > 0 && !time.Now().Before(end)
			next, err := openLog(name) // open first, so that no line of a rotated file is missed
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return failed(exitUnavailable, err.Error())
			}
			if _, err := io.Copy(r.out, f); err != nil {
				return failed(exitUnavailable, err.Error())
			}
			if next != nil {
				f = followRotation(f, next)
			}
		}
		return nil
	}
}

// followRotation returns next if it is a different file from f, and otherwise f. It closes the file
// that it does not return.
func followRotation(f, next *os.File) *os.File {
	a, errA := f.Stat()
	b, errB := next.Stat()
	if errA != nil || errB != nil || os.SameFile(a, b) {
		next.Close()
		return f
	}
	f.Close()
	return next
}

func rotateLogs(r *run) error {
	r.banner("Rotating logs for node %s ...", r.nodeName())
	_, err := r.control(http.MethodPost, "rotate_logs", nil)
	return err
}
