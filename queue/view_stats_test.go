package queue

import "testing"

// TestGetCounters checks that gets and consumer deliveries are counted separately, with and without
// acknowledgement.
func TestGetCounters(t *testing.T) {
	f := newFixture(t, true, nil)
	g := f.q.NewGetter()
	f.get(g, false)
	f.publish("0", "1", "2")
	f.get(g, false)
	f.get(g, true)
	c, _ := f.consume(ConsumerOptions{NoAck: true})
	c.Cancel()
	f.settle(func(b *Batch) { b.Settle(g, 1, 1) })
	equal(t, f.q.Stats().TrafficCounters, TrafficCounters{Published: 3, Delivered: 3, NoAck: 1, Gets: 1, GetsNoAck: 1,
		GetsEmpty: 1, Acknowledged: 1, Settled: 3})
	var sum Counters
	one := f.q.Stats().Counters
	sum.Add(&one)
	sum.Add(&one)
	equal(t, sum.TrafficCounters, TrafficCounters{Published: 6, Delivered: 6, NoAck: 2, Gets: 2, GetsNoAck: 2,
		GetsEmpty: 2, Acknowledged: 2, Settled: 6})
}

// TestByteStats checks the sizes of the ready and of all messages, and the persistent count after a
// restart.
func TestByteStats(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("0", "1", "2")
	size := f.q.Stats().Bytes / 3
	g := f.q.NewGetter()
	f.get(g, false)
	sizes := func(want string) {
		t.Helper()
		s := f.q.Stats()
		equal(t, []int64{s.Bytes / size, s.ReadyBytes / size, s.PersistentBytes / size, int64(s.Persistent)}, want)
	}
	sizes("[3 2 3 3]")
	f.q.Purge()
	sizes("[1 0 1 1]")
	f.publish("3")
	g.Release()
	sizes("[2 2 2 2]")
	f.restartWith(true)
	equal(t, f.q.Stats().Persistent, 2)
}

// recountTotals recomputes the queue's liveTotals from the index.
func (q *Queue) recountTotals() (l liveTotals) {
	for seq, e := q.state.index.nextLive(1); e != nil; seq, e = q.state.index.nextLive(seq + 1) {
		l.add(1, e.size, e.meta)
	}
	return l
}
