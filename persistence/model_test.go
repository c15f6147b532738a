package persistence

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// op is the effect of one append on the set of live messages.
type op struct {
	pos     uint64
	add     []pair
	del     []pair
	requeue []pair // requeued once more
}

// model is what the log should hold: the state at the last recovery, and the appends since then in
// log order. A crash may lose only a suffix of the appends, and only those that were not durable.
type model struct {
	base map[pair]uint64 // live messages and their requeue counts
	ops  []op
}

func (m *model) apply(o op) {
	for _, p := range o.add {
		m.base[p] = 0
	}
	for _, p := range o.requeue {
		m.base[p]++
	}
	for _, p := range o.del {
		delete(m.base, p)
	}
}

// accept finds the prefix of the history that matches the recovered owner, and makes it the new
// base.
func (m *model) accept(w *owner, durable uint64) error {
	for len(m.ops) > 0 && m.ops[0].pos < durable {
		m.apply(m.ops[0])
		m.ops = m.ops[1:]
	}
	first := m.difference(w)
	for n := 0; ; n++ {
		if m.difference(w) == "" {
			m.ops = nil
			return nil
		}
		if n == len(m.ops) {
			return fmt.Errorf("no state from %d durable to %d appended matches; at the durable one %s", 0, n, first)
		}
		m.apply(m.ops[n])
	}
}

func (m *model) difference(w *owner) string {
	for p, n := range m.base {
		if _, ok := w.live[p]; !ok {
			return fmt.Sprintf("%v is lost", p)
		}
		if w.requeues[p] != n {
			return fmt.Sprintf("%v was requeued %d times, want %d", p, w.requeues[p], n)
		}
	}
	for p := range w.live {
		if _, ok := m.base[p]; !ok && p.group != volatileGroup {
			return fmt.Sprintf("removed message %v reappeared", p)
		}
	}
	return ""
}

// driver makes random appends and keeps the model up to date.
type driver struct {
	t         testing.TB
	rng       *rand.Rand
	fs        *memfs.FS
	o         Options
	l         *Log
	w         *owner
	m         model
	groups    [4]uint64
	next      map[uint64]uint64 // last index used, by group
	lastGroup uint64            // last group used
	// restarted is set if a power failure interrupted the last recovery, possibly after it had
	// removed the clean shutdown marker.
	restarted  bool
	disk       *sharedDisk // the disk that holds fs, if its size is limited
	sizeFactor int         // multiplies the usual message size
}

func newDriver(t testing.TB, seed uint64) *driver {
	d := &driver{t: t, rng: rand.New(rand.NewPCG(seed, 1)), sizeFactor: 1, fs: memfs.New(), next: map[uint64]uint64{}}
	d.o = Options{SegmentSize: 16 << 10 << d.rng.IntN(3), CacheBytes: 64 << 10, Incarnation: 1}
	d.m.base = map[pair]uint64{}
	for i := range d.groups {
		d.lastGroup++
		d.groups[i] = d.lastGroup
	}
	return d
}

// cutPowerAt makes the power fail at the given call.
func (d *driver) cutPowerAt(call int) {
	d.fs.SetFault(func(n int, _, _ string) error {
		if n >= call {
			return memfs.ErrPowerCut
		}
		return nil
	})
}

func (d *driver) open() error {
	d.w = newOwner()
	d.o.FS, d.o.Owner = d.fs, d.w
	if d.disk != nil {
		d.disk.mount(d.fs)
		d.o.FS = d.disk
	}
	d.o.Incarnation++
	l, err := Open(d.o)
	d.l, d.w.log = l, l
	return err
}

// start opens the log and compares it with the model.
func (d *driver) start(durable uint64) {
	d.t.Helper()
	err := d.open()
	d.restarted = false
	for errors.Is(err, memfs.ErrPowerCut) { // the power failed during recovery
		d.restarted = true
		d.fs = d.fs.Crash(d.rng)
		err = d.open()
	}
	if err != nil {
		d.t.Fatalf("open: %v", err)
	}
	for p := range d.w.live {
		if p.group == volatileGroup {
			d.t.Errorf("volatile message %v survived a restart", p)
		}
	}
	if err := d.m.accept(d.w, durable); err != nil {
		d.t.Fatal(err)
	}
	d.w.check(d.t)
	d.checkLive()
}

