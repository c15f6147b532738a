package endurance

import (
	"context"
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// noise is how much two measurements of a steady node can differ.
var noise = usage{heap: 160 << 10, goroutines: 2, files: 4, diskBytes: 256 << 10} // read-only

// firstClients makes a node create what it needs only once.
var firstClients = load{visits: 6, messages: 2, size: 100} // read-only

func TestLevelsOff(t *testing.T) {
	forEach(t, func(habit) bool { return true }, func(w *world) {
		periods, period := testkit.Size(21, 6, 6), day+time.Hour
		l := load{visits: testkit.Size(150, 80, 80), messages: 2, size: 100}
		if w.systemClock {
			periods, period = 6, week+day
		}
		noise := noise
		if len(w.nodes) > 1 {
			periods, l.visits = min(periods, 9), l.visits/2
			noise[heap] += interNodeBuffers / 4 // small messages use only a part
		}
		l.visits = max(1, l.visits/max(1, w.cost))
		live := func(l load, periods int, label string) (u usage) {
			for i := range periods {
				w.run(l)
				w.tidy()
				w.pass(period)
				if u = w.measure(fmt.Sprint(label, " ", i+1)); w.t.Failed() {
					w.t.FailNow()
				}
			}
			return u
		}
		w.open("", scale)
		idle := live(firstClients, 1, "idle")
		live(l, 1, "warm-up")
		readEarly := w.restart(0)
		early := live(l, 1, "early")
		late := live(l, periods-2, "late")
		w.run(l)
		busy := w.measure("busy")
		w.tidy()
		w.pass(period)
		w.pass(period)
		after := w.measure("after")
		for r := range resourceCount {
			if late[r]-early[r] > noise[r] {
				w.t.Errorf("no levelling off: %d %v became %d after %d more clients in %d days",
					early[r], r, late[r], (periods-2)*l.visits, (periods-2)*int(period/day))
			} else if after[r]-idle[r] > 2*noise[r]+(busy[r]-idle[r])/4 {
				w.t.Errorf("no falling back: %d %v became %d with clients, and are %d after %d days without any",
					idle[r], r, busy[r], after[r], 2*period/day)
			}
		}
		if read := w.restart(0); read-readEarly > 2*noise[diskBytes] {
			w.t.Errorf("no levelling off: a restart read %d bytes at first, and %d in the end", readEarly, read)
		}
	})
}

const (
	watermark = 8 << 20
	diskLimit = 16 << 20
	// keptBuffers is how much the reusable buffers of a node grow.
	keptBuffers = 288 << 10
	// interNodeBuffers is how much the buffers of a node's connections to two others grow. They keep that size.
	interNodeBuffers = 640 << 10
)

// TestMemoryAlarmEnds lets the watermark lie a quarter of the way up the memory that a habit has taken.
func TestMemoryAlarmEnds(t *testing.T) {
	forEach(t, func(h habit) bool { return h.fillsMemory != load{} }, func(w *world) {
		w.open(fmt.Sprintln("vm_memory_high_watermark.absolute =", watermark), scale)
		w.run(firstClients)
		w.tidy()
		for range 1024 { // Go never frees a goroutine's descriptor, so the result would depend on the earlier tests
			go time.Sleep(time.Second)
		}
		time.Sleep(rest)
		idle := w.measure("idle")[heap]
		w.run(w.fillsMemory)
		time.Sleep(2 * rest)
		taken, clients := w.measure("full")[heap]-idle, int64(w.fillsMemory.visits)
		if keeps := w.drain != nil || w.left != nil; !keeps && taken > watermark/2 {
			w.t.Errorf("%d clients that asked to keep nothing still take %d%% of the watermark: %d bytes each",
				clients, 100*taken/watermark, taken/clients)
		} else if keeps && taken < keptBuffers*4/3 {
			w.t.Fatalf("the load takes only %d bytes, so it tests nothing", taken)
		}
		other := watermark - max(taken/4, keptBuffers)
		if len(w.nodes) > 1 {
			other -= interNodeBuffers
		}
		w.memoryUsed.Store(watermark + 1)
		w.recover("memory", func() { w.memoryUsed.Store(other + w.measure("alarm")[heap] - idle) })
	})
}

// TestMemoryAlarmFlushesStreams leaves a stream with less than it collects for a flush, whose size is not scaled here.
func TestMemoryAlarmFlushesStreams(t *testing.T) {
	forEach(t, func(h habit) bool { return h.name == "stream" }, func(w *world) {
		w.prepare = queueOf("stream", nil)
		w.open(fmt.Sprintln("vm_memory_high_watermark.absolute =", watermark), func(o *server.Options) {
			scale(o)
			o.Trial.StreamFlushBytes = 0
		})
		w.run(firstClients)
		idle := w.measure("idle")[heap]
		w.run(load{visits: 12, messages: 24, size: 10_000})
		time.Sleep(2 * rest)
		other := watermark - (w.measure("full")[heap]-idle)/2
		w.memoryUsed.Store(watermark + 1)
		w.recover("memory", func() { w.memoryUsed.Store(other + w.measure("alarm")[heap] - idle) })
	})
}

// TestDiskAlarmEnds lets a habit's data reach a quarter into the space that the alarm reserves.
func TestDiskAlarmEnds(t *testing.T) {
	forEach(t, func(h habit) bool { return h.fillsDisk }, func(w *world) {
		w.open(fmt.Sprintln("disk_free_limit.absolute =", diskLimit), func(*server.Options) {})
		w.run(load{visits: 24, messages: 8, size: 128 << 10})
		time.Sleep(10 * time.Second)
		w.measure("full")
		for range 4 { // a node first releases its spare files, which does not help on a disk that is so much smaller
			for _, n := range w.nodes {
				n.SetFreeSpace(diskLimit * 3 / 4)
			}
			time.Sleep(3 * time.Second)
		}
		w.recover("disk", func() {})
		w.measure("after")
	})
}

// recover expects an alarm to end while clients only drain. update refreshes what the nodes see of the resource.
func (w *world) recover(resource string, update func()) {
	alarms := func() error {
		time.Sleep(2 * time.Second)
		_, err := w.nodes[0].Request("GET", ":15672/api/health/checks/alarms", "")
		return err
	}
	if alarms() == nil {
		w.t.Fatalf("there is no %s alarm, so the load tests nothing", resource)
	}
	w.tidy()
	w.pass(day + time.Hour)
	if w.systemClock {
		w.pass(week)
	}
	err := await(func() error {
		update()
		return alarms()
	})
	if err != nil {
		w.t.Fatalf("the %s alarm has not ended a day after the last client: %.90v", resource, err)
	}
	for range w.nodes {
		w.as(load{}, func(v *visit) {
			ch := client.Open(v, v.node.URL())
			ch.Declare("probe", true, nil)
			ch.Publish("probe", amqp.Persistent, "after the alarm")
		})
	}
}

func TestClockWasAhead(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restarts), func(t *testing.T) {
			forEach(t, func(h habit) bool { return h.left != nil }, func(w *world) { clockWasAhead(w, restarts) })
		})
	}
}

// clockWasAhead allows the data of the time with the wrong clock to stay, and as much again for its segment.
func clockWasAhead(w *world, restarts bool) {
	setClocks := func(offset time.Duration) {
		for _, n := range w.nodes {
			n.SetClockOffset(offset)
		}
		if restarts {
			w.restart(0)
		}
		time.Sleep(10 * time.Second)
	}
	w.open("", scale)
	setClocks(30 * day)
	l := load{visits: 1, messages: 2, size: 10_000}
	w.run(l)
	time.Sleep(10 * time.Second)
	setClocks(0)
	l.visits = 20
	for range 2 {
		w.run(l)
		w.pass(day + time.Hour)
	}
	err := await(func() (err error) {
		w.as(load{}, func(v *visit) {
			if left := w.left(v); left > 2*l.messages {
				err = fmt.Errorf("%d of %d are left", left, (1+2*l.visits)*l.messages)
			}
		})
		return err
	})
	if err != nil {
		w.t.Errorf("data does not expire after the clock was 30 days ahead: %v", err)
	}
}

// context ends when the client leaves, or if it is stuck.
func (v *visit) context() context.Context {
	ctx, cancel := context.WithTimeout(v.Context(), client.Timeout)
	v.Cleanup(cancel)
	return ctx
}
