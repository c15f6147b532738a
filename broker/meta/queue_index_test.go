package meta

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// After any sequence of changes, the index equals one that is built from the remaining queues.
func TestQueueIndexFollowsChanges(t *testing.T) {
	s, rng := New(), rand.New(rand.NewPCG(1, 2))
	queues := []*Queue{{}} // includes replaced and deleted queues
	for step := range 2000 {
		q := queues[max(len(queues)-1-rng.IntN(10), 0)]
		switch rng.IntN(4) {
		case 0:
			kind := []string{"classic", "quorum", "stream"}[rng.IntN(3)]
			q = &Queue{ID: uint64(step), Name: strconv.Itoa(rng.IntN(8)), Home: rng.Uint64N(3),
				Durable: rng.IntN(2) == 0, Arguments: message.Table{{Name: "x-queue-type", Value: kind}}}
			s.PutQueue(q)
			queues = append(queues, q)
		case 1:
			s.DeleteQueue(Name{Name: q.Name})
		case 2:
			s.MarkForConversion(q)
		default:
			replicas := make([]Replica, rng.IntN(4))
			for i := range replicas {
				replicas[i] = Replica{Node: uint64(i), Leaving: rng.IntN(4) == 0, Moving: rng.IntN(4) == 0}
			}
			s.ReplicateQueue(q, replicas)
		}
		got, want := s.index, newQueueIndex()
		for _, q := range s.Queues {
			want.count(q, 1)
		}
		for _, counts := range []map[uint64]int{got.homes, got.copies, got.removable, got.transient} {
			maps.DeleteFunc(counts, func(_ uint64, n int) bool { return n == 0 })
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("step %d: got %+v, want %+v", step, got, want)
		}
	}
}
