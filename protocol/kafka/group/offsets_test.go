package group

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
)

func TestWhoMayCommit(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		testkit.Equal(t, "offset of an unknown group", r.offset(1), -1)
		expect(t, "member of an unknown group", r.commitAs(Identity{Group: "g", MemberID: "m", Generation: 1}, 1), ErrUnknownMember)
		r.expectState(Dead, 0)
		expect(t, "simple consumer", r.commitAs(simple, 2), nil)
		r.expectState(Empty, 0)

		a := r.consumer("a")
		r.stabilize(a)
		old := a.id()
		r.stabilize(a)
		expect(t, "simple consumer beside a member", r.commitAs(simple, 3), ErrUnknownMember)
		expect(t, "earlier generation", r.commitAs(old, 4), ErrGeneration)
		expect(t, "reset", r.Reset(t.Context(), "g", []Offset{{Stream: 1}}), ErrNotEmpty)
		expect(t, "delete", r.Delete(t.Context(), "g"), ErrNotEmpty)
		testkit.Equal(t, "offset", r.offset(1), 2)

		for i := range 3 { // a commit renews the session
			r.pass(session - time.Second)
			expect(t, "member", r.commitAs(a.id(), int64(i)), nil)
		}
		expect(t, "leave", r.Leave(a.id()), nil)
		expect(t, "former member", r.commitAs(a.id(), 9), ErrUnknownMember)
		expect(t, "reset", r.Reset(t.Context(), "g", []Offset{{Stream: 1}}), nil)
		testkit.Equal(t, "offset", r.offset(1), 0)
		expect(t, "delete", r.Delete(t.Context(), "g"), nil)
		expect(t, "second delete", r.Delete(t.Context(), "g"), ErrNotFound)
		testkit.Equal(t, "stored values", r.stream.size(), 0)
		testkit.Equal(t, "size of offsets", r.offsetBytes, 0)
	})
}

func TestResponsesWaitForTheStore(t *testing.T) {
	for _, c := range []struct {
		outcome, want error
		offset        int64
	}{{nil, nil, 2}, {stream.ErrUnavailable, ErrNotCoordinator, 1}} {
		withRig(t, 0, func(t *testing.T, r *rig) {
			expect(t, "commit", r.commitAs(simple, 1), nil)
			r.stream.pause()
			fetch := func() error { _, err := r.Offsets(t.Context(), "g"); return err }
			calls := []call{start(fetch), start(func() error { return r.commitAs(simple, 2) }), start(fetch),
				r.consumer("a").join()}
			for _, one := range calls {
				one.expectWaiting(t)
			}
			r.stream.resume(c.outcome)
			for _, one := range calls {
				one.expectDone(t, c.want)
			}
			expect(t, "later fetch", fetch(), c.want)
			r.failOver(0)
			testkit.Equal(t, "offset", r.offset(1), c.offset)
		})
	}
}

