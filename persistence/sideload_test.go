package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// sideloadModel drives a log and the files of stream 1 as a Raft replica does. Each batch has one message, and all have
// the same time, so that only their bytes tell two histories apart.
type sideloadModel struct {
	t       *testing.T
	options Options
	*owner
	streams *Streams
	files   stream.Files

	payloads [][]byte // by offset
	serial   uint64
	// Retention has removed the offsets below start. The others are ends.
	start, flushed, committed, acknowledged uint64
}

func newSideloadModel(t *testing.T, fsys FS, segmentSize int64, eager bool) *sideloadModel {
	m := &sideloadModel{t: t, options: Options{SegmentSize: segmentSize, CacheBytes: 1,
		Sideload: SideloadOptions{Eager: eager, Describe: func([]byte) (int64, uint32) { return 7, 1 }}}}
	m.open(fsys)
	t.Cleanup(func() { _ = m.log.Close() })
	return m
}

func (m *sideloadModel) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *sideloadModel) open(fsys FS) {
	if m.owner != nil {
		_ = m.log.Close() // fails after a power cut
	}
	var err error
	m.streams, err = OpenStreams(fsys, false, slog.New(slog.DiscardHandler))
	m.must(err)
	m.files, err = m.streams.Open(1, false)
	m.must(err)
	m.options.FS, m.options.Sideload.Streams = fsys, m.streams
	_, m.owner = open(m.t, m.options)
}

// add logs batches of the given sizes in one append.
func (m *sideloadModel) add(sizes ...int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, added := m.log.Begin(), map[pair]entry{}
	for _, size := range sizes {
		m.serial++
		r := (&stream.Batch{Format: stream.FormatEntries, Count: 1, Data: body(pair{1, m.serial}, size)}).Record(nil)
		payload := binary.LittleEndian.AppendUint32(bytes.Clone(r.Route), uint32(len(r.Props)))
		m.payloads = append(m.payloads, append(append(payload, r.Props...), r.Body...))
		p := pair{1, uint64(len(m.payloads))}
		added[p] = entry{pos: a.Store([]uint64{1, p.index}, 0, []byte("a"), r.Route, r.Props, r.Body),
			size: uint32(r.Size())}
	}
	base := a.Commit()
	for p, e := range added {
		e.pos += base
		m.live[p] = e
	}
}

func (m *sideloadModel) sync() {
	if m.log.waitSynced() {
		m.acknowledged = uint64(len(m.payloads))
	}
}

// truncate discards the batches from end on, as a new leader does.
func (m *sideloadModel) truncate(end uint64) {
	m.settle(1, end+1, uint64(len(m.payloads))+1)
	m.payloads, m.acknowledged = m.payloads[:end], min(m.acknowledged, end)
}

func (m *sideloadModel) chunk(from, to uint64) stream.Chunk {
	c := stream.Chunk{Page: stream.Page{Offset: from, End: to}, Oldest: 7, Newest: 7, Room: 1 << 30}
	for _, p := range m.payloads[from:to] {
		c.Data = append(stream.AppendBatchPrefix(c.Data, uint32(len(p)), 7), p...)
	}
	return c
}

// flush commits and appends the batches below end. Like a replica, it releases their records without logging that.
func (m *sideloadModel) flush(end uint64, begin bool) {
	m.committed = max(m.committed, end)
	var chunks []stream.Chunk
	for from := m.flushed; from < m.committed; from += 3 {
		chunks = append(chunks, m.chunk(from, min(from+3, m.committed)))
	}
	if m.files.Append(chunks, begin) != nil {
		return
	}
	m.flushed = m.committed
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.log.Begin()
	for p, e := range m.live {
		if p.group == 1 && p.index <= m.flushed {
			a.Release(e.pos, e.size)
			delete(m.live, p)
		}
	}
	a.Commit()
}

// compact replaces a file by one in which the batches have other places.
func (m *sideloadModel) compact(g stream.Segment) {
	if r, err := m.files.Replace(g.Start); err == nil {
		defer r.Close()
		if r.Write(m.chunk(g.Start, g.End)) == nil && r.Seal(g.End, 0) == nil && r.Install() == nil {
			_ = m.files.Trim(0) // the next one repeats it
		}
	}
}

