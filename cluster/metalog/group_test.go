package metalog_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"github.com/leveretmq/leveret/cluster/metalog"
)

// withReliableWorld runs f on a group of voters without latency or frame loss.
func withReliableWorld(t *testing.T, nodes int, f func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newReliableWorld(nodes)
		w.addAllVoters()
		f(t, w)
		for _, n := range w.nodes {
			if p := n.process.Load(); p != nil {
				p.powerCut()
			}
		}
		for _, violation := range w.violations {
			t.Error(violation)
		}
	})
}

func (w *world) leader() *process {
	for {
		for _, n := range w.nodes {
			if p := n.process.Load(); p != nil && p.group.Status().Leader == n.id {
				return p
			}
		}
		time.Sleep(time.Millisecond)
	}
}

// follower returns a node other than the leader.
func (w *world) follower() *process { return w.processOf(w.leader().id%uint64(len(w.nodes)) + 1) }

// isolate partitions a node from all others. Its connections close immediately.
func (w *world) isolate(id uint64) {
	w.mu.Lock()
	for _, n := range w.nodes {
		w.cut[[2]uint64{id, n.id}], w.cut[[2]uint64{n.id, id}] = true, true
	}
	w.mu.Unlock()
	w.connect(id)
}

func (w *world) heal() {
	w.mu.Lock()
	clear(w.cut)
	w.mu.Unlock()
	for _, n := range w.nodes {
		w.connect(n.id)
	}
}

// commitChange proposes one change and waits for its outcome.
func (p *process) commitChange() (index uint64, err error) {
	var answered sync.WaitGroup
	answered.Add(1)
	p.group.WithWriteLock(func(lockErr error) {
		if lockErr != nil {
			err = lockErr
			answered.Done()
			return
		}
		p.propose(func(i uint64, e error) {
			index, err = i, e
			answered.Done()
		})
	})
	answered.Wait()
	return index, err
}

func (p *process) committedCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.committed)
}

func TestMinorityFailsChanges(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		p.proposeChanges(1)
		time.Sleep(time.Second)
		w.mu.Lock()
		for _, n := range w.nodes {
			w.cut[[2]uint64{p.id, n.id}] = true
		}
		w.mu.Unlock()
		p.proposeChanges(1) // the node holds the lock, and has not noticed the partition
		w.isolate(p.id)
		time.Sleep(11 * time.Second)
		start := time.Now()
		if _, err := w.outcome("change 2"); !errors.Is(err, metalog.ErrOutcomeUnknown) {
			t.Errorf("a change without a majority returned %v, want ErrOutcomeUnknown", err)
		}
		if _, err := p.commitChange(); !errors.Is(err, metalog.ErrNoMajority) || time.Since(start) > 10*time.Second {
			t.Errorf("got %v after %v, want ErrNoMajority within 10s", err, time.Since(start))
		}
		w.leader().proposeChanges(2)
		w.heal()
		time.Sleep(5 * time.Second)
		if n := p.committedCount(); n != 3 {
			t.Errorf("the isolated node has %d changes after the partition healed, want 3", n)
		}
	})
}

func TestMinorityDoesNotUseStaleLock(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		p.proposeChanges(1)
		time.Sleep(time.Second)
		w.isolate(p.id)
		time.Sleep(3 * time.Second)
		locked := make(chan error, 1)
		p.group.WithWriteLock(func(err error) { locked <- err })
		if err := <-locked; !errors.Is(err, metalog.ErrNoMajority) {
			t.Errorf("the isolated holder got %v, want ErrNoMajority", err)
		}
		w.heal()
	})
}

func TestFastFailoverOnLostConnection(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p, other := w.leader(), w.follower()
		time.Sleep(time.Second)
		p.powerCut()
		w.connect(p.id)
		start := time.Now()
		other.proposeChanges(1)
		if d := time.Since(start); d > time.Second {
			t.Errorf("acquiring the lock took %v after the leader crashed, want at most 1s", d)
		}
	})
}

