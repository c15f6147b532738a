package quorum

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TestQuiescedLeaderStepsDownWithoutMajority checks that quiescence does not
// keep a leader in office that has lost its followers.
func TestQuiescedLeaderStepsDownWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, _ := startThreeNodes()
		pause(2 * time.Second)
		for _, tn := range tc.running() {
			tn.stopClient()
		}
		pause(time.Minute)
		leader := tc.leader()
		for _, tn := range tc.running() {
			if tn != leader {
				tc.crash(tn.id)
			}
		}
		pause((2*electionTicks + 2) * beatsPerTick * beatInterval)
		if tc.leader() != nil {
			t.Error("the queue still has a leader")
		}
		tc.crash(leader.id)
	})
}

// tappedLink counts the Raft messages that a leader sends to one node, and can delay or drop frames.
type tappedLink struct {
	*pipe
	bulkDelay time.Duration // of all frames that are not urgent
	// The counters of Raft messages.
	all, immediate atomic.Int64
}

func (l *tappedLink) after(delay time.Duration, kind byte, encode func([]byte) []byte) error {
	if kind == KindRaft {
		l.all.Add(1)
	}
	frame := encode([]byte{kind})
	if delay == 0 {
		return l.put(frame)
	}
	time.AfterFunc(delay, func() { _ = l.put(frame) })
	return nil
}

func (l *tappedLink) SendUrgent(kind byte, encode func([]byte) []byte) error {
	return l.after(0, kind, encode)
}

func (l *tappedLink) Send(kind byte, encode func([]byte) []byte) error {
	if kind == KindRaft {
		l.immediate.Add(1)
	}
	return l.after(l.bulkDelay, kind, encode)
}

// startQuiesced starts three nodes without clients, waits until the group is idle, and taps the
// connections from the leader to its followers.
func startQuiesced(t *testing.T) (tc *testCluster, leader *replica, links []*tappedLink) {
	t.Helper()
	tc, leader = startThreeNodes()
	term := leader.hard.term
	tc.stopClients()
	wait(15 * time.Second)
	if leader.hard.term != term {
		t.Error("the group held an election while it became idle")
	}
	leader.n.mu.Lock()
	defer leader.n.mu.Unlock()
	for node, p := range tc.at(leader.n.opts.NodeID).out {
		links = append(links, &tappedLink{pipe: p})
		leader.n.peers[node].sender = links[len(links)-1]
	}
	return tc, leader, links
}

// appendEmptyEntry makes the leader replicate an entry, as its queue would.
func (r *replica) appendEmptyEntry() {
	r.mu.Lock()
	l := r.lead
	r.mu.Unlock()
	if l != nil {
		leaderLog{lead: l}.Begin().Commit()
	}
}

// expectQuiesced checks that no node has anything to tick, and that all replicas have applied the
// leader's log in the given term.
func (tc *testCluster) expectQuiesced(t *testing.T, leader *replica, term uint64) {
	t.Helper()
	for _, tn := range tc.running() {
		n, r := tn.node, tn.node.replica(testQueueID)
		if len(n.ticking)+len(n.tickingTrackers)+len(n.elections.leaderless)+n.elections.firstAttempts > 0 {
			t.Errorf("node %d ticks %d replicas and %d trackers, and has the elections %+v",
				tn.id, len(n.ticking), len(n.tickingTrackers), n.elections)
		}
		if r.applied != leader.last.index || r.hard.term != term {
			t.Errorf("node %d has applied %d of %d entries in term %d, want term %d",
				tn.id, r.applied, leader.last.index, r.hard.term, term)
		}
	}
}

func TestIdleGroupSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, leader, links := startQuiesced(t)
		defer tc.crashAll()
		term := leader.hard.term
		wait(10 * time.Minute)
		if sent := links[0].all.Load(); sent > 0 {
			t.Errorf("an idle leader sent %d messages", sent)
		}
		leader.appendEmptyEntry()
		wait(10 * time.Minute)
		if sent := links[0].all.Load(); sent > 3 {
			t.Errorf("one entry cost %d messages to one follower, want it and at most two heartbeats", sent)
		}
		tc.expectQuiesced(t, leader, term)
	})
}