// checkLive compares the live counters with the owner's records.
func (d *driver) checkLive() {
	d.t.Helper()
	d.w.mu.Lock() // prevents relocation
	defer d.w.mu.Unlock()
	if err := d.l.Audit(); err != nil && d.l.Err() == nil { // a failed log stops counting
		d.t.Error(err)
	}
}

func (d *driver) group() int { return d.rng.IntN(len(d.groups)) }

func (d *driver) index(group uint64) uint64 {
	d.next[group]++
	return d.next[group]
}

func (d *driver) size() int {
	switch d.rng.IntN(40) {
	case 0:
		return d.rng.IntN(100_000)
	case 1, 2:
		return min(d.sizeFactor*d.rng.IntN(5_000), maxSmallAppend-1000)
	}
	return d.sizeFactor * d.rng.IntN(200)
}

// pickLive returns the oldest live message of a random group.
func (d *driver) pickLive() (pair, bool) {
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	g := d.groups[d.group()]
	best, found := pair{}, false
	for p := range d.w.live {
		if p.group == g && (!found || p.index < best.index) {
			best, found = p, true
		}
	}
	return best, found
}

// step makes one random append.
func (d *driver) step() {
	switch n := d.rng.IntN(100); {
	case n < 45:
		d.publish(1)
	case n < 52:
		d.publish(2 + d.rng.IntN(2))
	case n < 55:
		d.volatile()
	case n < 75:
		d.settle()
	case n < 85:
		d.transfer()
	case n < 92:
		d.requeue()
	case n < 93:
		d.cut()
	case n < 94 && d.rng.IntN(4) == 0:
		d.tombstone()
	}
}

func (d *driver) publish(n int) {
	var refs []uint64
	var o op
	for _, i := range d.rng.Perm(len(d.groups))[:n] {
		g := d.groups[i]
		x := d.index(g)
		refs = append(refs, g, x)
		o.add = append(o.add, pair{g, x})
	}
	attr := "12345678"[:d.rng.IntN(2)*8]
	o.pos = d.w.publish(refs, 0, attr, d.size())
	d.m.ops = append(d.m.ops, o)
}

// volatileGroup is the group of the records that must not survive a restart.
const volatileGroup = 99

func (d *driver) volatile() {
	x := d.index(volatileGroup)
	d.w.publish([]uint64{volatileGroup, x}, FlagVolatile, "", 50)
	if x > 20 {
		d.w.settle(volatileGroup, x-20, x-20)
	}
}

func (d *driver) settle() {
	p, ok := d.pickLive()
	if !ok || d.rng.IntN(20) == 0 { // occasionally leave a message live
		return
	}
	to := p.index + uint64(d.rng.IntN(4))
	o := op{}
	for i := p.index; i <= to; i++ {
		o.del = append(o.del, pair{p.group, i})
	}
	d.next[p.group] = max(d.next[p.group], to)
	o.pos = d.w.settle(p.group, p.index, to)
	d.m.ops = append(d.m.ops, o)
}

// transfer settles one message and publishes another in the same append.
func (d *driver) transfer() {
	p, ok := d.pickLive()
	if !ok {
		return
	}
	g := d.groups[d.group()]
	to := pair{g, d.index(g)}
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	a := d.l.Begin()
	e := d.w.live[p]
	a.Release(e.pos, e.size)
	a.Control(KindSettle, p.group, p.index, p.index)
	b := body(to, d.size())
	rel := a.Store([]uint64{to.group, to.index}, 0, nil, []byte("\x01e\x01k"), []byte("pp"), b)
	pos := a.Commit() + rel
	delete(d.w.live, p)
	delete(d.w.requeues, p)
	d.w.live[to] = entry{pos: pos, size: uint32(10 + len(b))}
	d.m.ops = append(d.m.ops, op{pos: pos, add: []pair{to}, del: []pair{p}})
}

func (d *driver) requeue() {
	p, ok := d.pickLive()
	if !ok {
		return
	}
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	d.w.requeues[p]++
	a := d.l.Begin()
	a.Control(KindRequeue, p.group, p.index, d.w.requeues[p])
	d.m.ops = append(d.m.ops, op{pos: a.Commit(), requeue: []pair{p}})
}

