package group

import (
	"cmp"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestRebalance(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		a, b := r.consumer("a"), r.consumer("b")
		r.stabilize(a)
		testkit.Equal(t, "first generation", a.result.Generation, 1)
		expect(t, "heartbeat", r.heartbeat(a.id()), nil)

		joining := b.join()
		joining.expectWaiting(t)
		r.expectState(PreparingRebalance, 2)
		expect(t, "heartbeat", r.heartbeat(a.id()), ErrRebalancing)
		a.sync().expectDone(t, ErrRebalancing)
		old := a.id()
		a.join().expectDone(t, nil)
		joining.expectDone(t, nil)
		testkit.Equal(t, "leader", b.result.Leader, a.result.MemberID)
		testkit.Equal(t, "members told to the follower", len(b.result.Members), 0)
		testkit.Equal(t, "metadata told to the leader", string(a.result.Members[1].Metadata), "b range")

		syncing := b.sync()
		syncing.expectWaiting(t)
		expect(t, "heartbeat before the assignment", r.heartbeat(a.id()), nil)
		expect(t, "heartbeat of the old generation", r.heartbeat(old), ErrGeneration)
		a.sync().expectDone(t, nil)
		syncing.expectDone(t, nil)
		testkit.Equal(t, "assignments", a.assignment+b.assignment, "ab")

		expect(t, "leave", r.Leave(a.id()), nil)
		expect(t, "second leave", r.Leave(a.id()), ErrUnknownMember)
		r.stabilize(b)
		testkit.Equal(t, "new leader", b.result.Leader, b.result.MemberID)
		expect(t, "leave", r.Leave(b.id()), nil)
		r.expectState(Empty, 0)
		testkit.Equal(t, "memory of members", r.memberBytes, 0)
	})
}

func TestInitialDelayIsExtendedUpToTheRebalanceTimeout(t *testing.T) {
	withRig(t, 3*time.Second, func(t *testing.T, r *rig) {
		var calls []call
		for i := range 3 {
			c := r.consumer(strconv.Itoa(i))
			c.request.RebalanceTimeout = 6500 * time.Millisecond
			calls = append(calls, c.join())
			r.pass(2 * time.Second)
		}
		calls[0].expectWaiting(t)
		r.pass(500 * time.Millisecond)
		for _, c := range calls {
			c.expectDone(t, nil)
		}
		r.expectState(CompletingRebalance, 3)
	})
}

func TestMemberIDRequired(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		a, late := r.consumer("a"), r.consumer("late")
		for _, c := range []*consumer{a, late} {
			c.request.RequireMemberID = true
			c.join().expectDone(t, ErrMemberIDRequired)
		}
		r.expectState(Empty, 0)
		testkit.Equal(t, "the ID starts with the client ID", strings.HasPrefix(a.result.MemberID, "a-"), true)
		r.stabilize(a)
		r.keepAlive(session, a)
		late.join().expectDone(t, ErrUnknownMember)
		r.expectState(Stable, 1)
	})
}

func TestTimeouts(t *testing.T) {
	for name, f := range map[string]func(t *testing.T, r *rig, a, b *consumer){
		"session": func(t *testing.T, r *rig, a, b *consumer) {
			r.keepAlive(session-time.Millisecond, a)
			r.expectState(Stable, 2)
			r.pass(time.Millisecond)
		},
		"join": func(t *testing.T, r *rig, a, b *consumer) {
			joining := a.join() // it waits for longer than its session timeout
			r.keepAlive(rebalance-time.Millisecond, b)
			joining.expectWaiting(t)
			r.pass(time.Millisecond)
			joining.expectDone(t, nil)
		},
		"sync of the leader": func(t *testing.T, r *rig, a, b *consumer) {
			expect(t, "leave", r.Leave(a.id()), nil)
			a.result = JoinResult{}
			joining := a.join()
			b.join().expectDone(t, nil)
			joining.expectDone(t, nil)
			syncing := a.sync()
			r.keepAlive(rebalance, b)
			syncing.expectDone(t, ErrRebalancing)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, time.Second, func(t *testing.T, r *rig) {
				a, b := r.consumer("a"), r.consumer("b")
				r.stabilize(a, b)
				f(t, r, a, b)
				r.stabilize(a)
				expect(t, "heartbeat of the removed member", r.heartbeat(b.id()), ErrUnknownMember)
			})
		})
	}
}

func TestRepeatedJoin(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		leader, b := r.consumer("a"), r.consumer("b")
		r.stabilize(leader, b)
		b.join().expectDone(t, nil)
		r.expectState(Stable, 2)

		first := leader.join()
		r.expectState(PreparingRebalance, 2)
		second := leader.join()
		first.expectDone(t, ErrRebalancing)
		b.join().expectDone(t, nil)
		second.expectDone(t, nil)
		leader.join().expectDone(t, nil)
		testkit.Equal(t, "generation", leader.result.Generation, 2)
		testkit.Equal(t, "members told to the leader", len(leader.result.Members), 2)
	})
}