// The lock holder stays connected, but its disk has stalled.
func TestStalledNodeLosesLock(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p, other := w.follower(), w.leader()
		p.proposeChanges(1)
		time.Sleep(time.Second)
		stalled := make(chan struct{})
		p.disk.tasks <- func() { <-stalled }
		w.mu.Lock()
		w.cut[[2]uint64{p.id, other.id}] = true // keep the holder's change out of the log
		w.mu.Unlock()
		p.proposeChanges(1)
		start := time.Now()
		other.proposeChanges(1)
		if d := time.Since(start); d < time.Second || d > 3*time.Second {
			t.Errorf("the stalled node lost the lock after %v, want 1s to 3s", d)
		}
		close(stalled)
		w.heal()
		time.Sleep(5 * time.Second)
		if _, err := w.outcome("change 2"); !errors.Is(err, metalog.ErrAborted) {
			t.Errorf("the stalled node's change returned %v, want ErrAborted", err)
		}
	})
}

func TestWaitAppliedSkipsLaggingNodes(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p, slow := w.leader(), w.follower()
		time.Sleep(time.Second)
		wait := func() time.Duration {
			start := time.Now()
			p.proposeChanges(1)
			p.mu.Lock()
			for len(p.pending) > 0 {
				p.mu.Unlock()
				time.Sleep(time.Millisecond)
				p.mu.Lock()
			}
			index := p.history[len(p.history)-1].index
			p.mu.Unlock()
			done := make(chan struct{})
			p.group.WaitApplied(index, func() { close(done) })
			<-done
			return time.Since(start)
		}
		if d := wait(); d > 100*time.Millisecond || slow.committedCount() != 1 {
			t.Errorf("WaitApplied took %v, and the follower has %d changes", d, slow.committedCount())
		}
		stalled := make(chan struct{})
		slow.disk.tasks <- func() { <-stalled }
		if d := wait(); d < 2*time.Second || d > 2200*time.Millisecond {
			t.Errorf("WaitApplied waited %v for a stalled node, want about 2s", d)
		}
		if slow.group.HasLease() || !p.group.HasLease() {
			t.Error("only the node that lacks the change must have lost its lease")
		}
		if d := wait(); d > 100*time.Millisecond {
			t.Errorf("WaitApplied waited %v for a node that was known to lag", d)
		}
		lagging := func() bool {
			time.Sleep(time.Second)
			slow.mu.Lock()
			defer slow.mu.Unlock()
			return slow.lagging
		}
		if !lagging() {
			t.Error("the stalled node did not get SetLagging(true)")
		}
		close(stalled)
		if lagging() {
			t.Error("the node caught up, but did not get SetLagging(false)")
		}
		if d := wait(); d > 100*time.Millisecond || slow.committedCount() != 4 {
			t.Errorf("WaitApplied took %v, and the node that caught up has %d changes", d, slow.committedCount())
		}
	})
}

// WaitApplied returns promptly on a node that did not propose the change, without waiting for the
// periodic status.
func TestWaitAppliedIsPromptWithoutLock(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		observer, slow := w.processOf(p.id%3+1), w.processOf((p.id+1)%3+1)
		time.Sleep(time.Second)
		wait := func() time.Duration {
			if _, err := p.commitChange(); err != nil {
				t.Error(err)
			}
			for observer.committedCount() < p.committedCount() {
				time.Sleep(time.Millisecond)
			}
			start := time.Now()
			done := make(chan struct{})
			observer.group.WaitApplied(0, func() { close(done) })
			<-done
			return time.Since(start)
		}
		for range 10 {
			time.Sleep(37 * time.Millisecond) // avoid coinciding with the tick
			if d := wait(); d > 20*time.Millisecond {
				t.Errorf("WaitApplied took %v on a node without the lock", d)
			}
		}
		stalled := make(chan struct{})
		slow.disk.tasks <- func() { <-stalled }
		if d := wait(); d < 900*time.Millisecond {
			t.Errorf("WaitApplied waited %v for a stalled node, want about 1s", d)
		}
		close(stalled)
	})
}

