package queue

import (
	"testing"
	"time"
)

// nullLog is a Log that does no work, so that benchmarks measure only the queue.
type nullLog struct{ end uint64 }

func (l *nullLog) Begin() Append                                                 { return l }
func (l *nullLog) Cached(uint64, uint32, []byte) ([]byte, bool)                  { return nil, false }
func (l *nullLog) Read(uint64, uint32, []byte) ([]byte, error)                   { return nil, errMoved }
func (l *nullLog) ReadBatch([]uint64, []uint32, []byte, func(int, []byte)) error { return errMoved }
func (l *nullLog) Notify(uint64, interface{ OnDurable(uint64) }) bool            { return true }
func (l *nullLog) Store(refs []uint64, flags uint8, attr, route, props, body []byte) uint64 {
	l.end += uint64(len(body))
	return 0
}
func (l *nullLog) Control(uint8, uint64, uint64, uint64) {}
func (l *nullLog) Release(uint64, uint32)                {}
func (l *nullLog) Commit() uint64                        { l.end++; return 1<<32 + l.end }

type nullScheduler struct{}

func (nullScheduler) ScheduleTasks(*Queue)                        {}
func (nullScheduler) ScheduleTick(*Queue, time.Time)              {}
func (nullScheduler) SchedulePageIn(*Queue)                       {}
func (nullScheduler) Now() time.Time                              { return time.Time{} }
func (nullScheduler) AfterFunc(time.Duration, func()) func() bool { return nil }

// benchSink accepts every delivery and copies it, as a channel does.
type benchSink struct {
	buf  []byte
	last uint64
}

func (s *benchSink) Deliver(ds []Delivery) int {
	for i := range ds {
		s.buf = append(append(s.buf[:0], ds[i].Route...), ds[i].Body...)
		s.last = ds[i].ID
	}
	return len(ds)
}
func (s *benchSink) Cancelled()  {}
func (s *benchSink) Admit() bool { return true }

func benchQueue(id uint64, log Log, mem *MemoryPool) *Queue {
	return New(Options{ID: id, VHost: "/", Name: "q", Durable: log != nil, Log: log, Clock: nullScheduler{},
		Scheduler: nullScheduler{}, Memory: mem,
		ConsumerTimeout: 30 * time.Minute})
}

// BenchmarkState measures publish, deliver and ack of one message in the state machine alone.
func BenchmarkState(b *testing.B) {
	s := newState(config{TTL: -1}, new(blockPools), nil)
	var fx effects
	s.Apply(&command{Kind: doAttach, Consumer: &consumerSpec{Prefetch: 100}}, &fx)
	s.Apply(&command{Kind: doOpen}, &fx)
	for n := uint64(1); b.Loop(); n++ {
		s.Apply(&command{Kind: doEnqueue, Loc: 1, Size: 128, TTL: -1}, &fx)
		s.Apply(&command{Kind: doSent, To: 1}, &fx)
		s.Apply(&command{Kind: Settle, From: n, To: n}, &fx)
	}
}

func BenchmarkBatch(b *testing.B) {
	for _, c := range []struct {
		name         string
		log          Log
		noAck        bool
		size, queues int
	}{
		{"memory/no-ack", nil, true, 100, 1},
		{"memory/ack", nil, false, 100, 1},
		{"memory/ack/one-by-one", nil, false, 1, 1},
		{"log/no-ack", &nullLog{}, true, 100, 1},
		{"log/ack", &nullLog{}, false, 100, 1},
		{"log/ack/one-by-one", &nullLog{}, false, 1, 1},
		{"fanout10/memory/ack", nil, false, 100, 10},
		{"fanout10/log/ack", &nullLog{}, false, 100, 10},
	} {
		b.Run(c.name, func(b *testing.B) {
			r := newRoundTrip(c.log, c.noAck, c.queues)
			b.ReportAllocs()
			for n := 0; n < b.N; n += c.size * c.queues {
				r.run(c.size)
			}
		})
	}
}