// The commit index must reach the followers ahead of bulk traffic. They would otherwise time out.
// Whether they do depends on their random timeouts, so the test tries several delays.
//
//tier:slow
func TestCongestedLinkCausesNoElectionInAnIdleGroup(t *testing.T) {
	for delay := 8 * time.Second; delay < 9*time.Second; delay += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			tc, leader, links := startQuiesced(t)
			defer tc.crashAll()
			for _, l := range links {
				l.bulkDelay = delay
			}
			term := leader.hard.term
			leader.appendEmptyEntry()
			wait(time.Minute)
			tc.expectQuiesced(t, leader, term)
		})
	}
}

// The leader's node stays reachable, so only KindLeaderGone tells the followers.
func TestQuiescedFollowersReplaceAStoppedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, leader, links := startQuiesced(t)
		defer tc.crashAll()
		leader.withRaft(func() { leader.fail(errLost) })
		synctest.Wait() // at the next tick, a query for the leader would wake the followers too
		for _, l := range links {
			if !l.to.node.replica(testQueueID).ticking {
				t.Errorf("the election timeout of node %d is not running", l.to.id)
			}
		}
		wait(time.Minute)
		if next := tc.leader(); next == nil || next.node == leader.n {
			t.Error("no other replica took over")
		}
		if lost := leader.n.LostReplicas(); lost[testQueueID] != leader.self {
			t.Errorf("LostReplicas returns %v, want the stopped replica", lost)
		}
	})
}

// The frozen leader suspects no node, and never receives the messages of the next leader's election.
// That leader's announcement sometimes wakes the group by itself, so one variant drops it too.
func TestQuiescedLeaderLearnsThatItWasDeposed(t *testing.T) {
	for _, lost := range [][]byte{{KindRaft}, {KindRaft, KindLeader}} {
		synctest.Test(t, func(t *testing.T) {
			tc, old, _ := startQuiesced(t)
			defer tc.crashAll()
			node := old.n.opts.NodeID
			tc.isolate(node, true)
			wait(time.Minute)
			for _, tn := range tc.running() {
				if p := tn.out[node]; p != nil {
					p.mu.Lock()
					p.frames = slices.DeleteFunc(p.frames, func(f []byte) bool { return slices.Contains(lost, f[0]) })
					p.mu.Unlock()
				}
			}
			tc.isolate(node, false)
			wait(time.Minute)
			if old.isLeader {
				t.Fatal("the old leader still leads")
			}
			next := tc.leader().node.replica(testQueueID)
			tc.expectQuiesced(t, next, next.hard.term)
		})
	}
}

// The first attempt must succeed, whichever follower notices the failure first or lacks an entry.
func TestFailoverNeedsNoRetry(t *testing.T) {
	for variant := range 4 {
		synctest.Test(t, func(t *testing.T) {
			tc, leader, links := startQuiesced(t)
			defer tc.crashAll()
			tc.lag = 0
			links[variant%2].hold(true)
			leader.appendEmptyEntry()
			wait(time.Millisecond)
			links[1-variant%2].hold(true)
			for i := range links {
				links[(i+variant/2)%2].to.node.SetPeerSuspect(leader.n.opts.NodeID, true)
				synctest.Wait()
			}
			if r := links[1-variant%2].to.node.replica(testQueueID); !r.isLeader {
				t.Errorf("variant %d: the follower with the longer log does not lead before the next beat", variant)
			}
		})
	}
}

