package logs

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/persistence"
)

// rotatingFile is a log file that is rotated by size or on a schedule. NAME becomes NAME.0, NAME.0
// becomes NAME.1 and so on, and the oldest file is deleted. Only the goroutine of its asyncWriter
// may use it.
type rotatingFile struct {
	name    string
	options config.Rotation
	format  formatter // for its own warnings
	now     func() time.Time
	f       *os.File
	info    os.FileInfo // identity of f, to detect external rotation
	size    int64       // size of f in bytes
	next    time.Time   // next scheduled rotation; zero means never
	planned time.Time   // the wall-clock time from which next was computed

	compressing sync.WaitGroup
	compressErr atomic.Pointer[error] // a failure that is not reported yet
}

func openRotatingFile(name string, o config.Rotation, format formatter) (*rotatingFile, error) {
	r := &rotatingFile{name: name, options: o, format: format, now: time.Now}
	r.plan()
	return r, r.open()
}

// plan sets the time of the next scheduled rotation.
func (r *rotatingFile) plan() {
	r.planned = r.now().Round(0)
	r.next = r.options.Schedule.Next(r.planned)
}

// isDue reports whether the time of the scheduled rotation has come.
func (r *rotatingFile) isDue() bool {
	if r.next.IsZero() {
		return false
	}
	now := r.now()
	if r.planned.Sub(now) > time.Hour { // the clock was far ahead; a small correction must not repeat a rotation
		r.plan()
	}
	return !now.Before(r.next)
}

// open opens the file by name and closes the previous one.
func (r *rotatingFile) open() error {
	if err := os.MkdirAll(filepath.Dir(r.name), 0o750); err != nil { // it may also be deleted while the node runs
		return err
	}
	f, err := persistence.OpenMovable(r.name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return err
	}
	if r.f != nil {
		r.f.Close() // writes are unbuffered, so no data is lost
	}
	r.f, r.info, r.size = f, info, info.Size()
	return nil
}

// Write writes whole lines, and rotates first if the file is full or a rotation is due. If another
// program such as logrotate has renamed or deleted the file, Write creates a new one, as RabbitMQ
// does.
func (r *rotatingFile) Write(b []byte) (written int, err error) {
	if info, err := os.Stat(r.name); err != nil || !os.SameFile(info, r.info) {
		_ = r.open() // on error, keep writing to the old file
	}
	r.reportCompression()
	for len(b) > 0 && err == nil {
		fit := r.bytesThatFit(b)
		if fit == 0 && r.size > 0 || r.isDue() {
			if err := r.rotate(); err != nil {
				r.warn("cannot rotate the log file, so it keeps growing", err)
				r.size = 0 // keep the old file, and retry after another Size bytes
			}
			fit = r.bytesThatFit(b)
		}
		if fit == 0 { // the line is longer than the size limit
			fit = bytes.IndexByte(b, '\n') + 1
		}
		var n int
		n, err = r.f.Write(b[:fit])
		r.size += int64(n)
		written, b = written+n, b[n:]
	}
	return written, err
}

// warn writes directly to the file. Through the logger, the warning could cause the next failing rotation.
func (r *rotatingFile) warn(event string, err error) {
	n, _ := r.f.Write(r.format.warning(fmt.Sprintf("%s: %v; check the permissions and the free space of its "+
		"directory, and close programs that have the file open", event, err))) // the next write reports an error
	r.size += int64(n)
}

func (r *rotatingFile) reportCompression() {
	if err := r.compressErr.Swap(nil); err != nil {
		r.warn("cannot compress the rotated log file", *err)
	}
}

// bytesThatFit returns the length of the longest prefix of whole lines in b that fits the file.
func (r *rotatingFile) bytesThatFit(b []byte) int {
	remaining := r.options.Size - r.size
	if r.options.Size <= 0 || int64(len(b)) <= remaining {
		return len(b)
	}
	return bytes.LastIndexByte(b[:max(remaining, 0)], '\n') + 1
}

// rotate renames the files and opens a new one.
func (r *rotatingFile) rotate() error {
	r.compressing.Wait() // compression reads NAME.0, which is about to be renamed
	r.plan()
	for n := r.firstFree() - 1; n >= 0; n-- {
		for _, suffix := range []string{"", ".gz"} {
			if err := os.Rename(r.rotatedName(n)+suffix, r.rotatedName(n+1)+suffix); err != nil &&
				!errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}
	if err := os.Rename(r.name, r.rotatedName(0)); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	for _, suffix := range []string{"", ".gz"} {
		_ = os.Remove(r.rotatedName(r.options.Keep) + suffix) // it usually does not exist
	}
	if r.options.Compress && r.options.Keep > 0 {
		r.compressing.Go(func() { // Close waits for it
			if err := compress(r.rotatedName(0)); err != nil {
				r.compressErr.Store(&err)
			}
		})
	}
	return nil
}

// firstFree returns the lowest number without a rotated file, at most Keep. Only the files below it must move.
// Otherwise each rotation that fails at the current file would push out an old one.
func (r *rotatingFile) firstFree() (n int) {
	exists := func(name string) bool {
		_, err := os.Lstat(name)
		return err == nil
	}
	for n < r.options.Keep && (exists(r.rotatedName(n)) || exists(r.rotatedName(n)+".gz")) {
		n++
	}
	return n
}

// rotatedName returns the name of the n-th rotated file.
func (r *rotatingFile) rotatedName(n int) string { return fmt.Sprintf("%s.%d", r.name, n) }

// compress replaces a file with NAME.gz. On failure it keeps the original.
func compress(name string) error {
	part := name + ".part" // a crash must not leave a truncated NAME.gz
	err := compressTo(name, part)
	if err == nil {
		err = os.Rename(part, name+".gz")
	}
	if err != nil {
		_ = os.Remove(part)
		return err
	}
	return os.Remove(name)
}

func compressTo(name, target string) error {
	in, err := os.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(target, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	z := gzip.NewWriter(out)
	_, err = io.Copy(z, in)
	return errors.Join(err, z.Close(), out.Sync(), out.Close())
}

// Close waits for any compression to finish and closes the file.
func (r *rotatingFile) Close() error {
	r.compressing.Wait()
	r.reportCompression()
	return r.f.Close()
}
