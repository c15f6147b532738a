package queue

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
)

// modelProducer is a client together with what its coordinator knows.
type modelProducer struct {
	stream.Produce // its next batch
	marker         stream.Marker
	open, used     bool // used: it has had a transaction in this epoch
	late           []func()
	// last is an idempotent producer's latest batch.
	last       stream.Produce
	lastOffset uint64
	lastAt     time.Time
}

// producerModel runs correct clients and coordinators, whose requests a network may also deliver at any later time.
type producerModel struct {
	*fixture
	*rand.Rand
	s         *testSession
	seed      uint64
	producers []*modelProducer
	late      []func()
	stored    map[[3]int64]bool
	nextID    int64
	ahead     time.Duration // of the coordinator's clock
	seen      map[string]int
}

func (m *producerModel) send(p stream.Produce) (r stream.Produced, err error) {
	m.s.local().Produce(&p, func(result stream.Produced, refusal error) { r, err = result, refusal })
	if key := [3]int64{p.ProducerID, int64(p.Epoch), int64(p.Sequence)}; err == nil && !r.Duplicate {
		if m.stored[key] {
			m.t.Fatalf("seed %d: the batch %v is stored twice", m.seed, key)
		}
		m.stored[key] = true
	}
	return r, err
}

// retry sends a batch until the stream accepts it. Some clients open a new connection after each error.
func (m *producerModel) retry(c *modelProducer, p stream.Produce) (r stream.Produced, err error) {
	for range 2 {
		p.Connection = c.Connection
		if r, err = m.send(p); err != stream.ErrUnknownProducer {
			break
		}
		if m.seen["retry"]++; m.IntN(2) == 0 {
			c.Connection = stream.NextTicket()
		}
	}
	if err != nil && (err != stream.ErrProducerLimit || p.Transactional) {
		m.t.Fatalf("seed %d: %+v gets %v", m.seed, p, err)
	}
	return r, err
}

func (m *producerModel) mark(marker stream.Marker) (err error) {
	m.s.Mark(marker, func(result error) { err = result })
	return err
}

// delay adds a copy of a request that must have no effect once the transaction has ended.
func (m *producerModel) delay(c *modelProducer, deliver func()) {
	number, id := c.marker.Number, c.ProducerID
	c.late = append(c.late, func() {
		if c.open && c.marker.Number == number {
			return
		}
		s := m.q.stream
		end, before := s.end, s.table.transaction(producerName(id))
		deliver()
		if after := s.table.transaction(producerName(id)); s.end != end || after.open != before.open {
			m.t.Fatalf("seed %d: a late request of producer %d has changed %+v to %+v", m.seed, id, before, after)
		}
	})
	m.late = append(m.late, c.late[len(c.late)-1])
}

// delayBatch leaves the producer's next batch in a connection that it gives up.
func (m *producerModel) delayBatch(c *modelProducer) {
	p, sent := c.Produce, false
	c.Connection = stream.NextTicket()
	m.delay(c, func() {
		if !sent {
			sent = true
			m.send(p)
		}
	})
}

func (m *producerModel) begin(c *modelProducer) {
	c.marker = stream.Marker{ProducerID: c.ProducerID, Epoch: c.Epoch, First: !c.used && m.IntN(5) > 0,
		Number: max(c.marker.Number+1, uint64(m.sched.now.Add(m.ahead).UnixMicro()))}
	c.open, c.used = true, true
	if m.IntN(4) == 0 { // the transaction adds this partition late
		m.sched.advance(2 * upkeepInterval)
	}
	for marker, tries := c.marker, 0; ; tries++ {
		sent := marker
		m.delay(c, func() { _ = m.mark(sent) })
		err := m.mark(marker)
		floor, isDoubted := errors.AsType[stream.FloorError](err)
		switch marker.Floor = uint64(floor); {
		case err == nil:
			return
		case err == stream.ErrProducerLimit:
			m.end(c, stream.MarkAbort)
			return
		case !isDoubted || tries > 0:
			m.t.Fatalf("seed %d: %+v gets %v", m.seed, sent, err)
		}
		m.seen["floor"]++
	}
}

func (m *producerModel) end(c *modelProducer, kind stream.MarkerKind) {
	marker := stream.Marker{Kind: kind, ProducerID: c.ProducerID, Epoch: c.Epoch, Number: c.marker.Number}
	equal(m.t, m.mark(marker), nil)
	c.open = false
	m.delay(c, func() { _ = m.mark(marker) })
}