// roundTrip is a workload that publishes, delivers and acknowledges in batches.
type roundTrip struct {
	log       Log
	batch     *Batch
	msg       Message
	queues    []*Queue
	consumers []*Consumer
	sinks     []*benchSink
	settled   uint64
	noAck     bool
}

func newRoundTrip(log Log, noAck bool, queues int) *roundTrip {
	r := &roundTrip{log: log, batch: NewBatch(), noAck: noAck}
	r.msg = newMessage(string(make([]byte, 128)), log != nil)
	mem := new(MemoryPool)
	for i := range queues {
		q := benchQueue(uint64(i+1), log, mem)
		s := &benchSink{}
		c, err := q.Attach(ConsumerOptions{NoAck: noAck, Sink: s})
		if err != nil {
			panic(err)
		}
		c.Start()
		r.queues, r.consumers, r.sinks = append(r.queues, q), append(r.consumers, c), append(r.sinks, s)
	}
	return r
}

func (r *roundTrip) run(n int) {
	for range n {
		r.batch.Publish(r.msg, r.queues)
	}
	r.batch.Commit(r.log)
	if r.noAck {
		return
	}
	for i, c := range r.consumers {
		for id := r.settled + 1; id <= r.sinks[i].last; id++ {
			r.batch.Settle(c, id, id)
		}
	}
	r.batch.Commit(r.log)
	r.settled = r.sinks[0].last
}

// BenchmarkRestore measures the recovery cost per message, for live and for settled messages.
func BenchmarkRestore(b *testing.B) {
	const n = 1 << 20
	for name, settle := range map[string]bool{"live": false, "settled": true} {
		b.Run(name, func(b *testing.B) {
			mem := new(MemoryPool)
			for i := 0; i < b.N; i += n {
				q := benchQueue(1, &nullLog{}, mem)
				for seq := uint64(1); seq <= n; seq++ {
					q.Restore(seq<<8, 128, 0, seq, nil)
					if settle && seq%100 == 0 {
						q.RestoreSettled(seq-99, seq)
					}
				}
				q.FinishRestore(false)
			}
		})
	}
}

// BenchmarkPurge measures the cost per message of purging a queue that also has unacked messages.
func BenchmarkPurge(b *testing.B) {
	const n = 1 << 20
	for i := 0; i < b.N; i += n {
		b.StopTimer()
		q := benchQueue(1, &nullLog{}, nil)
		g := q.NewGetter()
		for seq := uint64(1); seq <= n; seq++ {
			q.Restore(seq<<8, 128, 0, seq, nil)
		}
		q.FinishRestore(true)
		q.runPass(func(w *workspace) {
			for range 10000 {
				q.apply(w, &command{Kind: doCheckout, Slot: g.slot})
			}
		})
		b.StartTimer()
		if got, _ := q.Purge(); got != n-10000 {
			b.Fatal(got)
		}
	}
}

// BenchmarkRoundTripWithOldUnacked measures round trips while the oldest message is never
// acknowledged.
func BenchmarkRoundTripWithOldUnacked(b *testing.B) {
	r := newRoundTrip(nil, false, 1)
	r.batch.Publish(r.msg, r.queues)
	r.batch.Commit(nil)
	r.settled = 1
	for n := 0; n < b.N; n += 100 {
		r.run(100)
	}
	q := r.queues[0]
	b.ReportMetric(float64(len(q.state.index.blocks.ring)+len(q.state.consumers[0].unacked.ring)), "slots")
}

// BenchmarkFind searches ten million queued messages for an ID that none of them has. It reports the
// time per step, during which the search holds the queue's mutex.
func BenchmarkFind(b *testing.B) {
	const n = 10_000_000
	q := benchQueue(1, &nullLog{}, nil)
	q.Configure(q.opt.Arguments.WithPolicy(map[string]any{"id-by": "message-id"}))
	for seq := range uint64(n) {
		q.state.work.ids.hashes.set(seq+1, idHash(seq*0x9e3779b97f4a7c15>>32))
	}
	for b.Loop() {
		if _, err := q.Find(b.Context(), "task", 1, 0); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(b.Elapsed().Seconds()*1e3/float64(b.N)/(n/blockLen/maxIDScanBlocks), "ms/step")
}
