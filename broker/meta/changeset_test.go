package meta

import (
	"reflect"
	"slices"
	"testing"
)

// adopt applies the id reservations in another node's changes, as the broker does.
func (s *State) adopt(t testing.TB, cs []Change) {
	t.Helper()
	r, err := DecodeChanges(cs)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Compare(r); err != nil {
		t.Fatal(err)
	}
}

// Nodes that take turns changing the metadata must never assign the same id, and each must continue
// with its own block.
func TestNodesAllocateDistinctIDs(t *testing.T) {
	nodes := []*State{New(), New(), New()}
	given := map[uint64]bool{}
	reservations := 0
	for round := range 40 {
		writer := nodes[round%3]
		for range 1000 {
			id, cs := writer.NextID()
			if given[id] {
				t.Fatalf("id %d was assigned twice", id)
			}
			given[id] = true
			reservations += len(cs)
			for _, other := range nodes {
				if other != writer && cs != nil {
					other.adopt(t, cs)
				}
			}
		}
	}
	if reservations != 12 { // 40,000 ids need four blocks on each of the three nodes
		t.Errorf("%d blocks were reserved", reservations)
	}
}

// A node must stop assigning ids from a block whose reservation was rolled back.
func TestRolledBackReservationIsNotUsed(t *testing.T) {
	a, b := New(), New()
	first, committed := a.NextID()
	b.adopt(t, committed)
	_, cs := b.NextID()
	b.adopt(t, committed) // rolls back b's reservation
	a.adopt(t, committed)
	second, reservation := b.NextID()
	if len(cs) != 1 || len(reservation) != 1 || second <= first+idBlockSize {
		t.Errorf("first id %d, block size %d: after the rollback got id %d with %d changes, want a newly reserved block",
			first, idBlockSize, second, len(reservation))
	}
	if next, more := a.NextID(); next != first+1 || more != nil {
		t.Errorf("the other node assigned %d after %d", next, first)
	}
}

// A transient definition produces changes only in a cluster, where the other nodes need them.
func TestTransientDefinitionsAreChangesOnlyInCluster(t *testing.T) {
	mutate := func(s *State) (all []Change) {
		q := &Queue{ID: 2, VHost: "/", Name: "q", Exclusive: true}
		bd := &Binding{VHost: "/", Source: "x", Dest: "q"}
		all = append(s.PutExchange(&Exchange{ID: 1, VHost: "/", Name: "x", Kind: "fanout"}), s.PutQueue(q)...)
		cs, _ := s.PutBinding(bd)
		all = append(append(all, cs...), s.PauseQueue(q, Pause{Paused: true})...)
		_, cs = s.DeleteQueue(Name{"/", "q"})
		all = append(all, cs...)
		_, cs = s.DeleteExchange(Name{"/", "x"})
		return append(all, cs...)
	}
	if cs := mutate(New()); len(cs) > 0 {
		t.Errorf("a standalone node produced changes: %v", cs)
	}
	shared := New()
	shared.Clustered = true
	cs := mutate(shared)
	if len(cs) != 7 || slices.ContainsFunc(cs, func(c Change) bool { return !c.Transient }) {
		t.Errorf("got %v, want 7 transient changes", cs)
	}
}

// Compare must list new and changed definitions, and omit unchanged and nonexistent ones.
func TestCompareListsEdits(t *testing.T) {
	s := New()
	same := s.PutVHost(&VHost{Name: "/"})
	s.PutUser(&User{Name: "u"})
	old := s.Users["u"]
	now := &User{Name: "u", Tags: []string{"t"}}
	fresh := &GlobalParameter{"g", []byte("1")}
	cs := slices.Concat(putChanges(fresh), putChanges(&User{Name: "u"}), same, putChanges(now),
		[]Change{{Key: key(kindUser, "absent")}, {Key: []byte{kindUser}}})
	r, err := DecodeChanges(cs)
	if err != nil {
		t.Fatal(err)
	}
	edits, err := s.Compare(r)
	if want := []Edit{{old, now}, {nil, fresh}}; err != nil || !reflect.DeepEqual(edits, want) {
		t.Fatalf("got %+v, %v", edits, err)
	}
}

// Changes must decode to what was encoded, and a truncated change must be rejected.
func TestChangesRoundTrip(t *testing.T) {
	cs := append(putChanges(&VHost{Name: "/"}), Change{Key: []byte("k"), Transient: true},
		Change{Key: []byte("e"), Value: []byte{}})
	b := AppendChanges(nil, cs)
	if got, err := ParseChanges(b); err != nil || !reflect.DeepEqual(got, cs) {
		t.Fatalf("got %v, %v", got, err)
	}
	whole := 0
	for n := range len(b) {
		if got, err := ParseChanges(b[:n]); err == nil {
			whole += len(got)
		}
	}
	if whole != 3 { // one change in the first valid prefix, and two in the second
		t.Errorf("truncated inputs decoded to %d changes in total, want 3", whole)
	}
}

// FuzzParseChanges checks that any accepted input survives being encoded and parsed again.
func FuzzParseChanges(f *testing.F) {
	f.Add(AppendChanges(nil, append(putChanges(&VHost{Name: "/"}), Change{Key: []byte("k"), Transient: true})))
	f.Fuzz(func(t *testing.T, b []byte) {
		cs, err := ParseChanges(b)
		if err != nil {
			return
		}
		again, err := ParseChanges(AppendChanges(nil, cs))
		if err != nil || !reflect.DeepEqual(again, cs) {
			t.Fatalf("%v became %v, %v", cs, again, err)
		}
	})
}