func (d *driver) removal(group, to uint64) (o op) {
	for i := uint64(1); i <= to; i++ {
		o.del = append(o.del, pair{group, i})
	}
	return o
}

func (d *driver) cut() {
	g := d.groups[d.group()]
	o := d.removal(g, d.next[g])
	o.pos = d.w.cut(KindCut, g, d.next[g])
	d.m.ops = append(d.m.ops, o)
}

func (d *driver) tombstone() {
	i := d.group()
	g := d.groups[i]
	o := d.removal(g, d.next[g])
	o.pos = d.w.cut(KindTombstone, g, d.next[g])
	d.m.ops = append(d.m.ops, o)
	d.lastGroup++
	d.groups[i] = d.lastGroup
}

//tier:slow
func TestModelCleanRestarts(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 6, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			d := newDriver(t, seed)
			var moved int64
			for range 4 {
				d.start(1 << 63)
				for range 1500 {
					d.step()
					if d.rng.IntN(50) == 0 {
						d.checkLive()
						await(t, d.l, everything)
					}
				}
				d.w.mu.Lock()
				d.w.check(t)
				d.w.mu.Unlock()
				if err := d.l.Close(); err != nil {
					t.Fatal(err)
				}
				moved += d.l.Stats().Relocated
			}
			d.start(1 << 63)
			if !d.l.CleanShutdown() {
				t.Error("not clean after Close")
			}
			d.l.Close()
			t.Logf("%d live, %d copied forward, %+v", len(d.w.live), moved, d.l.Stats())
		})
	}
}

// run makes the given number of random appends, or fewer if the log fails.
func (d *driver) run(steps int) {
	for range steps {
		if d.l.Err() != nil {
			return
		}
		d.step()
		switch d.rng.IntN(12) {
		case 0:
			awaitOrStop(d.l, everything)
		case 1:
			d.l.Wait(100, nil)
		case 2:
			d.checkLive()
		}
	}
}

// crash closes the log, simulates a power failure, and recovers from what is left. Another power
// failure may interrupt that recovery.
func (d *driver) crash() {
	d.t.Helper()
	durable := d.l.Durable()
	died := d.l.Err() != nil
	err := d.l.Close()
	if err == nil {
		durable = 1 << 63
	}
	d.fs = d.fs.Crash(d.rng)
	if d.rng.IntN(2) == 0 {
		d.cutPowerAt(1 + d.rng.IntN(40))
	}
	d.start(durable)
	// Close may fail at its very last call, after the marker has been written.
	if clean := d.l.CleanShutdown(); clean && died || !clean && err == nil && !d.restarted {
		d.t.Errorf("failed: %v; Close returned %v; CleanShutdown is %v", died, err, clean)
	}
}

// awaitOrStop waits until pos is durable or the log has stopped.
func awaitOrStop(l *Log, pos uint64) {
	done := make(durableChan, 1)
	if l.Notify(pos, done) {
		return
	}
	for {
		changed, err := l.space.watch()
		if err != nil {
			return
		}
		select {
		case <-done:
			return
		case <-changed:
		}
	}
}

func TestCrash(t *testing.T) {
	seeds := testkit.Seeds[uint64](0, 40, 15)
	if os.Getenv("LEVERET_CRASH") == "all" {
		seeds = 2000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			d := newDriver(t, seed)
			d.start(0)
			for range 6 {
				d.cutPowerAt(d.fs.Calls() + 1 + d.rng.IntN(300))
				d.run(50 + d.rng.IntN(1000))
				d.crash()
			}
			d.l.Close()
		})
	}
}

// The power fails at each file system call in turn.
//
//tier:slow
func TestCrashAtEveryCall(t *testing.T) {
	stride, last := 13, 600
	if os.Getenv("LEVERET_CRASH") == "all" {
		stride, last = 1, 3000
	}
	for call := 1; call <= last; call += stride {
		d := newDriver(t, 77)
		d.cutPowerAt(call)
		d.start(0)
		d.run(2000)
		d.crash()
		d.run(100)
		d.l.Close()
		if t.Failed() {
			t.Fatalf("at call %d", call)
		}
	}
}