func TestFailoverSpreadsLeaders(t *testing.T) {
	n := New(Options{NodeID: 1})
	n.peers[2] = &peer{sender: localNode{}}
	for _, stride := range []uint64{1, 2, 1024} {
		first := 0
		for i := range uint64(1000) {
			r := &replica{n: n, id: i * stride, raftState: raftState{
				conf: &pb.ConfState{Voters: []uint64{1, 2, 3}}, nodeOf: map[uint64]uint64{1: 1, 2: 2, 3: 3}}}
			if r.campaignOrder()[0] == 1 {
				first++
			}
		}
		if first < 450 || first > 550 {
			t.Errorf("with queue IDs %d apart, one of two nodes campaigns first for %d of 1,000 queues", stride, first)
		}
	}
}

func TestRoundsGoImmediatelyOnlyToTheFasterFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, leader, links := startQuiesced(t)
		defer tc.crashAll()
		tc.lag = 0
		term := leader.hard.term
		const rounds = 500
		wait(time.Millisecond) // no round coincides with a beat
		for _, slow := range []int{0, 1} {
			for i, l := range links {
				l.bulkDelay = 100 * time.Microsecond
				if i == slow {
					l.bulkDelay = 2 * time.Millisecond
				}
			}
			var immediate [2]int64
			for range rounds {
				for _, l := range links {
					l.immediate.Store(0)
				}
				leader.appendEmptyEntry()
				for i, l := range links {
					immediate[i] += l.immediate.Load()
				}
				wait(10 * time.Millisecond)
				if leader.applied != leader.last.index {
					t.Fatal("an entry was not committed within 10 ms")
				}
			}
			// Every fifth round follows a beat.
			if fast, other := immediate[1-slow], immediate[slow]; fast < rounds-5 ||
				other > rounds/4 {
				t.Errorf("of %d rounds, the fast follower got %d immediately, and the slow one %d", rounds, fast, other)
			}
		}
		wait(time.Minute)
		tc.expectQuiesced(t, leader, term)
	})
}

// TestIdleGroupUnderFaults injects faults into a group without clients, whose requests would wake it.
// After each fault, the group must find one leader, converge and quiesce by itself.
func TestIdleGroupUnderFaults(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+testkit.Seeds(*seeds, 10, 3) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			tc := newTestCluster(seed)
			tc.noClients = true
			for id := uint64(1); id <= 3; id++ {
				tc.boot(id, memfs.New())
			}
			defer tc.crashAll()
			for step := 0; step < 8 && !t.Failed(); step++ {
				f := faults{tc, map[uint64]*memfs.FS{}}
				tc.loss.Store(int64(tc.random(2) * tc.random(400)))
				for range 1 + tc.random(3) {
					if tn := tc.leader(); tn != nil && tc.random(2) == 0 {
						tn.node.replica(testQueueID).appendEmptyEntry()
					}
					pause(time.Duration(tc.random(3)*tc.random(2000)) * time.Millisecond)
					f.injectRandom()
				}
				pause(time.Duration(tc.random(20)) * time.Second)
				f.heal()
				wait(time.Minute)
				if tn := tc.leader(); tn == nil {
					t.Error("the queue has no leader")
				} else {
					leader := tn.node.replica(testQueueID)
					tc.expectQuiesced(t, leader, leader.hard.term)
				}
			}
			if len(tc.violations) > 0 || t.Failed() {
				t.Errorf("seed %d: %q after %q", seed, tc.violations, tc.trace)
			}
		})
	}
}

// The other voters ignore a campaign until they know the queue. If the initial leader's retry came
// after their election timeout, a burst of declares would defeat the leader locator.
func TestInitialLeadersRetryPromptlyInABurstOfDeclares(t *testing.T) {
	n := New(Options{NodeID: 1})
	for id := range uint64(5000) {
		n.startElection(&replica{n: n, id: id}, -initialLeaderAttempts)
	}
	for range beatsPerTick {
		n.retryElections()
	}
	for r, e := range n.elections.leaderless {
		if e.attempt < 2-initialLeaderAttempts {
			t.Fatalf("queue %d has not retried within a tick", r.id)
		}
	}
}