func TestMembershipChanges(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p, other := w.leader(), w.follower()
		ask := func(p *process, change func(*metalog.Group, uint64, func(error)), id uint64) string {
			result := make(chan error, 1)
			change(p.group, id, func(err error) { result <- err })
			if err := <-result; err != nil {
				return err.Error()
			}
			return ""
		}
		for _, c := range []struct {
			what   string
			p      *process
			change func(*metalog.Group, uint64, func(error))
			id     uint64
			want   string
		}{
			{"request on a follower", other, (*metalog.Group).Remove, p.id, "is not the leader"},
			{"add a member", p, (*metalog.Group).AddLearner, other.id, "is already a member"},
			{"promote a voter", p, (*metalog.Group).Promote, other.id, "is not a learner"},
			{"add an unreachable node", p, (*metalog.Group).AddLearner, 9, ""},
			{"promote the unreachable node", p, (*metalog.Group).Promote, 9, "has not caught up"},
			{"remove the unreachable node", p, (*metalog.Group).Remove, 9, ""},
			{"remove a follower", p, (*metalog.Group).Remove, other.id, ""},
			{"remove the other follower", p, (*metalog.Group).Remove, 6 - p.id - other.id, ""},
			{"remove the last voter", p, (*metalog.Group).Remove, p.id, "is the only voter"},
		} {
			if got := ask(c.p, c.change, c.id); !strings.Contains(got, c.want) || c.want == "" && got != "" {
				t.Errorf("%s: %q", c.what, got)
			}
		}
		if _, err := p.commitChange(); err != nil {
			t.Errorf("a change on the single voter failed: %v", err)
		}
	})
}

// No frame from another node may crash this node. If Raft finds that the log has lost entries, the
// replica stops and reports that.
func TestMalformedFrames(t *testing.T) {
	withReliableWorld(t, 2, func(t *testing.T, w *world) {
		p := w.follower()
		from := w.leader().id
		for _, body := range []string{"", "\x00", "\x01", "\x02\xff", "\x02\x01\x01", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"} {
			for kind := byte(0); kind < 40; kind++ {
				err := p.group.Handle(from, kind, []byte(body))
				if ours := kind >= metalog.KindRaft && kind <= metalog.KindProposal; !ours && err == nil {
					t.Errorf("a frame of kind %d was accepted", kind)
				}
			}
		}
		if _, err := p.commitChange(); err != nil {
			t.Errorf("a change after malformed frames failed: %v", err)
		}
		b, err := proto.Marshal(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: &from, To: &p.id,
			Term: new(uint64(99)), Commit: new(uint64(1 << 40))})
		if err != nil {
			t.Fatal(err)
		}
		if err = p.group.Handle(from, metalog.KindRaft, b); err != nil {
			t.Error(err)
		}
		if _, err = p.commitChange(); err == nil || !strings.Contains(err.Error(), "has stopped: ") {
			t.Errorf("a change on a stopped replica returned %v, want ErrStopped", err)
		}
		p.powerCut()
		if p.failed == nil || len(w.violations) != 1 {
			t.Errorf("Failed was called with %v; violations: %q", p.failed, w.violations)
		}
		w.violations = nil
	})
}

// memoryStorage is a Storage from which a test can remove records.
type memoryStorage struct {
	mu      sync.Mutex
	records [][]byte
}

func (k *memoryStorage) Records() ([][]byte, error) { return k.records, nil }

func (k *memoryStorage) Append(record []byte, synced func(error)) {
	k.mu.Lock()
	k.records = append(k.records, record)
	k.mu.Unlock()
	if synced != nil {
		go synced(nil)
	}
}

func (k *memoryStorage) Compact(records [][]byte, synced func(error)) {
	k.mu.Lock()
	k.records = records
	k.mu.Unlock()
	go synced(nil)
}

// After a power failure the state machine may contain a change that the log does not yet record as
// committed. A snapshot at an earlier index must not include that change.
func TestSnapshotExcludesLaterChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{outcomes: map[string]error{}}
		run := func(p *process, disk *memoryStorage, applied, entries uint64, changes int) {
			p.node = &node{w: w, id: 1}
			var err error
			p.group, err = metalog.Open(metalog.Options{ID: 1, Bootstrap: true, Storage: disk, StateMachine: p,
				Applied: applied, SnapshotEntries: entries,
				Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			for range changes {
				p.proposeChanges(1)
				time.Sleep(time.Second)
			}
			time.Sleep(time.Second)
			p.group.Close()
		}
		disk, first := &memoryStorage{}, &process{}
		run(first, disk, 0, 100, 5)
		applied := first.history[4].index
		disk.records = disk.records[:len(disk.records)-1]
		second := &process{committed: first.committed, history: first.history}
		run(second, disk, applied, 5, 0) // a snapshot is due before the last change, but none after it
		third := &process{}
		run(third, disk, 0, 100, 0)
		if len(w.violations) > 0 || third.committedCount() != 5 {
			t.Errorf("recovered %d changes, want 5; violations: %q", third.committedCount(), w.violations)
		}
	})
}

