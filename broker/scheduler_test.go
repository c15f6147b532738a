package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// expiryRecorder is a queue.Scheduler that records the names of the queues that a tick found
// expired.
type expiryRecorder struct{ names []string }

func (h *expiryRecorder) ScheduleTasks(q *queue.Queue)         { h.names = append(h.names, q.Options().Name) }
func (h *expiryRecorder) ScheduleTick(*queue.Queue, time.Time) {}
func (h *expiryRecorder) SchedulePageIn(*queue.Queue)          {}

func (h *expiryRecorder) take() string {
	defer func() { h.names = nil }()
	return strings.Join(h.names, " ")
}

// expiringQueues creates queues that report to their scheduler at their first tick, because they
// have expired.
func expiringQueues(clock clocks.Clock, h queue.Scheduler, names ...string) (qs []*queue.Queue) {
	for i, name := range names {
		o := queue.Options{ID: uint64(i + 1), Name: name, Clock: clock, Scheduler: h}
		o.Arguments.Settings.Expires = 1
		qs = append(qs, queue.New(o))
	}
	return qs
}

// Each queue has one deadline, the one set last. The broker has one timer, for the earliest
// deadline, so an idle broker does not wake up.
func TestSchedulerUsesOneTimer(t *testing.T) {
	clock, expired := testkit.NewManualClock(clockStart), &expiryRecorder{}
	h := newScheduler(&Broker{opt: Options{Clock: clock}})
	qs := expiringQueues(clock, expired, "a", "b", "c", "d")
	at := func(ms int) time.Time { return clock.Now().Add(time.Duration(ms) * time.Millisecond) }
	timers := func(want int) {
		t.Helper()
		if n := clock.Pending(); n != want {
			t.Fatalf("%d timers of the clock, want %d", n, want)
		}
	}
	h.ScheduleTick(qs[0], at(1))
	timers(0) // the scheduler has not started
	h.start()
	timers(1)
	for i, ms := range []int{30, 10, 20, 20} {
		h.ScheduleTick(qs[i], at(ms))
		timers(1)
	}
	h.ScheduleTick(qs[1], at(40))      // later than it was
	h.ScheduleTick(qs[0], at(5))       // earlier
	h.ScheduleTick(qs[3], time.Time{}) // cancelled
	h.ScheduleTick(qs[3], time.Time{}) // cancelled again
	for _, step := range []struct {
		ms   time.Duration
		want string
		left int
	}{{4, "", 1}, {1, "a", 1}, {14, "", 1}, {1, "c", 1}, {100, "b", 0}, {100, "", 0}} {
		clock.Advance(step.ms * time.Millisecond)
		if got := expired.take(); got != step.want {
			t.Fatalf("ticked %q after %d ms, want %q", got, step.ms, step.want)
		}
		timers(step.left)
	}
	h.ScheduleTick(qs[3], at(-5)) // already in the past
	clock.Advance(0)
	if got := expired.take(); got != "d" {
		t.Fatalf("ticked %q, want d, whose deadline was already past", got)
	}
	h.ScheduleTick(qs[0], at(5))
	h.close()
	timers(0)
	h.ScheduleTick(qs[1], at(5))
	timers(0)
}

// One wake-up ticks all queues whose deadlines have passed.
func TestSchedulerTicksDueQueuesTogether(t *testing.T) {
	clock, expired := testkit.NewManualClock(clockStart), &expiryRecorder{}
	h := newScheduler(&Broker{opt: Options{Clock: clock}})
	defer h.close()
	h.start()
	names := strings.Fields("h g f e d c b a")
	for i, q := range expiringQueues(clock, expired, names...) {
		h.ScheduleTick(q, clock.Now().Add(time.Duration(i)*time.Millisecond))
	}
	clock.Advance(time.Second)
	if got := expired.take(); got != strings.Join(names, " ") {
		t.Fatalf("ticked %q, want all in the order of their deadlines", got)
	}
}

func TestWorklist(t *testing.T) {
	qs := expiringQueues(testkit.NewManualClock(clockStart), &expiryRecorder{}, "a", "b", "c")
	a, b, c := qs[0], qs[1], qs[2]
	for _, k := range []struct {
		name   string
		before []*queue.Queue
		during map[string][]*queue.Queue // pushed during the first run of the named queue
		want   string
	}{
		{"in order", []*queue.Queue{b, a, c}, nil, "b a c"},
		{"once while it waits", []*queue.Queue{a, b, a, a, b}, nil, "a b"},
		{"again when it is pushed while it runs", []*queue.Queue{a, b}, map[string][]*queue.Queue{"a": {a, a}}, "a b a"},
		{"others meanwhile", []*queue.Queue{a}, map[string][]*queue.Queue{"a": {c, b, c}}, "a c b"},
	} {
		t.Run(k.name, func(t *testing.T) {
			var w worklist
			w.init()
			for _, q := range k.before {
				w.push(q)
			}
			var got []string
			wanted := len(strings.Fields(k.want))
			w.run(func(q *queue.Queue) {
				name := q.Options().Name
				got = append(got, name)
				for _, more := range k.during[name] {
					w.push(more)
				}
				delete(k.during, name)
				if len(got) == wanted-1 || wanted == 1 {
					w.close() // listed queues still run
					w.push(qs[0])
				}
			})
			if s := strings.Join(got, " "); s != k.want {
				t.Fatalf("ran %q, want %q", s, k.want)
			}
		})
	}
}

// hookedClock calls a function whenever it is read.
type hookedClock struct {
	clocks.Clock
	call func()
}

func (h *hookedClock) Now() time.Time { h.call(); return h.Clock.Now() }

func TestDeadLettersWaitUntilAllQueuesAreRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newNode(t).client("guest", "/")
		declareQueue(t, c.Session, "dead")
		if err := c.declare(QueueDeclare{Queue: "q", Arguments: evidence("x-max-length", int32(0),
			"x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead")}); err != nil {
			t.Fatal(err)
		}
		hook, during := &hookedClock{c.b.opt.Clock, func() {}}, -1
		slow := expiringQueues(hook, &expiryRecorder{}, "slow")[0]
		hook.call = func() {
			c.publish("", "q", "m", nil)
			synctest.Wait()
			during = readyCount(t, c.Session, "dead")
		}
		c.b.queuesByID[1<<20] = slow
		c.b.FinishRestore(true)
		synctest.Wait()
		delete(c.b.queuesByID, 1<<20)
		if after := readyCount(t, c.Session, "dead"); during != 0 || after != 1 {
			t.Errorf("%d dead letters during the restore and %d after it, want 0 and 1", during, after)
		}
	})
}

// Timers and other nodes spawn at any time. A sync.WaitGroup would panic here, or fail the race detector.
func TestSpawnDuringClose(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		for range 2000 {
			s, done := newScheduler(nil), make(chan bool)
			go s.close()
			for range 5 {
				s.spawn(func() { done <- true })
				<-done
			}
		}
	})
}