func (m *producerModel) stepTransactional(c *modelProducer) {
	switch k := m.IntN(10); {
	case !c.open:
		if m.begin(c); k < 5 { // this is when a delayed batch is most dangerous
			for _, deliver := range c.late[max(len(c.late)-10, 0):] {
				deliver()
			}
		}
	case k < 5:
		for range m.IntN(3) {
			m.delayBatch(c)
		}
		m.retry(c, c.Produce)
		c.Sequence++
	case k < 9:
		m.end(c, stream.MarkCommit+stream.MarkerKind(k%2))
	default: // a successor fences the producer, which continues to write
		m.delayBatch(c)
		c.Epoch, c.Sequence, c.used = c.Epoch+1, 0, false
		m.end(c, stream.MarkAbort)
	}
}

func (m *producerModel) stepIdempotent(c *modelProducer) {
	if c.last.Count > 0 && m.sched.now.Sub(c.lastAt) < producerLifetime && m.IntN(2) == 0 {
		if pack, _ := m.q.stream.table.producers.findPacked(producerName(c.ProducerID)); pack != nil {
			m.seen["packed"]++
		}
		r, err := m.retry(c, c.last)
		equal(m.t, []any{m.seed, r, err}, []any{m.seed, stream.Produced{Offset: c.lastOffset, Duplicate: true}, nil})
	} else if r, err := m.retry(c, c.Produce); err == nil {
		c.last, c.lastOffset, c.lastAt = c.Produce, r.Offset, m.sched.now
		c.Sequence++
	} else {
		m.seen["limit"]++
	}
}

func (m *producerModel) newProducer() *modelProducer {
	m.nextID++
	return &modelProducer{Produce: stream.Produce{Data: []byte("batch"), Count: 1, ProducerID: m.nextID,
		Transactional: m.IntN(2) == 0, Connection: stream.NextTicket()}}
}

func (m *producerModel) restart() {
	ledger := m.q.opt.Memory.Quotas
	m.q.EndLeadership()
	equal(m.t, ledger.Used(quota.Producers, "/")+ledger.Used(quota.Aborts, "/"), 0)
	m.s = m.restartStream()
}

func (m *producerModel) step() {
	i := m.IntN(len(m.producers))
	switch c, k := m.producers[i], m.IntN(100); {
	case k < 55 && c.Transactional:
		m.stepTransactional(c)
	case k < 55:
		m.stepIdempotent(c)
	case k < 80 && len(m.late) > 0:
		m.late[len(m.late)-1-m.IntN(min(len(m.late), 40))]()
	case k < 90:
		m.sched.advance([]time.Duration{time.Second, time.Minute, time.Minute, time.Hour, 13 * time.Hour}[m.IntN(5)])
	case k < 93 && !c.open:
		m.producers[i] = m.newProducer()
	case k < 95:
		m.restart()
	case k < 98:
		m.q.opt.Memory.Quotas.SetWatermark(int64(m.IntN(80_000)))
	default:
		m.ahead = time.Duration(m.IntN(3)-1) * 30 * 24 * time.Hour
	}
}

func TestForgottenProducersWriteNothingTwiceOrLate(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(testkit.Size(1000, 150, 20)) {
		m := &producerModel{fixture: newFilesFixture(t), Rand: rand.New(rand.NewPCG(seed, 0)), seed: seed,
			stored: map[[3]int64]bool{}, seen: seen}
		for m.s = m.connect(); len(m.producers) < 6; {
			m.producers = append(m.producers, m.newProducer())
		}
		for range 600 {
			m.step()
		}
		for _, c := range m.producers {
			if c.open {
				m.end(c, stream.MarkCommit)
			}
		}
		m.s.deleteBefore(m.q.stream.end)
		m.restart()
		m.sched.advance(producerLifetime + time.Hour)
		if table := &m.q.stream.table; table.producers != nil || len(table.byIndex) > 6 || len(m.sched.ticks) > 0 {
			t.Fatalf("seed %d: %d records and %d ticks remain: %+v", seed, len(table.byIndex), len(m.sched.ticks), table.producers)
		}
	}
	if len(seen) < 4 {
		t.Errorf("the model has reached only %v", seen)
	}
}
