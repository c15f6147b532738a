package group

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestUnreadOffsetsExpire(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		a := r.consumer("a")
		subscribe := func(topics ...string) {
			a.request.Protocols = subscription(topics...)
			r.stabilize(a)
		}
		sweepAfter := func(d time.Duration, want string) {
			t.Helper()
			r.failOver(d)
			r.markUnread(func(string) []uint64 { return []uint64{1} })
			before := len(r.streams())
			r.expire(map[uint64]int64{0: 0, 1: 0, 2: 0, 3: 0, 4: 0, 5: 0})
			testkit.Equal(t, "offsets of retained records", len(r.streams()), before)
			r.expire(map[uint64]int64{0: 1, 1: 1, 2: 1, 3: 1, 4: 1, 5: 1})
			testkit.Equal(t, "streams with offsets", fmt.Sprint(slices.Sorted(slices.Values(r.streams()))), want)
		}
		var offsets []Offset
		for i, topic := range []string{"read", "alias", "unread", "committed", "staged", "resumed"} {
			offsets = append(offsets, Offset{Stream: uint64(i), Topic: topic})
		}
		const all = "[0 1 2 3 4 5]"
		r.stabilize(a) // with a subscription that cannot be decoded
		expect(t, "commit", r.Commit(t.Context(), a.id(), offsets), nil)
		sweepAfter(0, all)
		sweepAfter(2*Retention, all)
		subscribe("read")
		sweepAfter(0, all) // however old the commits are
		sweepAfter(0, all)
		subscribe("read", "resumed")
		sweepAfter(Retention-time.Second, all)
		subscribe("read")
		expect(t, "commit", r.Commit(t.Context(), a.id(), offsets[3:4]), nil)
		_, err := r.Stage(a.id(), 1, offsets[4:5])
		expect(t, "stage", err, nil)
		sweepAfter(time.Second, "[0 1 3 4 5]")
		sweepAfter(Retention, "[0 1 4]")
	})
}

func TestDeleteOffsets(t *testing.T) {
	withRig(t, 0, func(t *testing.T, r *rig) {
		offsets := []Offset{{Stream: 1, Topic: "x"}, {Stream: 2, Topic: "y"}}
		remove := func(wantErr error, kept int) {
			t.Helper()
			_, err := r.DeleteOffsets(t.Context(), "g", offsets)
			expect(t, "delete", err, wantErr)
			r.failOver(0)
			testkit.Equal(t, "offsets", len(r.streams()), kept)
		}
		remove(ErrNotFound, 0)
		expect(t, "commit", r.Commit(t.Context(), simple, offsets), nil)
		worker, a := r.consumer("worker"), r.consumer("a")
		worker.request.ProtocolType = "connect"
		r.stabilize(worker)
		remove(ErrNotEmpty, 2)
		expect(t, "leave", r.Leave(worker.id()), nil)
		r.stabilize(a) // with a subscription that cannot be decoded
		remove(nil, 2)
		a.request.Protocols = subscription("x")
		r.stabilize(a)
		remove(nil, 1)
		testkit.Equal(t, "offset in the subscribed topic", r.offset(1), 0)
		expect(t, "leave", r.Leave(a.id()), nil)
		remove(nil, 0)
	})
}