// recover opens fsys, and requires that the files have only committed batches, that every replayed record is readable,
// and that no acknowledged batch is lost.
func (m *sideloadModel) recover(fsys FS) {
	m.t.Helper()
	m.open(fsys)
	end := m.start
	for _, g := range m.files.Segments() {
		if g.End > m.committed || g.Start > end {
			m.t.Fatalf("a file has %+v after offset %d, and %d are committed", g, end, m.committed)
		}
		for end < g.End {
			p, err := m.files.Read(end, new([]byte))
			if m.must(err); !bytes.Equal(p.Data, m.chunk(p.Offset, p.End).Data) {
				m.t.Fatalf("the files have other batches at offset %d", end)
			}
			end = p.End
		}
	}
	if end < m.flushed {
		m.t.Fatalf("the files end at %d instead of %d", end, m.flushed)
	}
	m.flushed = end
	for _, p := range m.entries() {
		e := m.live[p]
		got, err := m.log.Read(e.pos, e.size, nil)
		if m.must(err); p.group != 1 || p.index > m.acknowledged {
			continue
		}
		if !bytes.Equal(got, m.payloads[p.index-1]) || e.attr != "a" || e.flags != 0 {
			m.t.Fatalf("the log has another batch at offset %d: %+v", p.index-1, e)
		}
		if p.index == end+1 {
			end++
		}
	}
	if end < m.acknowledged {
		m.t.Fatalf("offset %d is lost, of %d", end, m.acknowledged)
	}
}

func (m *sideloadModel) step(rng *rand.Rand) {
	switch n, segments := rng.IntN(40), m.files.Segments(); {
	case n < 14:
		m.add([]int{900, 900, 20 + rng.IntN(3000)}[rng.IntN(3):]...)
		m.log.Notify(everything, make(durableChan, 1)) // the round races with the next steps
	case n < 22:
		m.sync()
	case n < 33:
		m.flush(m.committed+rng.Uint64N(m.acknowledged-m.committed+1), n == 22)
	case n < 35:
		m.truncate(m.committed + rng.Uint64N(uint64(len(m.payloads))-m.committed+1))
	case n == 35:
		m.start += rng.Uint64N(m.flushed - m.start + 1)
		_ = m.files.Trim(m.start) // the next one repeats it
	case n == 36 && len(segments) > 0:
		m.compact(segments[rng.IntN(len(segments))])
	default: // garbage, so that the cleaner copies batches
		m.serial++
		m.publish([]uint64{2, m.serial}, 0, "", 9000)
		m.settle(2, m.serial, m.serial)
	}
}

//tier:slow
func TestSideloadingSurvivesCrashes(t *testing.T) {
	var sideloaded, relocated int64
	for seed := range testkit.Size[uint64](1000, 60, 60) {
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Log("seed", seed)
				}
			}()
			rng, fsys := rand.New(rand.NewPCG(seed, 53)), memfs.New()
			m := newSideloadModel(t, fsys, 16<<10<<(seed%4), true)
			for range 6 {
				var off atomic.Bool
				cutAt, period := fsys.Calls()+rng.IntN(500), 15+rng.IntN(200)
				fsys.SetFault(func(call int, op, name string) error {
					switch {
					case call >= cutAt:
						off.Store(true)
						return memfs.ErrPowerCut
					case seed%3 == 0 && call%5 == 0 && op == "sync" && strings.HasPrefix(name, streamDir):
						return syscall.EIO
					case call%period != 0:
					case strings.HasPrefix(name, streamDir):
						return syscall.EIO
					case op == "write" || op == "sync":
						return syscall.ENOSPC
					}
					return nil
				})
				for !off.Load() && m.log.Err() == nil {
					m.step(rng)
				}
				_ = m.log.Close() // fails
				stats := m.log.Stats()
				sideloaded, relocated = sideloaded+stats.Sideloaded, relocated+stats.Relocated
				fsys = fsys.Crash(rng)
				m.recover(fsys)
				m.settle(1, m.acknowledged+1, m.acknowledged+500)
				m.truncate(m.acknowledged)
			}
		})
	}
	if sideloaded < 1000 || relocated == 0 {
		t.Errorf("only %d batches were sideloaded, and %d records relocated", sideloaded, relocated)
	}
}

// busyModel returns a stream with two ordinary batches, two adopted ones, and two in its tail.
func busyModel(t *testing.T, fsys FS) *sideloadModel {
	m := newSideloadModel(t, fsys, 16<<20, false)
	for _, size := range []int{800 << 10, 400 << 10, 400 << 10} {
		m.flush(m.acknowledged, false)
		m.add(size, size)
		m.sync()
	}
	if s := m.log.Stats(); s.Sideloaded != 4 || s.Written > 1640<<10 {
		t.Fatalf("%d batches were sideloaded, and the log has written %d bytes", s.Sideloaded, s.Written)
	}
	return m
}