func TestFailoverFromAnEarlierReleaseFencesMembers(t *testing.T) {
	withRig(t, time.Second, func(t *testing.T, r *rig) {
		a, b := r.consumer("a"), r.static("b")
		r.stabilize(a, b)
		want := Offset{Stream: 7, Topic: "t", Partition: 3, Offset: 42, Metadata: "m", Time: time.Now()}
		expect(t, "commit", r.Commit(t.Context(), a.id(), []Offset{want}), nil)
		oldA, oldB := a.id(), b.id()
		waiting := a.join()
		// That release overwrites the group's record, and leaves the members, which it does not know.
		record := groupRecord{generation: oldA.Generation, members: 2, idleSince: time.Now(),
			protocolType: consumerProtocol}
		r.save(record.value("g"))
		r.failOver(time.Second)
		testkit.Equal(t, "stored values", r.stream.size(), 2)
		waiting.expectDone(t, ErrNotCoordinator)
		all, err := r.Offsets(t.Context(), "g")
		expect(t, "fetch", err, nil)
		testkit.Equal(t, "offset", all[7], want)

		expect(t, "old member", r.commitAs(oldA, 1), ErrUnknownMember)
		expect(t, "old static member", r.commitAs(oldB, 1), ErrUnknownMember)
		expect(t, "reset before the members are back", r.Reset(t.Context(), "g", nil), ErrNotEmpty)
		a.join().expectDone(t, ErrUnknownMember)
		a.result, b.result = JoinResult{}, JoinResult{}
		joining := a.join()
		r.pass(rejoinTimeout / 2)
		joining.expectWaiting(t) // b may still be consuming its partitions
		b.join().expectDone(t, nil)
		joining.expectDone(t, nil)
		testkit.Equal(t, "generation", a.result.Generation, oldA.Generation+1)
		a.sync().expectDone(t, nil)

		oldA.Generation, oldB.Generation = a.result.Generation, a.result.Generation
		expect(t, "old member with the new generation", r.commitAs(oldA, 1), ErrUnknownMember)
		expect(t, "old static member with the new generation", r.commitAs(oldB, 1), ErrFenced)
		testkit.Equal(t, "offset", r.offset(1), -1)
	})
}

func TestOffsetsExpire(t *testing.T) {
	leave := func(t *testing.T, r *rig, a *consumer) { expect(t, "leave", r.Leave(a.id()), nil) }
	// Each case returns how much of the retention has passed.
	for name, idle := range map[string]func(t *testing.T, r *rig, a *consumer) time.Duration{
		"after the last member has left": func(t *testing.T, r *rig, a *consumer) time.Duration {
			leave(t, r, a)
			return 0
		},
		"across a restart": func(t *testing.T, r *rig, a *consumer) time.Duration {
			leave(t, r, a)
			r.failOver(Retention / 2)
			return Retention / 2
		},
		"after the members have not returned": func(t *testing.T, r *rig, a *consumer) time.Duration {
			r.failOver(2 * Retention)
			r.pass(MaxSessionTimeout + time.Hour)
			r.failOver(0)
			return time.Hour
		},
		"after a clock that was ahead": func(t *testing.T, r *rig, a *consumer) time.Duration {
			leave(t, r, a)
			r.mu.Lock()
			r.groups["g"].setOffset(Offset{Stream: 1, Offset: 5, Time: time.Now().Add(4 * Retention)})
			r.mu.Unlock()
			return 0
		},
		"after the last commit of a simple consumer": func(t *testing.T, r *rig, a *consumer) time.Duration {
			leave(t, r, a)
			r.pass(Retention / 2)
			expect(t, "commit", r.commitAs(simple, 5), nil)
			r.failOver(0)
			return 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, 0, func(t *testing.T, r *rig) {
				a := r.consumer("a")
				a.request.SessionTimeout = MaxSessionTimeout
				r.stabilize(a)
				expect(t, "commit", r.commitAs(a.id(), 5), nil)
				for end := time.Now().Add(Retention + time.Hour); time.Now().Before(end); {
					r.pass(MaxSessionTimeout - time.Second)
					expect(t, "heartbeat", r.heartbeat(a.id()), nil)
				}
				r.pass(Retention - idle(t, r, a) - time.Millisecond)
				r.expire(map[uint64]int64{1: 6})
				testkit.Equal(t, "offset before it is overdue", r.offset(1), 5)
				r.pass(time.Millisecond)
				testkit.Equal(t, "streams with overdue offsets", len(r.overdueStreams()), 1)
				r.expire(map[uint64]int64{1: 5})
				testkit.Equal(t, "offset of a retained record", r.offset(1), 5)
				r.expire(map[uint64]int64{1: 6})
				r.expectState(Dead, 0)
				testkit.Equal(t, "stored values", r.stream.size(), 0)
			})
		})
	}
}