func TestLostProposalsAreResent(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.follower()
		p.proposeChanges(1)
		time.Sleep(time.Second)
		w.lossPerMille.Store(1000)
		p.proposeChanges(1)
		time.Sleep(100 * time.Millisecond)
		w.lossPerMille.Store(0)
		time.Sleep(time.Second)
		if told, err := w.outcome("change 2"); err != nil || !told {
			t.Errorf("a change whose frame was lost returned %v; outcome reported: %v", err, told)
		}
	})
}

// A leader whose disk has stalled cannot grant the lock, so it must transfer leadership.
func TestLeaderWithStalledDiskStepsDown(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		stalled := make(chan struct{})
		defer close(stalled)
		p.disk.tasks <- func() { <-stalled }
		start := time.Now()
		for range 3 {
			for _, n := range w.nodes {
				if n.id != p.id {
					n.process.Load().proposeChanges(1)
				}
			}
		}
		d := time.Since(start)
		time.Sleep(time.Second) // let the old leader learn of the new one
		if d > 5*time.Second || w.leader().id == p.id {
			t.Errorf("after the leader's disk stalled, node %d is the leader and three rounds took %v", w.leader().id, d)
		}
	})
}

func TestLearnersArePromoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newReliableWorld(6)
		for id := uint64(2); id <= 6; id++ {
			w.addLearner(id)
			voters := []int{2, 3, 3, 5, 5}[id-2]
			time.Sleep(9 * time.Second)
			// Only the third voter does not wait.
			if n := len(w.leader().group.Status().Voters); (n >= int(id)) != (id == 3) {
				t.Errorf("%d of %d nodes are voters before the promotion delay", n, id)
			}
			time.Sleep(3 * time.Second)
			if n := len(w.leader().group.Status().Voters); n != voters {
				t.Errorf("%d of %d nodes are voters after the promotion delay", n, id)
			}
		}
		for _, n := range w.nodes {
			n.process.Load().powerCut()
		}
		for _, violation := range w.violations {
			t.Error(violation)
		}
	})
}

func TestStepDown(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		p.group.StepDown()
		time.Sleep(100 * time.Millisecond)
		if w.leader() == p {
			t.Error("the node is still the leader after StepDown")
		}
	})
}

// Needless fsyncs would keep the disk busy and delay the next change.
func TestChangeCostsOneSync(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		p := w.leader()
		if _, err := p.commitChange(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		var syncs atomic.Int64
		for _, n := range w.nodes {
			n.process.Load().fs.SetFault(func(_ int, op, _ string) error {
				if op == "sync" {
					syncs.Add(1)
				}
				return nil
			})
		}
		const changes = 10
		for range changes {
			if _, err := p.commitChange(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		if n := syncs.Load(); n != changes*3 {
			t.Errorf("%d changes cost three nodes %d syncs", changes, n)
		}
	})
}

// In a partial partition, a node that the writer cannot reach keeps its lease through a third node.
func TestWaitAppliedCoversNodesThatOthersReach(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		writer := w.follower()
		hidden := w.processOf(writer.id%3 + 1)
		w.mu.Lock()
		w.cut[[2]uint64{writer.id, hidden.id}] = true
		w.mu.Unlock()
		w.updateSender(writer.id, hidden.id)
		w.updateSender(hidden.id, writer.id)
		time.Sleep(time.Second)
		hidden.disk.tasks <- func() { time.Sleep(time.Second) }
		index, err := writer.commitChange()
		done, start := make(chan struct{}), time.Now()
		writer.group.WaitApplied(index, func() { close(done) })
		if <-done; err != nil || hidden.committedCount() != 1 || time.Since(start) >= 2*time.Second {
			t.Errorf("after %v, the node has %d changes (%v)", time.Since(start), hidden.committedCount(), err)
		}
	})
}

// filteredSender passes each frame through a function that may change it, or drop it by returning nil.
type filteredSender struct {
	simSender
	filter func(kind byte, body []byte) []byte
}

func (s filteredSender) Send(kind byte, encode func([]byte) []byte) error {
	body := s.filter(kind, encode(nil))
	if body == nil {
		return nil
	}
	return s.simSender.Send(kind, func([]byte) []byte { return body })
}

