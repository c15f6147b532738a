package quorum

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/queue"
)

func (tc *testCluster) crashAll() {
	for _, tn := range tc.running() {
		tc.crash(tn.id)
	}
}

// proposeMessage proposes an entry that stores a message of size bytes and settles it.
func (r *replica) proposeMessage(size int) {
	r.withRaft(func() {
		seq := r.state.nextSeq
		data := (&op{kind: opStore, x: seq, content: content{body: make([]byte, size)}}).append(batchID{}.append(nil))
		_ = r.raw.Propose((&op{kind: queue.ControlSettle, x: seq, y: seq}).append(data))
	})
}

// retainedBytes returns the size of the largest in-memory Raft log in the cluster.
func (tc *testCluster) retainedBytes() (largest int) {
	for _, tn := range tc.running() {
		r := tn.node.replica(testQueueID)
		r.mu.Lock()
		first, _ := r.storage.FirstIndex()
		es, _ := r.storage.Entries(first, r.applied+1, 1<<62)
		r.mu.Unlock()
		size := 0
		for _, e := range es {
			size += len(e.GetData())
		}
		largest = max(largest, size)
	}
	return largest
}

// TestLogMemoryIsBoundedInBytes makes the newest entries the large ones, so that dropping half of
// the entries does not drop half of the bytes.
//
//tier:slow
func TestLogMemoryIsBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		defer tc.crashAll()
		tc.stopClients()
		for i := range 60 {
			r.proposeMessage([]int{10, 1 << 20}[i/40])
			wait(50 * time.Millisecond)
			if held := tc.retainedBytes(); held > maxRetainedBytes {
				t.Fatalf("a log holds %d bytes after entry %d", held, i)
			}
		}
		wait(7 * time.Second)
		if held := tc.retainedBytes(); held > idleRetainedBytes {
			t.Errorf("an idle log holds %d bytes", held)
		}
		r.proposeMessage(1 << 20)
		wait(2 * time.Second)
		for _, tn := range tc.running() {
			tn.node.ReleaseMemory()
		}
		if held := tc.retainedBytes(); held > idleRetainedBytes {
			t.Errorf("a log holds %d bytes during a memory alarm", held)
		}
	})
}

// slowSyncs makes each fsync of the node take d, until heal is called.
func (tn *testNode) slowSyncs(d time.Duration) (heal func()) {
	healed := make(chan struct{})
	tn.fs.SetFault(func(_ int, op, _ string) error {
		if op == "sync" {
			select {
			case <-time.After(d):
			case <-healed:
			}
		}
		return nil
	})
	return func() { close(healed) }
}

func (r *replica) termAndLeader() (term, leader uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	st := r.raw.BasicStatus()
	return st.GetTerm(), st.Lead
}

// proposeFor proposes an empty entry ten times a second for the duration d.
func (r *replica) proposeFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); wait(100 * time.Millisecond) {
		r.withRaft(func() { _ = r.raw.Propose(batchID{}.append(nil)) })
	}
}

func TestLeaderLeavesStalledDisk(t *testing.T) {
	for _, sync := range []time.Duration{time.Hour, 3 * time.Second, 700 * time.Millisecond} {
		t.Run(sync.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc, r := startThreeNodes()
				defer tc.crashAll()
				tc.stopClients()
				defer tc.at(r.n.opts.NodeID).slowSyncs(sync)()
				r.proposeFor(4 * time.Second)
				if tn := tc.leader(); tn == nil || tn.id == r.n.opts.NodeID {
					t.Error("no other node serves the queue after 4 s")
				}
			})
		})
	}
}

// TestLeaderStaysWithoutFasterMajority checks that there is no transfer if every majority includes
// a slow disk.
//
//tier:slow
func TestLeaderStaysWithoutFasterMajority(t *testing.T) {
	for name, syncs := range map[string][3]time.Duration{
		"all slow":     {3 * time.Second, 2300 * time.Millisecond, 1700 * time.Millisecond},
		"all hung":     {time.Hour, time.Hour, time.Hour},
		"two of three": {3 * time.Second, 3 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc, r := startThreeNodes()
				defer tc.crashAll()
				tc.stopClients()
				before, _ := r.termAndLeader()
				for i, sync := range syncs {
					defer tc.at(1 + (r.n.opts.NodeID-1+uint64(i))%3).slowSyncs(sync)()
				}
				r.proposeFor(time.Minute)
				if term, leader := r.termAndLeader(); term != before || leader != r.self {
					t.Errorf("the term went from %d to %d, and replica %d leads", before, term, leader)
				}
			})
		})
	}
}

