package broker

import (
	"errors"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// silentPeer is another node that responds to a write when the test says so.
type silentPeer struct {
	queue.Remote // unused
	write        *queue.PendingWrite
}

func (p *silentPeer) Peer() any                                          { return p }
func (p *silentPeer) Congested() bool                                    { return false }
func (p *silentPeer) SendBatch(_ queue.PeerBatch, w *queue.PendingWrite) { p.write = w }

func TestReceipt(t *testing.T) {
	type rig struct {
		*receipt
		log  *stepLog
		peer *silentPeer
	}
	acknowledge := func(r rig) { r.peer.write.Ack(nil) }
	sync := func(r rig) { r.log.sync(2) }
	for name, c := range map[string]struct {
		undecided       bool
		steps           []func(rig) // only the last one completes the receipt
		refused, failed bool
	}{
		"log last":    {steps: []func(rig){acknowledge, sync}},
		"peer last":   {steps: []func(rig){sync, acknowledge}},
		"full target": {steps: []func(rig){sync, func(r rig) { r.peer.write.Ack([]uint32{7}) }}, refused: true},
		"lost leader": {steps: []func(rig){sync, func(r rig) { r.peer.write.Fail(r.peer) }}, failed: true},
		"rollback": {undecided: true, failed: true,
			steps: []func(rig){sync, acknowledge, func(r rig) { r.c.abortUndecided() }}},
	} {
		t.Run(name, func(t *testing.T) {
			r := rig{log: &stepLog{}, peer: &silentPeer{}}
			r.receipt = newRecordingCommitter(noMeta{}, r.log).newReceipt()
			defer r.c.close()
			if c.undecided {
				r.c.trackPeerChanges(nil)
			}
			q, batch := queue.NewProxy(queue.Options{ID: 1, Clock: testkit.SystemClock{}}, r.peer), queue.NewBatch()
			batch.Publish(queue.Message{Tag: 7, TTL: -1}, []*queue.Queue{q})
			r.commit(batch)
			r.pos = 1 // as if a local queue had logged the message too
			done := make(chan bool, 1)
			r.OnDone(func() { done <- true })
			for i, step := range c.steps {
				if len(done) > 0 {
					t.Fatalf("done before step %d", i)
				}
				step(r)
			}
			<-done
			if r.Refused(7) != c.refused || r.FailedFor(q) != c.failed || r.StoredIn(q) == (c.refused || c.failed) {
				t.Errorf("refused %v, failed %v, stored %v", r.Refused(7), r.FailedFor(q), r.StoredIn(q))
			}
		})
	}
}

func TestReceiptReportsFailedLog(t *testing.T) {
	r := newRecordingCommitter(noMeta{}, &stepLog{}).newReceipt()
	defer r.c.close()
	r.pos = 1
	r.c.fail()
	if err := r.Wait(nil); !errors.Is(err, errLogFailed) {
		t.Errorf("got %v", err)
	}
}
