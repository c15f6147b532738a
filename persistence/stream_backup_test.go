package persistence

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// meteredFS counts the calls that open or list stream files, and gives each of them a duration.
type meteredFS struct {
	FS
	delay, calls, open, peak atomic.Int64
}

func (m *meteredFS) call() {
	m.calls.Add(1)
	time.Sleep(time.Duration(m.delay.Load()))
}

func (m *meteredFS) ReadDir(dir string) ([]string, error) {
	m.call()
	return m.FS.ReadDir(dir)
}

func (m *meteredFS) OpenFile(name string, create bool) (File, error) {
	if !strings.HasPrefix(name, streamDir) {
		return m.FS.OpenFile(name, create)
	}
	m.call()
	f, err := m.FS.OpenFile(name, create)
	if err != nil {
		return nil, err
	}
	m.peak.Store(max(m.peak.Load(), m.open.Add(1)))
	return meteredFile{f, m}, nil
}

type meteredFile struct {
	File
	fs *meteredFS
}

func (f meteredFile) Close() error {
	f.fs.open.Add(-1)
	return f.File.Close()
}

// meteredMeta counts the copies of the metadata.
type meteredMeta struct {
	Meta
	copies atomic.Int64
}

func (m *meteredMeta) Snapshot(atSnapshot func()) (func() ([]byte, error), error) {
	read, err := m.Meta.Snapshot(atSnapshot)
	return func() ([]byte, error) {
		m.copies.Add(1)
		return read()
	}, err
}

func (m *sideloadModel) store(fsys FS) *Store {
	s := newTestStore(m.t, fsys, m.log)
	s.Streams = m.streams
	return s
}

// restore copies and unpins p, and returns the restored directory.
func (m *sideloadModel) restore(p *Pinned) FS {
	m.t.Helper()
	var backup bytes.Buffer
	m.must(p.Copy(m.t.Context(), &backup, new(Checker)))
	p.Unpin()
	dir := filepath.Join(m.t.TempDir(), "data")
	m.must(Restore(dir, &backup))
	return OS(dir)
}

func (m *sideloadModel) expectFiles(fsys FS, firsts []uint64, next uint64) {
	m.t.Helper()
	all, err := OpenStreams(fsys, false, slog.New(slog.DiscardHandler))
	m.must(err)
	files, err := all.Open(1, false)
	m.must(err)
	if gotFirsts, gotNext := fileStarts(files); !slices.Equal(gotFirsts, firsts) || gotNext != next {
		m.t.Errorf("the backup has files from %v up to %d, want %v up to %d", gotFirsts, gotNext, firsts, next)
	}
}

// The hold neither touches a file nor waits for the append that is in progress, which the backup still includes.
func TestHoldDoesNoWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := &meteredFS{FS: memfs.New()}
		m := newSideloadModel(t, fsys, 1<<20, false)
		for range 50 {
			m.add(100)
			m.sync()
			m.flush(m.acknowledged, true)
		}
		m.add(100)
		m.sync()
		s := m.store(fsys)
		meta := &meteredMeta{Meta: s.Meta}
		s.Meta = meta
		fsys.delay.Store(int64(time.Second))
		var flushing sync.WaitGroup
		flushing.Go(func() { m.flush(m.acknowledged, true) })
		synctest.Wait()

		began, before := time.Now(), fsys.calls.Load()
		p, err := s.Pin(time.Millisecond)
		m.must(err)
		synctest.Wait()
		if calls, copies := fsys.calls.Load()-before, meta.copies.Load(); !p.Release() || calls+copies > 0 ||
			time.Since(began) > 0 {
			t.Errorf("the hold took %v, %d calls and %d copies of the metadata", time.Since(began), calls, copies)
		}
		restored := m.restore(p)
		flushing.Wait()
		firsts, next := fileStarts(m.files)
		if m.expectFiles(restored, firsts, next); fsys.peak.Load() > 1 {
			t.Errorf("%d files were open at once", fsys.peak.Load())
		}
	})
}

// A coordinator that hangs never calls Release, and the snapshot must not block commits for as long.
func TestMetadataIsCopiedWhenHoldExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := fiveFiles(t, fsys)
		s := m.store(fsys)
		meta := &meteredMeta{Meta: s.Meta}
		s.Meta = meta
		p, err := s.Pin(time.Second)
		m.must(err)
		defer p.Unpin()
		if time.Sleep(2 * time.Second); meta.copies.Load() != 1 {
			t.Error("the snapshot is still open")
		}
	})
}

// Whatever happens to a stream between the cut and the copy, the backup has its files and its log as of the cut.
func TestBackupIgnoresChangesAfterCut(t *testing.T) {
	for seed := range uint64(testkit.Size(60, 10, 4)) {
		synctest.Test(t, func(t *testing.T) {
			fsys, rng := memfs.New(), rand.New(rand.NewPCG(seed, 1))
			m := newSideloadModel(t, fsys, 1<<20, seed%2 == 0)
			change := func() {
				switch all := m.files.Segments(); {
				case rng.IntN(3) > 0 || len(all) < 2:
					m.add(100, 200)
					m.sync()
					m.flush(m.acknowledged-rng.Uint64N(2), rng.IntN(3) == 0)
				case rng.IntN(2) == 0:
					m.compact(all[rng.IntN(len(all)-1)])
				default:
					m.start = all[rng.IntN(len(all))].End
					m.must(m.files.Trim(m.start))
				}
			}
			for range 12 {
				change()
			}
			m.sync()
			firsts, next := fileStarts(m.files)
			atCut := *m
			p, err := m.store(fsys).Pin(0)
			m.must(err)
			for range rng.IntN(12) {
				change()
			}
			if rng.IntN(4) == 0 {
				m.must(m.streams.Remove(1))
			}
			restored := m.restore(p)
			m.expectFiles(restored, firsts, next)
			atCut.recover(restored)
			m.must(atCut.log.Close())
		})
	}
}

func TestBackupHasStreamsThatAreNotOpen(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fsys := memfs.New()
			m := fiveFiles(t, fsys)
			s := newTestStore(t, fsys, m.log)
			if corrupt {
				file, err := fsys.OpenFile(streamName(1, 2), false)
				m.must(err)
				m.must(file.Truncate(1))
				if _, err := s.Streams.Open(1, false); err == nil {
					t.Fatal("the corrupt stream has opened")
				}
			}
			p, err := s.Pin(0)
			m.must(err)
			if names, _ := m.restore(p).ReadDir(streamDir); len(names) != 5 {
				t.Errorf("corrupt %v: the backup has %v", corrupt, names)
			}
		})
	}
}
