package remote

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// newTestLeaderClient returns a LeaderClient and the proxy of its queue.
func newTestLeaderClient() (*LeaderClient, *queue.Queue) {
	l := NewLeaderClient(7, "/", "q", new(NodeState))
	return l, queue.NewProxy(queue.Options{ID: 7, VHost: "/", Name: "q", Clock: testkit.SystemClock{}}, l.Remote())
}

// expireAt does what a node's driver does on a tick.
func (l *LeaderClient) expireAt(now time.Time) {
	l.node.Clock.Advance(now)
	l.Expire()
}

func publishTo(q *queue.Queue, tags ...uint32) *queue.PendingWrite {
	b := queue.NewBatch()
	for _, tag := range tags {
		b.Publish(queue.Message{Content: queue.Content{Route: []byte("\x00\x01q"), Props: []byte{0, 0}},
			Tag: tag, TTL: -1}, []*queue.Queue{q})
	}
	b.Commit(nil)
	return b.PendingWrite()
}

// Without a leader, requests and publishes time out, but settlements do not.
func TestLeaderClientTimesOutWithoutLeader(t *testing.T) {
	l, q := newTestLeaderClient()
	now := time.Unix(1e9, 0)
	pass := func(seconds int) {
		for range seconds {
			now = now.Add(time.Second)
			l.expireAt(now)
		}
	}
	l.expireAt(now)
	g := q.NewGetter()
	var errs []string
	note := func(err error) {
		e := new(message.Error)
		if !errors.As(err, &e) || !errors.Is(err, queue.ErrNodeDown) {
			t.Errorf("%v", err)
			return
		}
		errs = append(errs, fmt.Sprint(e.Code))
	}
	q.AttachAsync(queue.ConsumerOptions{Sink: &testConsumer{}}, func(_ *queue.Consumer, err error) { note(err) })
	q.GetAsync(g, false, nil, note)
	l.Remote().Call(queue.RequestTouch, false, false, func(_, _ int, err error) { note(err) })
	f := publishTo(q, 1)
	if pass(9); len(errs) > 0 {
		t.Errorf("%v after 9 s", errs)
	}
	if pass(1); !slices.Equal(errs, []string{"541", "541", "541"}) {
		t.Errorf("%v after 10 s", errs)
	}
	now = now.Add(time.Hour) // as if the node had been frozen
	l.expireAt(now)
	if _, _, done := f.Result(); done {
		t.Error("a publish failed before 30 s")
	}
	pass(15)
	if _, lost, done := f.Result(); !done || !lost || !f.FailedFor(q) {
		t.Error("a publish has not failed after 30 s")
	}
	if l.Idle() {
		t.Error("the client is idle although it has a getter")
	}
	var to kindRecorder
	l.Connect(&to)
	if want := []byte{msgReattach, msgReattachDone, msgBatch}; !slices.Equal(to, want) {
		t.Errorf("the next leader gets the frames %v, want %v", to, want)
	}
	g.Release()
	if err := l.Handle(0, msgBatchAck, appendBatchAck(nil, 1, nil)); err != nil || !l.Idle() {
		t.Error(err, "the client is not idle")
	}
}

func TestExpiredBatchesDoNotPileUp(t *testing.T) {
	l, q := newTestLeaderClient()
	for second := range int64(200) {
		if second < 100 {
			publishTo(q, 1)
		}
		l.expireAt(time.Unix(1e9+second, 0))
	}
	if len(l.pending) != 1 || l.remote.inflightBytes != len(l.pending[0].body) {
		t.Errorf("%d batches with %d bytes are left", len(l.pending), l.remote.inflightBytes)
	}
}

// Settlements pass a publish that waits for the leader's disk, and a consumer that requeues sends them without an end.
func TestAcknowledgedBatchesDoNotPileUp(t *testing.T) {
	l, q := newTestLeaderClient()
	l.Connect(discardSender{})
	waiting := publishTo(q, 1)
	for range 100 {
		l.settle(settlement{})
		if err := l.Handle(0, msgBatchAck, appendBatchAck(nil, l.lastBatch, nil)); err != nil {
			t.Fatal(err)
		}
	}
	if expectOutcome(t, waiting, "pending"); len(l.pending) != 1 {
		t.Errorf("%d batches are left, want 1", len(l.pending))
	}
	if err := l.Handle(0, msgBatchAck, appendBatchAck(nil, 1, nil)); err != nil || !l.Idle() {
		t.Error(err, "the client is not idle")
	}
}

