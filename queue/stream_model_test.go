package queue

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// streamModel is the reference model of a stream: a slice of messages and the progress of each
// reader.
type streamModel struct {
	*fixture
	random   *rand.Rand
	args     []any
	messages []modelMessage // by offset
	synced   int            // number of durable messages
	readers  []*modelReader
}

type modelMessage struct {
	body, value string
	at          time.Time
}

// modelReader is a Sink that checks each delivery against the model.
type modelReader struct {
	m        *streamModel
	c        *Consumer
	filter   string
	next     int // lowest offset that may be delivered next
	capacity int
	unacked  int // number of unacknowledged deliveries
	last     uint64
}

func (r *modelReader) Cancelled()  {}
func (r *modelReader) Admit() bool { return true }

// Deliver checks that the only skipped messages are those excluded by the filter or removed by
// retention.
func (r *modelReader) Deliver(ds []Delivery) int {
	for i, d := range ds {
		if r.capacity == 0 {
			return i
		}
		r.capacity--
		p, err := message.ParseProperties(d.Props)
		if err != nil {
			r.m.t.Fatal(err)
		}
		v, _ := p.Headers.Get(offsetArgument)
		at := int(v.(int64))
		switch {
		case at < r.next || at >= r.m.synced:
			r.m.t.Fatalf("offset %d, want one in [%d, %d)", at, r.next, r.m.synced)
		case string(d.Body) != r.m.messages[at].body || d.Redelivered || !r.wants(at):
			r.m.t.Fatalf("offset %d: %q, want %+v for filter %q", at, d.Body, r.m.messages[at], r.filter)
		}
		for ; r.next < at; r.next++ {
			if r.wants(r.next) && r.next >= r.m.first() {
				r.m.t.Fatalf("offset %d was delivered, but %d was skipped", at, r.next)
			}
		}
		r.next, r.last = at+1, d.ID
		r.unacked++
	}
	return len(ds)
}

func (r *modelReader) wants(at int) bool { return r.filter == "" || r.filter == r.m.messages[at].value }

func (m *streamModel) first() int { return int(m.q.stream.store.Status().Start) }

func (m *streamModel) publish() {
	b := NewBatch()
	for range 1 + m.random.IntN(20) {
		body := fmt.Sprint(len(m.messages), " ", string(make([]byte, m.random.IntN(200))))
		p := message.Properties{Flags: message.FlagHeaders}
		value := []string{"", "a", "b"}[m.random.IntN(3)]
		if value != "" {
			p.Headers = message.Table{{Name: filterHeader, Value: value}}
		}
		msg := newMessage(body, m.random.IntN(2) == 0)
		msg.Props = p.Append(nil)
		b.Publish(msg, []*Queue{m.q})
		m.messages = append(m.messages, modelMessage{body, value, m.sched.now})
	}
	b.Commit(m.log)
}

func (m *streamModel) attach() {
	r := &modelReader{m: m, capacity: m.random.IntN(50)}
	args := message.Table{}
	if m.random.IntN(3) == 0 {
		r.filter = "a"
		args = append(args, message.Field{Name: filterArgument, Value: "a"})
	}
	var at any
	switch n := len(m.messages); m.random.IntN(5) {
	case 0:
		at, r.next = "first", m.first()
	case 1:
		at, r.next = "last", max(n-1, m.first())
	case 2:
		at, r.next = "next", n
	case 3:
		r.next = m.random.IntN(n + 3)
		at, r.next = int64(r.next), max(r.next, m.first())
	case 4:
		age := 1 + m.random.IntN(20)
		for r.next = m.first(); r.next < n &&
			m.messages[r.next].at.UnixMilli() < m.sched.now.Add(-time.Duration(age)*time.Second).UnixMilli(); r.next++ {
		}
		at = fmt.Sprint(age, "s")
	}
	args = append(args, message.Field{Name: offsetArgument, Value: at})
	c, err := m.q.Attach(ConsumerOptions{Prefetch: uint16(1 + m.random.IntN(300)), Arguments: args, Sink: r,
		Shared: true})
	if err != nil {
		m.t.Fatal(err)
	}
	r.c = c
	m.readers = append(m.readers, r)
	c.Start()
}

