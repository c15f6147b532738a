package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// awaitsClaims reports whether the leader still keeps new consumers waiting.
func (o *leadership) awaitsClaims() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.awaitedNodes != nil
}

// TestRestoredOnlyReplica checks that a node accepts the only replica of a queue as its leader
// after that replica was restored from a backup with a lower term.
func TestRestoredOnlyReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.queue.Replicas = tc.queue.Replicas[:1]
		tc.boot(1, memfs.New())
		tc.boot(2, memfs.New())
		wait(time.Second)
		tc.stopClients()
		disk := tc.crash(1)
		backup := disk.Crash(tc.rng)
		for range 4 {
			tc.boot(1, disk)
			wait(time.Second)
			disk = tc.crash(1)
		}
		tc.start(1, backup, true)
		tc.at(1).stopClient()
		tc.at(1).node.MarkResynchronized()
		wait(time.Second)
		if leader, ok := tc.at(2).node.Leader(testQueueID); !ok || leader != 1 {
			t.Error("the other node does not accept the restored replica as the leader")
		}
		if o := tc.at(1).node.activeLeadership(testQueueID); o == nil || o.awaitsClaims() {
			t.Error("the restored replica accepts no consumers")
		}
		tc.crash(1)
		tc.crash(2)
	})
}

// TestLeaderTrackerForgetsEpoch covers a node that has seen a term that the surviving replica never
// reaches. The node accepts that replica after forgetEpochTicks.
func TestLeaderTrackerForgetsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		tn := tc.at(1 + r.n.opts.NodeID%3)
		for _, kind := range []byte{KindLeader, KindLeaderGone} {
			if err := tn.node.Handle(9, kind, epoch{term: 100}.append(testQueueID, nil)); err != nil {
				t.Error(err)
			}
		}
		wait((forgetEpochTicks + 2) * beatsPerTick * beatInterval)
		if leader, ok := tn.node.Leader(testQueueID); !ok || leader != r.n.opts.NodeID {
			t.Error("the node still ignores the leader")
		}
		for _, tn := range tc.running() {
			tc.crash(tn.id)
		}
	})
}

// muteSender stands for a node that receives frames and never responds.
type muteSender struct{}

func (muteSender) Send(byte, func([]byte) []byte) error { return nil }

// TestClaimsTimeOut checks that the leader stops waiting after claimTimeoutTicks for a connected
// node that never sends its claims.
func TestClaimsTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		r.n.OnPeerUp(9, 1, muteSender{})
		r.withRaft(func() { r.endLeadership(r.lead) })
		wait(time.Second)
		if !r.n.activeLeadership(testQueueID).awaitsClaims() {
			t.Error("the leader does not wait for the node")
		}
		wait(claimTimeoutTicks * beatsPerTick * beatInterval)
		if r.n.activeLeadership(testQueueID).awaitsClaims() {
			t.Error("the leader still waits for the node")
		}
		for _, tn := range tc.running() {
			tc.crash(tn.id)
		}
	})
}

// TestOnlyLatestDeliveryCanBeClaimed checks that a new leadership refuses a claim for an earlier delivery of a message,
// and accepts one for the latest.
func TestOnlyLatestDeliveryCanBeClaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		defer tc.crashAll()
		tc.stopClients()
		tn, seq := tc.at(r.n.opts.NodeID), r.state.nextSeq
		attach := func() *queue.Consumer { // it has priority over the clients, and sends no claims itself
			sink := &consumer{node: tn, unacked: map[uint64]ack{}}
			c, err := r.lead.q.Attach(queue.ConsumerOptions{Sink: sink, Priority: 1})
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		first := attach()
		first.Start()
		b := queue.NewBatch()
		b.Publish(newMessage(tc.history.publish(tn), 10), []*queue.Queue{r.lead.q})
		b.Commit(leaderLog{lead: r.lead})
		wait(time.Second)
		earlier := r.state.deliveries()[seq].index

		attach().Start()
		first.Release()
		wait(time.Second)
		latest := r.state.deliveries()[seq].index
		if earlier == 0 || latest <= earlier {
			t.Fatalf("the deliveries were recorded at the indexes %d and %d", earlier, latest)
		}

		r.n.OnPeerUp(9, 1, muteSender{})
		r.withRaft(func() { r.endLeadership(r.lead) })
		wait(time.Second)
		node := &peerClients{lead: r.lead, node: 9}
		if node.Claim(attach(), 1, seq, earlier) {
			t.Error("the claim for the earlier delivery was accepted")
		} else if !node.Claim(attach(), 1, seq, latest) {
			t.Error("the claim for the latest delivery was refused")
		}
	})
}