func TestProtocolSelection(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b := r.consumer("a", "own", "range", "sticky"), r.consumer("b", "sticky", "range")
		r.stabilize(a, b)
		testkit.Equal(t, "protocol after a tie", b.result.Protocol, "range")
		c := r.consumer("c", "sticky", "range")
		r.stabilize(c, a, b)
		testkit.Equal(t, "protocol of the majority", a.result.Protocol, "sticky")
		testkit.Equal(t, "metadata", string(a.result.Members[2].Metadata), "c sticky")

		r.consumer("d", "own").join().expectDone(t, ErrProtocol)
		connect := r.consumer("e")
		connect.request.ProtocolType = "connect"
		connect.join().expectDone(t, ErrProtocol)
		b.request.Protocols = []Protocol{{Name: "own"}}
		b.join().expectDone(t, ErrProtocol)
		r.expectState(Stable, 3)
	})
}

// In a cooperative rebalance, a member keeps consuming and committing, gives up partitions after the sync,
// and starts a second rebalance by joining with other metadata.
func TestCooperativeRebalance(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b, c := r.consumer("a"), r.consumer("b"), r.consumer("c")
		r.stabilize(a, b)
		calls := []call{c.join(), b.join()}
		expect(t, "commit while the member waits", r.commitAs(b.id(), 5), nil)
		for _, joining := range append(calls, a.join()) {
			joining.expectDone(t, nil)
		}
		expect(t, "commit before the assignment", r.commitAs(b.id(), 6), ErrRebalancing)
		a.sync().expectDone(t, nil)
		b.sync().expectDone(t, nil)
		expect(t, "commit of a revoked partition", r.commitAs(b.id(), 7), nil)
		b.request.Protocols = []Protocol{{"range", []byte("owns less")}}
		r.stabilize(b, a, c)
		testkit.Equal(t, "generation", c.result.Generation, 3)
		testkit.Equal(t, "offset", r.offset(1), 7)
	})
}

func subscription(topics ...string) []Protocol {
	return []Protocol{{"range", (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)}}
}

func TestStaticMemberRestarts(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b := r.static("a"), r.static("b")
		a.request.Protocols = subscription("x", "y")
		r.stabilize(a, b)

		restarted := r.static("a")
		restarted.request.Protocols = subscription("y", "x")
		restarted.join().expectDone(t, nil)
		testkit.Equal(t, "generation", restarted.result.Generation, 1)
		testkit.Equal(t, "leader", restarted.result.Leader, a.result.MemberID)
		restarted.sync().expectDone(t, nil)
		testkit.Equal(t, "assignment", restarted.assignment, "a")
		expect(t, "heartbeat of the other member", r.heartbeat(b.id()), nil)

		expect(t, "heartbeat of the old process", r.heartbeat(a.id()), ErrFenced)
		expect(t, "commit of the old process", r.commitAs(a.id(), 1), ErrFenced)
		expect(t, "leave of the old process", r.Leave(a.id()), ErrFenced)
		a.join().expectDone(t, ErrFenced)
		a.sync().expectDone(t, ErrFenced)

		changed := r.static("a")
		changed.request.Protocols = subscription("z")
		waiting := changed.join()
		r.expectState(PreparingRebalance, 2)
		last := r.static("a")
		r.stabilize(last, b)
		waiting.expectDone(t, ErrFenced)

		expect(t, "leave by instance ID", r.Leave(Identity{Group: "g", InstanceID: "a"}), nil)
		r.stabilize(b)
	})
}

// The new process of a leader does not know that it leads, so it does not watch for new partitions.
func TestNewPartitionsAreAssignedAfterAStaticMemberRestarts(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		start := func() *consumer {
			c := r.static("a")
			c.request.Protocols = subscription("x")
			return c
		}
		assignment := kmsg.ConsumerMemberAssignment{
			Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "x", Partitions: []int32{0, 1}}}}
		assignTwo := func(c *consumer) {
			c.join().expectDone(t, nil)
			_, err := r.Sync(t.Context(), SyncRequest{Identity: c.id(),
				Assignments: map[string][]byte{c.result.MemberID: assignment.AppendTo(nil)}})
			expect(t, "sync", err, nil)
		}
		sweep := func(partitions int, want State) {
			t.Helper()
			r.rebalanceUnassigned(func(string) int { return partitions })
			r.expectState(want, 1)
		}
		assignTwo(start())
		sweep(3, Stable) // the leader is watching
		restarted := start()
		assignTwo(restarted)
		sweep(2, Stable)
		r.failOver(0)
		sweep(3, PreparingRebalance)
		assignTwo(restarted)
		sweep(3, Stable) // an assignor that skips partitions must not cause a loop
	})
}

func TestAbsentStaticMemberStaysUntilItsSessionExpires(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b := r.static("a"), r.consumer("b")
		a.request.RebalanceTimeout, b.request.RebalanceTimeout = 10*time.Second, 10*time.Second
		r.stabilize(a)
		expect(t, "join", <-b.join(), nil)
		testkit.Equal(t, "leader", b.result.Leader, b.result.MemberID)
		b.sync().expectDone(t, nil)
		r.keepAlive(session-11*time.Second, b)
		r.expectState(Stable, 2)
		r.keepAlive(time.Second, b)
		r.expectState(PreparingRebalance, 1)
	})
}