// The holder gets its lease shortly before the leader would revoke the lock, too late to commit a change.
func TestHolderWithoutLeaseYieldsLock(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		leader, p := w.leader(), w.follower()
		start := time.Now().Add(3 * time.Second)
		filter := func(kind byte, body []byte) []byte {
			switch {
			case kind == metalog.KindProposal && time.Since(start) < 2500*time.Millisecond:
				return nil
			case kind == metalog.KindStatus && time.Since(start) < 1500*time.Millisecond:
				return metalog.WithoutEcho(body)
			}
			return body
		}
		for _, n := range w.nodes {
			other := w.processOf(n.id)
			other.group.SetSender(p.id, filteredSender{simSender{w, other, p.id}, filter})
		}
		p.group.SetSender(leader.id, filteredSender{simSender{w, p, leader.id}, filter})
		time.Sleep(time.Until(start))
		var changes sync.WaitGroup
		for _, proposer := range []*process{p, leader} {
			changes.Go(func() {
				if _, err := proposer.commitChange(); err != nil {
					t.Errorf("node %d: %v", proposer.id, err)
				}
			})
			synctest.Wait()
		}
		changes.Wait()
	})
}

// A node that only a follower reaches applies nothing. Its lease has ended after the first wait.
func TestPartialPartitionDelaysOneChange(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		leader, p := w.leader(), w.follower()
		time.Sleep(time.Second)
		leader.group.SetSender(p.id, nil)
		p.group.SetSender(leader.id, nil)
		for i := range 3 {
			index, err := leader.commitChange()
			start, applied := time.Now(), make(chan struct{})
			leader.group.WaitApplied(index, func() { close(applied) })
			<-applied
			if took := time.Since(start); err != nil || p.group.HasLease() || i > 0 && took > time.Second {
				t.Errorf("change %d: error %v after %v; the stale node has a lease: %v", i, err, took, p.group.HasLease())
			}
		}
	})
}

// The follower acknowledges a change, and then hears nothing more. If the acknowledgement is lost too, the leader
// knows that the change is not committed.
func TestOneOfTwoVotersMayMissCommit(t *testing.T) {
	for _, commits := range []bool{true, false} {
		withReliableWorld(t, 2, func(t *testing.T, w *world) {
			leader, p := w.leader(), w.follower()
			var armed, cut atomic.Bool
			toFollower := simSender{w, leader, p.id}
			leader.group.SetSender(p.id, filteredSender{toFollower, func(kind byte, body []byte) []byte {
				if cut.Load() {
					return nil
				}
				if m, ok := raftutil.DecodeMessage(body); ok && kind == metalog.KindRaft && len(m.GetEntries()) > 0 {
					cut.Store(armed.Load())
				}
				return body
			}})
			p.group.SetSender(leader.id, filteredSender{simSender{w, p, leader.id}, func(_ byte, body []byte) []byte {
				if cut.Load() && !commits {
					return nil
				}
				return body
			}})
			time.Sleep(time.Second)
			if _, err := leader.commitChange(); err != nil { // it keeps the write lock
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			armed.Store(true)
			if _, err := leader.commitChange(); (err == nil) != commits {
				t.Fatalf("the change ended with %v", err)
			}
			time.Sleep(10 * time.Second)
			if !leader.group.HasAllChanges() || p.group.HasAllChanges() {
				t.Errorf("committed: %t; the leader has all changes: %t; the follower: %t", commits,
					leader.group.HasAllChanges(), p.group.HasAllChanges())
			}
		})
	}
}

// A node that forgot the last promotion would wait for a majority of the former voters.
func TestMembershipSurvivesPowerCut(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		time.Sleep(time.Second)
		for _, n := range w.nodes {
			w.isolate(n.id)
			p := n.process.Load()
			n.boot(p.powerCut(), p)
			time.Sleep(100 * time.Millisecond)
			if voters := n.process.Load().group.Status().Voters; len(voters) != 3 {
				t.Errorf("node %d has the voters %v", n.id, voters)
			}
		}
	})
}