// Deleting the queue completes all operations that wait for it.
func TestQueueDeletionCompletesPendingOperations(t *testing.T) {
	l, q := newTestLeaderClient()
	missing := 0
	note := func(err error) {
		if e := new(message.Error); errors.As(err, &e) && e.Code == message.NotFound &&
			!errors.Is(err, queue.ErrNodeDown) {
			missing++
		} else {
			t.Errorf("%v", err)
		}
	}
	all := func() *queue.PendingWrite {
		q.AttachAsync(queue.ConsumerOptions{Sink: &testConsumer{}}, func(_ *queue.Consumer, err error) { note(err) })
		q.GetAsync(q.NewGetter(), false, nil, note)
		l.Remote().Call(queue.RequestPurge, false, false, func(_, _ int, err error) { note(err) })
		return publishTo(q, 1, 2)
	}
	before := all()
	l.QueueDeleted()
	l.Connect(discardSender{}) // a late Connect has no effect
	for _, f := range []*queue.PendingWrite{before, all()} {
		if refused, lost, done := f.Result(); len(refused) > 0 || lost || !done {
			t.Errorf("refused %v, failed %v, done %v", refused, lost, done)
		}
	}
	if missing != 6 || !l.Idle() {
		t.Errorf("%d responses, want 6; idle: %v", missing, l.Idle())
	}
}

// A delete request gets the message count even if the deletion is reported before the response.
func TestDeleteResponseAfterQueueDeleted(t *testing.T) {
	l, _ := newTestLeaderClient()
	l.Connect(discardSender{})
	var got []string
	for range 2 {
		l.Remote().Call(queue.RequestDelete, false, false, func(messages, _ int, err error) {
			got = append(got, fmt.Sprint(messages, err))
		})
	}
	l.QueueDeleted()
	if err := l.Handle(0, msgResponse, queueResponse{number: 1, messages: 5}.append(nil)); err != nil || l.Idle() {
		t.Error(err, l.Idle())
	}
	for s := range int64(3) {
		l.expireAt(time.Unix(s, 0))
	}
	if want := []string{"5 <nil>", "0 NOT_FOUND - no queue 'q' in vhost '/'"}; !slices.Equal(got, want) || !l.Idle() {
		t.Errorf("%q, want %q; idle: %v", got, want, l.Idle())
	}
}

// resumeState drops claims that are settled in any order, and frees their memory.
func TestResumeStateDropsSettledClaims(t *testing.T) {
	s := &resumeState{}
	for id := range uint64(1000) {
		s.addClaim(unackedDelivery{id + 1, id + 100, 1})
	}
	for id := uint64(2); id < 1000; id += 2 {
		s.removeClaims(id, id)
	}
	if s.live != 501 || len(s.claims) > 2*s.live+64 {
		t.Errorf("%d live of %d", s.live, len(s.claims))
	}
	s.removeClaims(2, 2)
	s.removeClaims(10, 990)
	var ids []uint64
	for _, c := range s.claims {
		if c.seq != 0 {
			ids = append(ids, c.id)
		}
	}
	if fmt.Sprint(ids) != "[1 3 5 7 9 991 993 995 997 999 1000]" {
		t.Error(ids)
	}
	if s.removeClaims(1, 1<<62); s.live != 0 || len(s.claims) != 0 {
		t.Errorf("%d live of %d", s.live, len(s.claims))
	}
}

// instantLog is an in-memory log that commits everything immediately.
type instantLog struct {
	mu       sync.Mutex // guards the fields below
	payloads map[uint64][]byte
	end      uint64
}

type instantAppend struct {
	*instantLog
	stored [][]byte
}

func (l *instantLog) Begin() queue.Append { return &instantAppend{instantLog: l} }
func (l *instantLog) Cached(pos uint64, _ uint32, dst []byte) ([]byte, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append(dst, l.payloads[pos]...), true
}
func (l *instantLog) Read(pos uint64, size uint32, dst []byte) ([]byte, error) {
	dst, _ = l.Cached(pos, size, dst)
	return dst, nil
}
func (l *instantLog) ReadBatch([]uint64, []uint32, []byte, func(int, []byte)) error { return nil }
func (l *instantLog) Notify(uint64, interface{ OnDurable(uint64) }) bool            { return true }
func (a *instantAppend) Control(uint8, uint64, uint64, uint64)                      {}
func (a *instantAppend) Release(uint64, uint32)                                     {}
func (a *instantAppend) Store(_ []uint64, _ uint8, _, route, props, body []byte) uint64 {
	a.stored = append(a.stored, slices.Concat(route, binary.LittleEndian.AppendUint32(nil, uint32(len(props))),
		props, body))
	return uint64(len(a.stored) - 1)
}
func (a *instantAppend) Commit() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	base := a.end
	for i, p := range a.stored {
		a.payloads[base+uint64(i)] = p
	}
	a.end += uint64(len(a.stored)) + 1
	return base
}

// stableLeader is the LeaderBackend of a queue whose leader never changes while sessions end and
// restart.
type stableLeader struct {
	outdated bool
	oneQueue
	unclaimed *queue.Consumer
	last      uint64 // the last batch number; only one Server at a time uses it
}

func newStableLeader() *stableLeader {
	q := queue.New(queue.Options{ID: 7, VHost: "/", Name: "q", Durable: true, Replicated: true,
		Log: &instantLog{payloads: map[uint64][]byte{},
			end: 1 << 32}, Clock: testkit.SystemClock{}, Scheduler: nopScheduler{}})
	k := &stableLeader{oneQueue: oneQueue{q}, unclaimed: q.HoldUnclaimed(nil)}
	q.FinishRestore(true)
	k.unclaimed.Release()
	return k
}