func TestInvalidJoins(t *testing.T) {
	long := strings.Repeat("x", MaxNameBytes+1)
	withRig(t, 0, func(t *testing.T, r *rig) {
		for _, c := range []struct {
			change func(*JoinRequest)
			want   error
		}{
			{func(r *JoinRequest) { r.Group = "" }, ErrGroupID},
			{func(r *JoinRequest) { r.Group = long }, ErrGroupID},
			{func(r *JoinRequest) { r.SessionTimeout = MinSessionTimeout - 1 }, ErrSessionTimeout},
			{func(r *JoinRequest) { r.SessionTimeout = MaxSessionTimeout + 1 }, ErrSessionTimeout},
			{func(r *JoinRequest) { r.Protocols = nil }, ErrProtocol},
			{func(r *JoinRequest) { r.ProtocolType = "" }, ErrProtocol},
			{func(r *JoinRequest) { r.Protocols = make([]Protocol, MaxProtocols+1) }, ErrInvalid},
			{func(r *JoinRequest) { r.Protocols[0].Name = long }, ErrInvalid},
			{func(r *JoinRequest) { r.InstanceID = long }, ErrInvalid},
			{func(r *JoinRequest) { r.ID = "invented" }, ErrUnknownMember},
		} {
			request := r.consumer("a").request
			c.change(&request)
			_, err := r.Join(t.Context(), &request)
			expect(t, "join", err, c.want)
		}
		testkit.Equal(t, "groups", len(r.groups), 0)
	})
}

func TestMemberLimits(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		request := r.consumer("a").request
		request.RequireMemberID = true
		for range MaxMembers {
			_, err := r.Join(t.Context(), &request)
			expect(t, "join", err, ErrMemberIDRequired)
		}
		_, err := r.Join(t.Context(), &request)
		expect(t, "join of a full group", err, ErrGroupFull)
		r.pass(session)
		r.expectState(Dead, 0)
		testkit.Equal(t, "memory of members", r.memberBytes, 0)

		a := r.consumer("a")
		a.join().expectDone(t, nil)
		r.memberBytes = MaxMemberBytes
		r.consumer("b").join().expectDone(t, ErrLimit)
		a.sync().expectDone(t, ErrLimit)
		a.request.Protocols[0].Metadata = make([]byte, 100)
		a.join().expectDone(t, ErrLimit)
	})
}

// runConsumer follows the protocol as clients do, until stop is closed. The leader spreads 1,000 partitions.
func runConsumer(r *rig, request JoinRequest, stop <-chan struct{}) error {
	for {
		result, err := r.Join(r.t.Context(), &request)
		if request.ID = cmp.Or(result.MemberID, request.ID); errors.Is(err, ErrMemberIDRequired) {
			continue
		}
		assignments := map[string][]byte{}
		for i, m := range result.Members {
			own := kmsg.ConsumerMemberAssignmentTopic{Topic: "t"}
			for p := i; p < 1000; p += len(result.Members) {
				own.Partitions = append(own.Partitions, int32(p))
			}
			assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{own}}
			assignments[m.ID] = assignment.AppendTo(nil)
		}
		id := Identity{Group: "g", MemberID: request.ID, Generation: result.Generation}
		if err == nil {
			_, err = r.Sync(r.t.Context(), SyncRequest{Identity: id, Assignments: assignments})
		}
		for err == nil {
			select {
			case <-stop:
				return r.Leave(id)
			case <-time.After(3 * time.Second):
				err = r.heartbeat(id)
			}
		}
		if !errors.Is(err, ErrRebalancing) {
			return err
		}
	}
}

// Members start over 10 seconds, with the default timeouts of Kafka's clients. None may be removed, and the
// group must be stable one heartbeat interval after the last has started.
func TestLargeGroup(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		var all sync.WaitGroup
		stop := make(chan struct{})
		for i := range 100 {
			request := r.consumer(strconv.Itoa(i)).request
			request.RequireMemberID, request.Protocols = true, subscription("t")
			all.Go(func() {
				if err := runConsumer(r, request, stop); err != nil {
					t.Errorf("member %d: %v", i, err)
				}
			})
			r.pass(100 * time.Millisecond)
		}
		r.pass(3 * time.Second)
		r.expectState(Stable, 100)
		d, _ := r.Describe("g")
		owners := map[int32]bool{}
		for i := range d.Members {
			partitions := d.Assigned(&d.Members[i])[0].Partitions
			testkit.Equal(t, "partitions of a member", len(partitions), 10)
			for _, p := range partitions {
				owners[p] = true
			}
		}
		testkit.Equal(t, "assigned partitions", len(owners), 1000)
		close(stop)
		all.Wait()
		r.expectState(Empty, 0)
		testkit.Equal(t, "memory of members", r.memberBytes, 0)
	})
}