// A split vote would make the election take longer than the longest election timeout, for which a node's start waits.
//
//tier:slow
func TestSimultaneousStartsRarelySplitTheVote(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		w.commitSettled(t, 1)
		w.stopAll(w.nodes[2])
		start := w.stopAll(w.nodes[:2]...)
		w.fixedLatency = time.Millisecond
		late := 0
		for range 300 {
			start()
			time.Sleep(5 * time.Second)
			if w.processOf(1).group.Status().Leader == 0 {
				late++
			}
			start = w.stopAll(w.nodes[:2]...)
		}
		if late > 9 { // 30 are expected if the nodes tick in step, and otherwise none
			t.Errorf("%d of 300 elections took more than 5 s", late)
		}
	})
}

// Nodes 1 and 2 continue from old disks. However far they get, node 3 stops if it has newer changes, and only then.
//
//tier:slow
func TestLateNodeAfterForcedStart(t *testing.T) {
	for _, newer := range []int{0, 5} {
		for _, later := range []int{1, 30} {
			for _, snapshotEntries := range []uint64{4, 1000} {
				t.Run(fmt.Sprint(newer, later, snapshotEntries), func(t *testing.T) {
					withReliableWorld(t, 3, func(t *testing.T, w *world) {
						w.snapshotEntries = snapshotEntries
						testLateNode(t, w, newer, later)
					})
				})
			}
		}
	}
}

func (w *world) commitSettled(t *testing.T, count int) {
	time.Sleep(20 * time.Second)
	for range count {
		if _, err := w.leader().commitChange(); err != nil {
			t.Error(err)
		}
	}
	time.Sleep(time.Second)
}

// stopAll returns a function that starts the nodes from copies of their current disks.
func (w *world) stopAll(nodes ...*node) (start func()) {
	var starts []func()
	for _, n := range nodes {
		disk := n.process.Load().powerCut()
		starts = append(starts, func() { n.boot(disk.Crash(rand.New(rand.NewPCG(1, 1))), nil) })
	}
	return func() {
		for _, f := range starts {
			f()
		}
		w.heal()
	}
}

func testLateNode(t *testing.T, w *world, newer, later int) {
	w.commitSettled(t, 2)
	startOld, startLate := w.stopAll(w.nodes[:2]...), w.stopAll(w.nodes[2])
	if newer > 0 {
		startOld()
		startLate()
		w.commitSettled(t, newer)
		w.stopAll(w.nodes[:2]...)
		startLate = w.stopAll(w.nodes[2])
	}
	w.forced = true
	startOld()
	w.commitSettled(t, later)
	for _, w.forced = range []bool{true, false} {
		w.stopAll(w.nodes[:2]...)()
		w.commitSettled(t, later)
	}
	for _, w.forced = range []bool{true, false} {
		startLate()
		w.commitSettled(t, 0)
		p := w.processOf(3)
		startLate = w.stopAll(w.nodes[2])
		if got := len(p.committed); (p.failed != nil) != (newer > 0) || newer == 0 && got != 2+3*later {
			t.Errorf("the late node has %d changes and the error %v", got, p.failed)
		}
	}
	if newer > 0 && len(w.violations) == 2 { // the expected failures
		w.violations = nil
	}
}

// Node 3 has the changes that followed a forced start. The others continue from disks that predate it.
//
//tier:slow
func TestSecondForcedStart(t *testing.T) {
	for _, abandoned := range []int{0, 30} { // changes that the first forced start went back on
		for _, snapshotEntries := range []uint64{4, 1000} {
			t.Run(fmt.Sprint(abandoned, snapshotEntries), func(t *testing.T) {
				withReliableWorld(t, 3, func(t *testing.T, w *world) {
					w.snapshotEntries = snapshotEntries
					w.commitSettled(t, 2)
					startOldest := w.stopAll(w.nodes...)
					startOldest()
					w.commitSettled(t, abandoned)
					startOld := w.stopAll(w.nodes[:2]...)
					w.stopAll(w.nodes[2])
					w.forced = true
					startOldest()
					w.commitSettled(t, 5)
					w.stopAll(w.nodes[:2]...)
					startLate := w.stopAll(w.nodes[2])
					startOld()
					w.commitSettled(t, 30)
					startLate()
					w.commitSettled(t, 0)
					p := w.processOf(3)
					w.stopAll(w.nodes[2])
					if !strings.Contains(fmt.Sprint(p.failed), "has continued without") || len(p.committed) > 7 {
						t.Errorf("the late node has %d changes and the error %v", len(p.committed), p.failed)
					} else if len(w.violations) == 1 { // the expected failure
						w.violations = nil
					}
				})
			})
		}
	}
}
