package remote

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// lateBackend is a node whose queue the test opens or deletes later.
type lateBackend struct {
	oneQueue
	open, deleted atomic.Bool
}

func (h *lateBackend) LocalQueue(id uint64) *queue.Queue {
	if !h.open.Load() {
		return nil
	}
	return h.oneQueue.LocalQueue(id)
}

func (h *lateBackend) MissingReason(uint64) (deleted, expected bool) {
	return h.deleted.Load(), !h.deleted.Load()
}

// lateQueue returns a home node without its queue, and another node's proxy for that queue.
func lateQueue(t *testing.T) (*lateBackend, *queue.Queue) {
	backend, l := &lateBackend{oneQueue: oneQueue{queue.New(queueOptions(nopScheduler{}))}}, NewLoopback()
	l.Start(backend)
	t.Cleanup(l.Close)
	return backend, queue.NewProxy(queueOptions(nil), l.Remote(7, "/", "q"))
}

// elapse advances the virtual time of the synctest bubble.
func elapse(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// outcome describes the result of a batch.
func outcome(f *queue.PendingWrite) string {
	switch refused, lost, done := f.Result(); {
	case !done:
		return "pending"
	case lost || len(refused) > 0:
		return "nack"
	}
	return "ack"
}

// requests records the responses to a get, a consume and a passive declare.
type requests struct {
	mu        sync.Mutex // guards responses
	responses []string
}

func (r *requests) record(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.responses = append(r.responses, "ok")
	case errors.Is(err, queue.ErrNodeDown):
		r.responses = append(r.responses, "retry")
	default:
		r.responses = append(r.responses, "missing")
	}
}

func (r *requests) expect(t *testing.T, want ...string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(r.responses, want) {
		t.Errorf("the responses are %q, want %q", r.responses, want)
	}
}

func sendRequests(q *queue.Queue) *requests {
	r := &requests{}
	q.GetAsync(q.NewGetter(), false, func(queue.Delivery, int, bool) { r.record(nil) }, r.record)
	q.AttachAsync(queue.ConsumerOptions{Sink: &testConsumer{}}, func(_ *queue.Consumer, err error) { r.record(err) })
	q.Remote().Call(queue.RequestTouch, false, false, func(_, _ int, err error) { r.record(err) })
	return r
}

func expectOutcome(t *testing.T, f *queue.PendingWrite, want string) {
	t.Helper()
	if got := outcome(f); got != want {
		t.Errorf("the publish has the outcome %q, want %q", got, want)
	}
}

func TestRequestsWaitUntilTheQueueOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend, q := lateQueue(t)
		f, r := publishTo(q, 1, 2, 3), sendRequests(q)
		elapse(openTimeout / 2)
		expectOutcome(t, f, "pending")
		r.expect(t)
		backend.open.Store(true)
		elapse(time.Second)
		expectOutcome(t, f, "ack")
		r.expect(t, "ok", "ok", "ok")
		if ready, unacked, _ := backend.Counts(); ready != 2 || unacked != 1 {
			t.Errorf("the queue has %d ready and %d unacknowledged messages, want 2 and 1", ready, unacked)
		}
	})
}

func TestRequestsFailIfTheQueueNeverOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend, q := lateQueue(t)
		f, r := publishTo(q, 1, 2), sendRequests(q)
		elapse(openTimeout + time.Second)
		expectOutcome(t, f, "nack")
		r.expect(t, "retry", "retry", "retry")
		f = publishTo(q, 1)
		synctest.Wait()
		expectOutcome(t, f, "nack") // frames do not wait for the queue a second time
		backend.open.Store(true)
		f = publishTo(q, 1)
		synctest.Wait()
		expectOutcome(t, f, "ack")
	})
}

func TestPublishToDeletedQueueIsConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend, q := lateQueue(t)
		backend.deleted.Store(true)
		f, r := publishTo(q, 1), sendRequests(q)
		synctest.Wait()
		expectOutcome(t, f, "ack")
		r.expect(t, "retry", "missing", "missing")
	})
}

// slowBackend collects the callbacks of Store without calling them.
type slowBackend struct {
	oneQueue
	stored []func([]uint32, bool)
}

func (h *slowBackend) Store(b *queue.Batch, stored func([]uint32, bool)) {
	b.Commit(nil)
	h.stored = append(h.stored, stored)
}

// A node that has restarted numbers its batches from 1 again.
func TestConfirmOfAnEarlierSessionIsDropped(t *testing.T) {
	var to kindRecorder
	backend := &slowBackend{oneQueue: oneQueue{queue.New(queueOptions(nopScheduler{}))}}
	s := NewServer(backend, &to)
	for session := range 2 {
		if session > 0 {
			s.Close()
		}
		if err := s.Handle(msgBatch, []byte{1}); err != nil {
			t.Fatal(err)
		}
	}
	if backend.stored[0](nil, true); len(to) > 0 {
		t.Fatal("the first session's ack confirmed a batch of the second session")
	}
	if backend.stored[1](nil, false); !slices.Equal(to, []byte{msgBatchFailed}) {
		t.Errorf("the frames are %v, want one msgBatchFailed", to)
	}
}

func TestReplicatedQueueRefusesAPeersConsumer(t *testing.T) {
	l := NewLoopback()
	l.Start(struct {
		Backend
		Redirector
	}{Backend: newStableLeader().oneQueue})
	defer l.Close()
	r := sendRequests(queue.NewProxy(queueOptions(nil), l.Remote(7, "/", "q")))
	l.Settle()
	r.expect(t, "ok", "retry", "ok")
}