func TestOnlyBusyStreamsAreSideloaded(t *testing.T) {
	for name, add := range map[string]func(*sideloadModel){
		"lone publisher": func(m *sideloadModel) { m.add(900 << 10) },
		"small round":    func(m *sideloadModel) { m.add(300<<10, 300<<10) },
		"small batches":  func(m *sideloadModel) { m.add(slices.Repeat([]int{47 << 10}, 20)...) },
		"low disk":       func(m *sideloadModel) { m.log.space.low.Store(true); m.add(400<<10, 400<<10) },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := busyModel(t, memfs.New())
			add(m)
			if m.sync(); m.log.Stats().Sideloaded != 4 {
				t.Errorf("%s: sideloaded", name)
			}
		})
	}
}

func TestModerateRoundsBeginNoTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSideloadModel(t, memfs.New(), 16<<20, false)
		for range 3 {
			m.flush(m.acknowledged, false)
			m.add(700<<10, 700<<10)
			m.sync()
		}
		if n := m.log.Stats().Sideloaded; n > 0 {
			t.Errorf("%d batches were sideloaded", n)
		}
	})
}

func TestAdoptionWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := busyModel(t, fsys)
		fsys.SetFault(func(_ int, op, name string) error {
			if op == "write" && strings.HasPrefix(name, streamDir) {
				return syscall.ENOSPC
			}
			return nil
		})
		m.add(400<<10, 400<<10) // the log takes what the tail refuses
		m.sync()
		if m.flush(6, false); m.flushed != 6 || m.acknowledged != 8 {
			t.Fatalf("%d batches are flushed, and %d acknowledged", m.flushed, m.acknowledged)
		}
		m.recover(fsys.Crash(rand.New(rand.NewPCG(1, 1))))
	})
}

// The fsync of a tail's truncation fails, so the disk keeps the uncommitted batches in the file's last page. The retry
// succeeds, and the power fails during the next append.
func TestDroppedTailDoesNotReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := newSideloadModel(t, fsys, 64<<10, true)
		for range 2 {
			m.flush(m.acknowledged, false)
			m.add(300, 300, 300)
			m.sync()
		}
		m.truncate(3)
		m.add(400, 400, 400, 400)
		m.sync()
		syncs := []error{syscall.EIO, nil, memfs.ErrPowerCut} // two truncations and the append
		fsys.SetFault(func(_ int, op, name string) (err error) {
			if op == "sync" && strings.HasPrefix(name, streamDir) && len(syncs) > 0 {
				err, syncs = syncs[0], syncs[1:]
			}
			return err
		})
		m.flush(7, false)
		if m.flush(7, false); len(syncs) > 0 || m.flushed != 3 {
			t.Fatalf("%d fsyncs are left and %d batches flushed, want 0 and 3", len(syncs), m.flushed)
		}
		synctest.Wait()
		for seed := range uint64(100) {
			m.flushed = 3
			m.recover(fsys.Crash(rand.New(rand.NewPCG(seed, 1))))
		}
	})
}

// The process restarts after a failed or missing fsync, so some data is only in the page cache. Whatever recovery finds
// counts as durable, and must survive a power cut.
func TestRecoveryFindsOnlyDurableData(t *testing.T) {
	for name, write := range map[string]func(m *sideloadModel, fail func()){
		"kill before the seal's fsync": func(m *sideloadModel, fail func()) {
			file, err := m.options.FS.OpenFile(streamName(1, 1), false)
			m.must(err)
			last := m.streams.find(1).last()
			_, err = file.WriteAt(appendSeal(nil, last), last.size)
			m.must(err)
			fail()
		},
		"log": func(m *sideloadModel, fail func()) {
			fail()
			m.add(9000, 9000)
			m.sync()
		},
		"append": func(m *sideloadModel, fail func()) {
			m.add(9000, 9000)
			m.sync()
			fail()
			m.flush(3, false)
		},
		"seal": func(m *sideloadModel, fail func()) {
			m.add(9000, 9000)
			m.sync()
			fail()
			m.flush(3, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fsys := memfs.New()
				m := newSideloadModel(t, fsys, 1<<20, false)
				m.add(900)
				m.sync()
				m.flush(1, false)
				var failed atomic.Bool
				write(m, func() {
					synctest.Wait()
					fsys.SetFault(func(_ int, op, _ string) error {
						if op == "sync" || op == "truncate" { // a rollback fails too
							failed.Store(true)
							return syscall.EIO
						}
						return nil
					})
				})
				_ = m.log.Close() // fails
				if fsys.SetFault(nil); !failed.Load() {
					t.Fatal("no fsync has failed")
				}
				m.recover(fsys)
				for _, p := range m.entries() {
					m.acknowledged = max(m.acknowledged, p.index)
				}
				synctest.Wait()
				flushed, sealed := m.flushed, m.streams.find(1).last().sealed
				for seed := range uint64(20) {
					m.flushed = flushed
					m.recover(fsys.Crash(rand.New(rand.NewPCG(seed, 1))))
					if m.streams.find(1).last().sealed != sealed {
						t.Fatalf("seed %d: the seal is lost", seed)
					}
				}
			})
		})
	}
}