func (m *streamModel) restart(clean bool) {
	for _, r := range m.readers {
		r.c.Release()
	}
	m.readers = nil
	m.sched.pageIns = nil
	m.failFiles("")
	if clean {
		m.sync()
	} else {
		m.log.crash()
		m.messages = m.messages[:m.synced]
	}
	m.restartWith(clean, m.args...)
	m.log.sync()
	if got := int(m.q.stream.end); got != len(m.messages) {
		m.t.Fatalf("%d messages after a restart, want %d", got, len(m.messages))
	}
}

func (m *streamModel) sync() {
	m.synced = len(m.messages)
	m.log.sync()
}

// move relocates a random record, as the cleaner does.
func (m *streamModel) move() {
	seq := uint64(m.random.IntN(len(m.messages)+1)) + 1
	if e := m.q.stream.entryOf(seq); e != nil {
		loc := e.loc
		Relocate([]*Queue{m.q}, loc, []uint64{1, seq}, func(live []uint64) uint64 { return m.log.move(loc, live) })
		m.sync() // the cleaner syncs before it reuses the old space
	}
}

func (m *streamModel) step() {
	switch n := m.random.IntN(100); {
	case n < 30:
		m.publish()
	case n < 35 && len(m.readers) < 8:
		m.attach()
	case n < 37 && len(m.readers) > 0:
		i := m.random.IntN(len(m.readers))
		m.readers[i].c.Release()
		m.readers = append(m.readers[:i], m.readers[i+1:]...)
	case n < 55:
		for _, r := range m.readers {
			r.capacity = m.random.IntN(200)
			r.c.Resume()
		}
	case n < 75:
		for _, r := range m.readers {
			if r.unacked > 0 {
				r.unacked = 0 // reset first, because settling may deliver more
				m.settle(func(b *Batch) { b.Settle(r.c, 1, r.last) })
			}
		}
	case n < 80:
		m.sync()
	case n < 85:
		m.sched.advance(time.Duration(m.random.IntN(3000)) * time.Millisecond)
	case n < 88:
		m.log.cached = m.log.end
	case n < 92:
		m.move()
	case n < 95:
		_ = m.flush() // a failure leaves the messages in the log
	case n == 95:
		m.failFiles([]string{"", "", "write", "sync"}[m.random.IntN(4)])
	case n == 99:
		m.restart(m.random.IntN(2) == 0)
	default:
		m.sched.runPageIns()
	}
}

// finish lets every reader catch up and checks that none has missed a message.
func (m *streamModel) finish() {
	m.sync()
	for range 10000 {
		done := true
		m.sched.runPageIns()
		for _, r := range m.readers {
			r.capacity = 1000
			r.c.Resume()
			if r.unacked > 0 {
				done = false
				r.unacked = 0 // reset first, because settling may deliver more
				m.settle(func(b *Batch) { b.Settle(r.c, 1, r.last) })
			}
		}
		if done && len(m.sched.pageIns) == 0 {
			break
		}
	}
	for _, r := range m.readers {
		for ; r.next < len(m.messages); r.next++ {
			if r.wants(r.next) && r.next >= m.first() {
				m.t.Fatalf("offset %d of %d was never delivered", r.next, len(m.messages))
			}
		}
	}
}

//tier:slow
func TestStreamAgainstModel(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 60, 15) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &streamModel{random: rand.New(rand.NewPCG(seed, 1)),
				args: []any{"x-queue-type", "stream", segmentArgument, int32(2000)}}
			switch seed % 3 {
			case 1:
				m.args = append(m.args, "x-max-length-bytes", int32(20000))
			case 2:
				m.args = append(m.args, "x-max-age", "5s")
			}
			m.fixture = newFilesFixture(t, m.args[2:]...)
			m.log.manualSync = true
			for range 600 {
				m.step()
			}
			m.finish()
			if seed%3 == 1 && m.q.Stats().Bytes > 22000 {
				t.Fatalf("%d bytes are retained", m.q.Stats().Bytes)
			}
			m.failFiles("")
			m.log.sync()
			m.log.manualSync = false // files are deleted once the new start is durable
			if err := m.flush(); err != nil || m.log.liveRefs() > fileRecords ||
				len(m.fileNames()) != m.q.Stats().Segments {
				t.Fatalf("%d records are live, and %d segments are in %v: %v", m.log.liveRefs(), m.q.Stats().Segments,
					m.fileNames(), err)
			}
		})
	}
}
