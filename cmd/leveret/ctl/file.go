package ctl

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/persistence"
)

// tempFile is a temporary file that will replace its target. Tests substitute it to inject errors.
type tempFile interface {
	io.Writer
	Name() string
	Sync() error
	Close() error
}

// writeAtomically writes a file that only its owner can read. An existing file stays intact until
// the new one is completely on disk. If name is not a regular file, such as a pipe, it is written
// in place.
func writeAtomically(name string, write func(io.Writer) error) error {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return writeInPlace(name, write)
	}
	if target, err := filepath.EvalSymlinks(name); err == nil && target != filepath.Clean(name) {
		return writeAndReplace(target, write) // never as root, because any user may own the link
	}
	return rootfile.Replace(name, func(name string) error { return writeAndReplace(name, write) })
}

// keepFile is the error of a write whose file is complete, but must replace no other. If the name is taken, the file
// gets the suffix. Otherwise writeAndReplace clears the suffix.
type keepFile struct{ suffix string }

func (*keepFile) Error() string { return "the file is flawed" }

func writeAndReplace(name string, write func(io.Writer) error) error {
	file, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".part-*") // mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) // after a successful rename there is nothing to remove
	err = write(&syncingWriter{file: file})
	if keep, ok := errors.AsType[*keepFile](err); ok {
		if _, err := os.Lstat(name); errors.Is(err, os.ErrNotExist) {
			keep.suffix = ""
		}
		name += keep.suffix
	} else if err != nil {
		_ = file.Close() // the file is discarded
		return err
	}
	return replace(name, file)
}

// removeAtSignal removes a file and exits if a signal arrives before stop.
func removeAtSignal(file tempFile) (stop func()) {
	caught, done := make(chan os.Signal, 1), make(chan struct{})
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		if !signal.Ignored(s) { // as under nohup
			signal.Notify(caught, s)
		}
	}
	go func() {
		defer close(done)
		if s, ok := <-caught; ok {
			if os.Remove(file.Name()) != nil { // Windows refuses to remove the open file
				_ = file.Close()
				_ = os.Remove(file.Name()) // its suffix marks it as incomplete anyway
			}
			os.Exit(128 + int(s.(syscall.Signal))) // as a shell reports a signal
		}
	}()
	return func() {
		signal.Stop(caught)
		close(caught)
		<-done
	}
}

// syncingWriter syncs a large file while it is written. One large fsync at the end would take longer, and would delay
// the confirms of a node on the same disk.
type syncingWriter struct {
	file     tempFile
	unsynced int
}

// Write implements io.Writer.
func (w *syncingWriter) Write(p []byte) (int, error) {
	const syncBytes = 16 << 20
	n, err := w.file.Write(p)
	if w.unsynced += n; err == nil && w.unsynced >= syncBytes {
		w.unsynced, err = 0, w.file.Sync()
	}
	return n, err
}

func writeInPlace(name string, write func(io.Writer) error) error {
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(write(file), file.Close())
}

// replace syncs file and renames it to name. Network file systems and quotas may report a full disk
// only in fsync(2) or close(2), so both errors are checked.
func replace(name string, file tempFile) error {
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := persistence.Rename(file.Name(), name); err != nil {
		return err
	}
	return persistence.OS(filepath.Dir(name)).SyncDir(".")
}

// WriteDefinitions writes exported definitions to a file that only its owner can read, because they
// contain password hashes. It overwrites the file in place if the directory is not writable or the
// file is a mount point, as in containers.
func WriteDefinitions(name string, raw []byte) error {
	err := writeAtomically(name, func(w io.Writer) error {
		_, err := w.Write(raw)
		return err
	})
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EBUSY) {
		return rootfile.Write(name, raw, 0o600)
	}
	return err
}
