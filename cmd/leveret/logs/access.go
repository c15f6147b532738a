package logs

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/leveretmq/leveret/persistence"
)

// hourlyFile is the HTTP access log. As in RabbitMQ, each hour has its own file, named after the
// time in UTC. Only the goroutine of its asyncWriter may use it.
type hourlyFile struct {
	dir string
	now func() time.Time
	f   *os.File
}

func (l *Logs) openAccessLog(dir string) error {
	h := &hourlyFile{dir: dir, now: time.Now}
	if err := h.open(); err != nil {
		return err
	}
	l.access = l.newWriter(h, h, func(lines int, reason string) []byte {
		return fmt.Appendf(nil, "# dropped %d log lines: %s\n", lines, reason)
	})
	return nil
}

// AccessLog returns a non-blocking writer for the lines of the HTTP access log, or nil if that log
// is off.
func (l *Logs) AccessLog() io.Writer {
	if l.access == nil {
		return nil
	}
	return l.access
}

// open opens the file of the current hour, unless it is already open.
func (h *hourlyFile) open() error {
	name := filepath.Join(h.dir, "access.log."+h.now().UTC().Format("2006_01_02_15"))
	if h.f != nil && h.f.Name() == name {
		return nil
	}
	if err := os.MkdirAll(h.dir, 0o750); err != nil {
		return err
	}
	f, err := persistence.OpenMovable(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	if h.f != nil {
		h.f.Close() // writes are unbuffered, so no data is lost
	}
	h.f = f
	return nil
}

// Write implements io.Writer.
func (h *hourlyFile) Write(b []byte) (int, error) {
	if err := h.open(); err != nil {
		return 0, err
	}
	return h.f.Write(b)
}

// Close implements io.Closer.
func (h *hourlyFile) Close() error { return h.f.Close() }