func TestOverdueGroupsMakeRoom(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		commit := func(group string) error {
			return r.Commit(t.Context(), Identity{Group: group, Generation: -1}, []Offset{{Stream: 1, Offset: 5}})
		}
		kept := func(group string) int {
			offsets, _ := r.PeekOffsets(group)
			return len(offsets)
		}
		for _, group := range []string{"oldest", "old"} {
			expect(t, "commit", commit(group), nil)
			r.failOver(Retention)
		}
		for i := range MaxGroups - 2 {
			expect(t, "commit", commit(strconv.Itoa(i)), nil)
		}
		testkit.Equal(t, "overdue offsets below the limit", kept("oldest")+kept("old"), 2)
		expect(t, "commit", commit("one too many"), nil)
		testkit.Equal(t, "offsets of the oldest group", kept("oldest"), 0)
		testkit.Equal(t, "offsets of the other overdue group", kept("old"), 1)
		expect(t, "commit", commit("two too many"), nil)
		expect(t, "commit without an overdue group", commit("three too many"), ErrLimit)
	})
}

func TestOffsetsOfDeletedStreamsAreRemoved(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		var offsets []Offset
		for id := range uint64(3 * maxValuesPerWrite) {
			offsets = append(offsets, Offset{Stream: id, Offset: 5})
		}
		expect(t, "commit", r.Commit(t.Context(), simple, offsets), nil)
		r.forgetStreams([]uint64{9, 1})
		r.failOver(0)
		testkit.Equal(t, "offset of a deleted stream", r.offset(1), -1)
		testkit.Equal(t, "streams", len(r.streams()), len(offsets)-2)
		r.forgetStreams(r.streams())
		r.pass(unusedRetention)
		r.expectState(Dead, 0)
		testkit.Equal(t, "stored values", r.stream.size(), 0)
	})
}

func TestOffsetLimits(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		largest := Offset{Stream: 1, Topic: strings.Repeat("t", 255), Metadata: strings.Repeat("m", MaxMetadataBytes)}
		if v := largest.value(strings.Repeat("g", MaxNameBytes)); len(v.Key) > stream.MaxValueKeyBytes ||
			len(v.Data) > stream.MaxValueBytes ||
			MaxOffsetBytes/offsetOverhead+maxStoredMemberBytes/partOverhead+MaxGroups > stream.MaxValues ||
			MaxOffsetBytes+maxStoredMemberBytes+MaxGroups*1024 > stream.MaxSpaceBytes {
			t.Error("the limits allow values that the stream refuses")
		}
		largest.Metadata += "m"
		expect(t, "long metadata", r.Commit(t.Context(), simple, []Offset{largest}), ErrMetadataTooLarge)

		for i := range MaxGroups {
			expect(t, "commit", r.commitAs(Identity{Group: strconv.Itoa(i), Generation: -1}, 1), nil)
		}
		expect(t, "one group too many", r.commitAs(simple, 1), ErrLimit)
		r.offsetBytes = MaxOffsetBytes
		existing := Identity{Group: "0", Generation: -1}
		expect(t, "existing offset", r.commitAs(existing, 2), nil)
		expect(t, "further offset", r.Commit(t.Context(), existing, []Offset{{Stream: 2}}), ErrLimit)
	})
}

func TestUnknownAndTruncatedRecordsAreIgnored(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		o := Offset{Stream: 1, Topic: "t", Offset: 5, Time: time.Now()}
		v := o.value("g")
		r.stream.values[v.Key] = append(v.Data, "\x00a later field"...)
		r.stream.values["x"] = []byte("a later kind")
		for n := range v.Data {
			r.stream.values[offsetKey("g", uint64(2+n))] = v.Data[:n]
		}
		r.stream.values[groupKey("h")] = []byte{2}
		r.failOver(0)
		testkit.Equal(t, "offset", r.offset(1), 5)
		testkit.Equal(t, "streams", len(r.streams()), 1)
		testkit.Equal(t, "groups", len(r.groups), 1)
	})
}
