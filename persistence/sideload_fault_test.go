package persistence

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// streamReadFS calls onRead, if it is set, before each read of a stream's file.
type streamReadFS struct {
	FS
	onRead func() error
}

type streamReadFile struct {
	File
	onRead func() error
}

func (s *streamReadFS) OpenFile(name string, create bool) (File, error) {
	file, err := s.FS.OpenFile(name, create)
	if err == nil && strings.HasPrefix(name, streamDir) && s.onRead != nil {
		file = streamReadFile{file, s.onRead}
	}
	return file, err
}

func (f streamReadFile) ReadAt(b []byte, at int64) (int, error) {
	if err := f.onRead(); err != nil {
		return 0, err
	}
	return f.File.ReadAt(b, at)
}

func TestTrimSkipsOnlyExpiredUnreadablePayloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := &streamReadFS{FS: memfs.New()}
		m := busyModel(t, fsys)
		fsys.onRead = func() error { return syscall.EIO }
		if err := m.files.Trim(4); !errors.Is(err, syscall.EIO) {
			t.Fatalf("with an unreadable tail: %v", err)
		}
		fsys.onRead = nil
		m.flush(6, true)
		fsys.onRead = func() error { return syscall.EIO }
		if m.must(m.files.Trim(4)); m.files.Segments()[0].Start != 4 {
			t.Errorf("the files are %+v", m.files.Segments())
		}
	})
}

func TestCorruptChunkHeaderBeforeTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := busyModel(t, fsys)
		m.must(m.log.Close())
		file, err := fsys.OpenFile(streamName(1, 1), false)
		m.must(err)
		_, err = file.WriteAt([]byte("damage"), m.streams.find(1).last().chunks[1].at)
		m.must(errors.Join(err, file.Close()))
		for _, salvage := range []bool{false, true} {
			streams, err := OpenStreams(fsys, salvage, slog.New(slog.DiscardHandler))
			m.must(err)
			if _, err = streams.Open(1, false); stream.IsCorrupt(err) == salvage {
				t.Fatalf("salvage %v: %v", salvage, err)
			}
		}
		m.flushed = 2
		m.recover(fsys) // without salvage; the log still reads all later batches
		if m.flush(5, false); m.flushed != 5 {
			t.Fatal("the flush has failed")
		}
		m.recover(fsys)
	})
}

func TestFillingSealedSegmentLetsRoundsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := &streamReadFS{FS: memfs.New()}
		m, reads := busyModel(t, fsys), 0
		m.recover(fsys) // Close seals the segment
		m.add(100)
		m.sync()
		synctest.Wait()
		fsys.onRead = func() error {
			if reads++; !m.log.work.committer.roundMu.TryLock() {
				return errors.New("the committer is blocked")
			}
			m.log.work.committer.roundMu.Unlock()
			return nil
		}
		if m.must(m.files.Trim(4)); reads == 0 {
			t.Error("no hole was filled")
		}
	})
}

func TestCancelledBackupFillsNoHoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := busyModel(t, fsys)
		store := newTestStore(t, fsys, m.log)
		store.Streams = m.streams
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := store.Backup(ctx, io.Discard, new(Checker)); !errors.Is(err, context.Canceled) ||
			len(m.log.holes.files()) == 0 {
			t.Errorf("%v, and these files have holes: %v", err, m.log.holes.files())
		}
	})
}