// TestLeadershipDoesNotCircle puts all disks near the threshold. A round that starts a new segment
// needs several fsyncs, which can justify one transfer, but the leadership must then stay.
//
//tier:slow
func TestLeadershipDoesNotCircle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		defer tc.crashAll()
		tc.stopClients()
		before, _ := r.termAndLeader()
		for _, tn := range tc.running() {
			sync := 400 * time.Millisecond
			if tn.id == r.n.opts.NodeID {
				sync = 600 * time.Millisecond
			}
			defer tn.slowSyncs(sync)()
		}
		for range 120 {
			if tn := tc.leader(); tn != nil {
				r = tn.node.replica(testQueueID)
			}
			r.proposeFor(time.Second)
		}
		if term, _ := r.termAndLeader(); term > before+1 {
			t.Errorf("the term went from %d to %d", before, term)
		}
	})
}

// slowLink delays all frames except urgent ones, like a connection of 100 kB per second.
type slowLink struct {
	*pipe
	mu    sync.Mutex // guards the fields below
	free  time.Time  // when the frames so far have been transmitted
	bytes int
}

func (s *slowLink) SendUrgent(kind byte, encode func([]byte) []byte) error {
	return s.put(encode([]byte{kind}))
}

func (s *slowLink) Send(kind byte, encode func([]byte) []byte) error {
	frame := encode([]byte{kind})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free.Before(time.Now()) {
		s.free = time.Now()
	}
	s.free, s.bytes = s.free.Add(time.Duration(len(frame))*10*time.Microsecond), s.bytes+len(frame)
	time.AfterFunc(time.Until(s.free), func() { _ = s.put(frame) })
	return nil
}

// TestSlowLinkCausesNoElection replicates a message that needs 20 s to reach the followers. The
// leader must stay, and must send the message only once, even to a follower that it is probing.
func TestSlowLinkCausesNoElection(t *testing.T) {
	const size = 2_000_000
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		defer tc.crashAll()
		tc.stopClients()
		wait(time.Second)
		var links []*slowLink
		r.n.mu.Lock()
		for node, p := range tc.at(r.n.opts.NodeID).out {
			links = append(links, &slowLink{pipe: p})
			r.n.peers[node].sender = links[len(links)-1]
		}
		r.n.mu.Unlock()
		before, _ := r.termAndLeader()
		r.reportUnreachable(links[0].to.id)
		r.proposeMessage(size)
		wait(30 * time.Second)
		if term, leader := r.termAndLeader(); term != before || leader != r.self {
			t.Errorf("the term went from %d to %d, and replica %d leads", before, term, leader)
		}
		for _, s := range links {
			if applied := s.to.node.replica(testQueueID).applied; applied != r.last.index || s.bytes > size*11/10 {
				t.Errorf("node %d has applied %d of %d entries after %d bytes", s.to.id, applied, r.last.index, s.bytes)
			}
		}
	})
}

// The election needs the vote of a slow disk, and the two voters keep losing their connection.
func TestElectionWaitsForASlowVoterThatReconnects(t *testing.T) {
	for _, interval := range []time.Duration{time.Second, 3 * time.Second, 10 * time.Second} {
		t.Run(interval.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc, r := startThreeNodes()
				defer tc.crashAll()
				tc.stopClients()
				old := r.n.opts.NodeID
				slow, fast := 1+old%3, 1+(old+1)%3
				defer tc.at(slow).slowSyncs(12 * time.Second)()
				tc.crash(old)
				for start := time.Now(); tc.leader() == nil; tc.reconnect(slow, fast) {
					if time.Since(start) > 5*time.Minute {
						t.Fatal("no leader after 5 minutes")
					}
					wait(interval)
				}
			})
		})
	}
}

// If the fast voter stopped waiting whenever the connection is lost, its next term would discard the slow vote.
func TestWaitForASlowVoteOutlastsTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		defer tc.crashAll()
		tc.stopClients()
		old := r.n.opts.NodeID
		slow, fast := tc.at(1+old%3), tc.at(1+(old+1)%3)
		defer slow.slowSyncs(time.Minute)()
		tc.crash(old)
		wait(10 * time.Second)
		r = fast.node.replica(testQueueID)
		expectWaiting := func(when string) {
			r.mu.Lock()
			defer r.mu.Unlock()
			if !r.awaitsSlowVotes() {
				t.Errorf("%s, the election does not wait for the slow disk", when)
			}
		}
		expectWaiting("while connected")
		fast.node.OnPeerDown(slow.id)
		expectWaiting("while disconnected")
		fast.node.OnPeerUp(slow.id, slow.incarnation, fast.out[slow.id])
		expectWaiting("after reconnecting")
	})
}