// The marker has moved although its directory's fsync has failed. The power then fails while the tail is truncated.
func TestPowerCutAfterFailedAdoption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := newSideloadModel(t, fsys, 64<<10, true)
		for range 2 {
			m.flush(m.acknowledged, false)
			m.add(900, 900)
			m.sync()
		}
		fsys.SetFault(func(_ int, _, name string) error {
			if name == streamDir {
				return syscall.EIO
			}
			return nil
		})
		if m.flush(4, false); m.flushed != 2 {
			t.Fatalf("%d batches are flushed, want 2", m.flushed)
		}
		var off atomic.Bool
		fsys.SetFault(func(_ int, op, name string) error {
			if off.Load() || op == "sync" && name == streamName(1, 1) {
				off.Store(true)
				return memfs.ErrPowerCut
			}
			return nil
		})
		if v := m.streams.takeCut(func() {}).list()[0]; v.newestLimit != m.streams.find(1).last().size {
			t.Errorf("a backup would copy the tail: %+v", v)
		}
		m.flush(4, true)
		for seed := range uint64(50) {
			m.flushed = 2
			m.recover(fsys.Crash(rand.New(rand.NewPCG(seed, 1))))
		}
	})
}

func TestBackupHasSideloadedBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := memfs.New()
		m := busyModel(t, fsys)
		store, dir := newTestStore(t, fsys, m.log), filepath.Join(t.TempDir(), "data")
		store.Streams = m.streams
		backup := &hookWriter{f: func() { m.must(m.streams.Remove(1)) }}
		m.must(store.Backup(t.Context(), backup, new(Checker)))
		if names, _ := fsys.ReadDir(streamDir); len(names) > 0 {
			t.Errorf("the deleted stream has left %v", names)
		}
		m.must(Restore(dir, &backup.Buffer))
		m.recover(OS(dir))
		m.must(m.log.Close())
	})
}

func TestCorruptTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		m := busyModel(t, OS(dir))
		m.must(m.log.Close())
		m.must(errors.Join(inspectStreams(OS(dir)), inspectLog(OS(dir))))
		m.recover(OS(dir))
		damage := func(at int64) {
			file, err := OS(dir).OpenFile(streamName(1, 1), false)
			m.must(err)
			_, err = file.WriteAt([]byte("damage"), at)
			m.must(errors.Join(err, file.Close()))
		}
		damage(2600 << 10)
		for _, p := range m.entries() {
			if _, err := m.log.Read(m.live[p].pos, m.live[p].size, nil); stream.IsCorrupt(err) != (p.index == 5) {
				t.Errorf("batch %d: %v", p.index, err)
			}
		}
		damage(0)
		for _, salvage := range []bool{false, true} {
			streams, err := OpenStreams(OS(dir), salvage, slog.New(slog.DiscardHandler))
			m.must(err)
			_, err = streams.Open(1, false)
			names, _ := OS(dir).ReadDir(streamDir)
			if stream.IsCorrupt(err) == salvage || strings.Contains(fmt.Sprint(names), tailSuffix) == salvage {
				t.Errorf("salvage %v: %v, and the files are %v", salvage, err, names)
			}
		}
		// The intact batch in the quarantined tail survives, also when the operator then deletes that file.
		m.options.Salvage = true
		m.open(OS(dir))
		m.must(OS(dir).Remove(quarantinedName(streamName(1, 1), 1)))
		last := m.live[pair{1, 6}]
		if got, err := m.log.Read(last.pos, last.size, nil); err != nil || !bytes.Equal(got, m.payloads[5]) {
			t.Errorf("the last batch has %d bytes: %v", len(got), err)
		}
	})
}