func (k *stableLeader) IsNewBatch(number uint64) bool {
	fresh := number > k.last
	k.last = max(k.last, number)
	return fresh
}
func (k *stableLeader) StoreBatch(_ uint64, b *queue.Batch, _ bool, stored func([]uint32, bool)) {
	k.Store(b, stored)
}
func (k *stableLeader) ConfirmDuplicate(_ uint64, _ []uint32, stored func([]uint32, bool)) {
	stored(nil, true)
}
func (k *stableLeader) Claim(c *queue.Consumer, id, seq, _ uint64) bool {
	return k.Queue.Claim(c, id, seq, k.unclaimed)
}
func (k *stableLeader) HasNewerIncarnation() bool { return k.outdated }
func (k *stableLeader) ClaimsComplete()           {}
func (k *stableLeader) Ready(func()) bool         { return true }

// ackingConsumer acknowledges each message on its own goroutine.
type ackingConsumer struct {
	ids  chan uint64
	acks chan uint64 // the numbers of the acknowledged messages
	done chan struct{}
	num  sync.Map // message numbers by delivery ID
}

func (e *ackingConsumer) Deliver(ds []queue.Delivery) int {
	for i := range ds {
		e.num.Store(ds[i].ID, binary.BigEndian.Uint64(ds[i].Body))
		select {
		case e.ids <- ds[i].ID:
		default:
			return i
		}
	}
	return len(ds)
}
func (e *ackingConsumer) Cancelled()  {}
func (e *ackingConsumer) Admit() bool { return true }

func (e *ackingConsumer) run(c *queue.Consumer) {
	for {
		select {
		case <-e.done:
			return
		case id := <-e.ids:
			b := queue.NewBatch()
			b.Settle(c, id, id)
			b.Commit(nil)
			n, _ := e.num.LoadAndDelete(id)
			e.acks <- n.(uint64)
			c.Resume()
		}
	}
}

// Concurrent clients use a queue while their sessions repeatedly end and restart.
func TestLeaderClientConcurrentReconnects(t *testing.T) {
	k := newStableLeader()
	l, q := newTestLeaderClient()
	toLeader, fromLeader := &pipe{}, &pipe{}
	toLeader.changed.L, fromLeader.changed.L = &toLeader.mu, &fromLeader.mu
	server := NewLeaderServer(k, fromLeader)
	var all sync.WaitGroup
	all.Go(func() { toLeader.run(func(kind byte, body []byte) error { return server.Handle(kind, body) }) })
	all.Go(func() { fromLeader.run(func(kind byte, body []byte) error { return l.Handle(1, kind, body) }) })
	l.Connect(toLeader)

	const messages, publishers, consumers = 2000, 4, 3
	acks, done := make(chan uint64, 64), make(chan struct{})
	for range consumers {
		e := &ackingConsumer{ids: make(chan uint64, 8), acks: acks, done: done}
		q.AttachAsync(queue.ConsumerOptions{Sink: e, Channel: e}, func(c *queue.Consumer, err error) {
			if err != nil {
				t.Error(err)
				return
			}
			all.Go(func() { e.run(c) })
			c.Start()
		})
	}
	for p := range uint64(publishers) {
		all.Go(func() {
			for n := p; n < messages; n += publishers {
				b := queue.NewBatch()
				b.Publish(queue.Message{Content: queue.Content{Route: []byte("\x00\x01q"), Props: []byte{0, 0},
					Body: binary.BigEndian.AppendUint64(nil, n)}, TTL: -1}, []*queue.Queue{q})
				b.Commit(nil)
			}
		})
	}
	acked := map[uint64]bool{}
	for len(acked) < messages {
		n := <-acks
		if acked[n] {
			continue // each disconnect loses acks, so counting redeliveries would cause disconnects without bound
		}
		if acked[n] = true; len(acked)%40 == 20 {
			toLeader.disconnect(func() {
				server.Close()
				server = NewLeaderServer(k, fromLeader)
			})
			fromLeader.disconnect(l.Disconnect)
			toLeader.reconnect()
			fromLeader.reconnect()
			l.Connect(toLeader)
		}
	}
	toLeader.close()
	fromLeader.close()
	close(done)
	go func() { // ends when acks is closed
		for range acks { // discard the acks of redelivered messages
		}
	}()
	all.Wait()
	close(acks)
}

// A leader without disk space does not acknowledge a batch for a long time, and is then lost.
func TestLongWaitingPublishOutlastsAnElection(t *testing.T) {
	l, q := newTestLeaderClient()
	l.Connect(discardSender{})
	f := publishTo(q, 1)
	for second := range int64(120) {
		if l.expireAt(time.Unix(1e9+second, 0)); second == 100 {
			l.Disconnect()
		} else if second == 110 {
			expectOutcome(t, f, "pending")
		}
	}
	expectOutcome(t, f, "nack")
}
