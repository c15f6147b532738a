package queue

import "testing"

func (f *fixture) bestEffortProxy(id uint64, n *fakePeer, e *BestEffort) *Queue {
	return NewProxy(Options{ID: id, Clock: f.sched, Scheduler: f.sched, BestEffort: e}, n)
}

func TestStalledPeerLeavesRoomForOtherBestEffortQueues(t *testing.T) {
	var e BestEffort
	admitted := func(peer string) (mebibytes int) {
		for e.reserve(peer, 1<<20) {
			mebibytes++
		}
		return mebibytes
	}
	equal(t, admitted("stalled"), 32)
	equal(t, admitted("healthy"), 16)
	e.release("stalled", 32<<20)
	e.release("healthy", 16<<20)
	equal(t, e.total+len(e.inFlight), 0)
	equal(t, e.reserve("stalled", 2*maxBestEffortBytes), true)
	equal(t, admitted("healthy"), 1)
}

func TestBestEffortPartFailsAlone(t *testing.T) {
	f, n, e := newFixture(t, true, nil), newFakePeer(), new(BestEffort)
	b := NewBatch()
	b.Publish(Message{Content: Content{Body: []byte("m")}},
		[]*Queue{f.bestEffortProxy(2, n, e), f.proxy(3, n), f.bestEffortProxy(4, n, e)})
	b.Commit(nil)
	equal(t, n.takeReceived(), "[m→3 m→2 m→4]")
	n.writes[1].Fail(n)
	_, failed, done := b.PendingWrite().Result()
	equal(t, failed || done, false)
	n.writes[0].Ack(nil)
	_, failed, done = b.PendingWrite().Result()
	equal(t, done && !failed, true)
	equal(t, e.Dropped(), 2)
	equal(t, e.total, 0)
}

func TestDeadLetterDoesNotWaitForBestEffortQueue(t *testing.T) {
	for strategy, args := range argsByStrategy {
		t.Run(strategy, func(t *testing.T) {
			f, n := newFixture(t, true, table(args...)), newFakePeer()
			f.publishTTL("m", 0)
			f.publishDeadLetters(f.bestEffortProxy(3, n, new(BestEffort)))
			f.checkLeaving(0)
			equal(t, n.takeReceived(), "[m→3]")
		})
	}
}

func TestMoveToFullBestEffortQueueKeepsTheMessage(t *testing.T) {
	f := newFixture(t, true, nil)
	full := f.queue(2, true, table("x-max-length", int64(1), "x-overflow", "reject-publish"))
	full.opt.BestEffort = new(BestEffort)
	other := f.queue(4, true, table("x-max-length", int64(1), "x-overflow", "reject-publish"))
	other.opt.BestEffort = full.opt.BestEffort
	f.publish("a", "b", "c")
	b := NewBatch()
	b.Move(f.q, 1, newMessage("a", true), []*Queue{full, other})
	b.Move(f.q, 2, newMessage("b", true), []*Queue{full, other})
	b.Move(f.q, 2, newMessage("b", true), []*Queue{full})
	b.Move(f.q, 3, newMessage("c", true), []*Queue{full, f.queue(3, true, nil)})
	b.Commit(f.log)
	equal(t, b.MoveOutcomes(), []MoveOutcome{MoveDone, MoveRefused, MoveRefused, MoveDone})
	f.checkCounts(1, 0)
	b.Move(f.q, 2, newMessage("b", true), []*Queue{full})
	b.AcceptedElsewhere()
	b.Commit(f.log)
	f.checkCounts(0, 0)
}
