package meta

import (
	"slices"
	"testing"
)

func TestMovePhases(t *testing.T) {
	source, target := Replica{Node: 1, ID: 7, Moving: true, MoveTo: 2}, Replica{Node: 2, ID: 8, Added: true}
	pending, leaving, cancelled := source, source, target
	pending.Added, leaving.Leaving, cancelled.Leaving, cancelled.Lost = true, true, true, true
	s := New()
	s.Nodes[1], s.Nodes[2] = &Node{ID: 1}, &Node{ID: 2}
	for _, c := range []struct {
		replicas     []Replica
		phase        MovePhase
		host         uint64
		targetUsable bool
	}{
		{nil, "", 1, false},
		{[]Replica{pending}, MovePreparing, 1, false},
		{[]Replica{source}, MovePreparing, 1, false},
		{[]Replica{source, target}, MoveCopying, 1, false},
		{[]Replica{leaving, target}, MoveSwitching, 2, true},
		{[]Replica{target}, "", 2, true},
		{[]Replica{{Node: 1, ID: 7}, cancelled}, "", 1, false},
	} {
		q := &Queue{ID: 7, VHost: "/", Name: "q", Durable: true, Home: 1, Replicas: c.replicas}
		m, _ := q.Move()
		usable, _ := s.UsableReplicas(q, 2)
		if m.Phase != c.phase || q.Host() != c.host || !q.SingleCopy() || usable != c.targetUsable {
			t.Errorf("%+v: phase %q, host %d, single copy %v, target usable %v", c.replicas, m.Phase, q.Host(), q.SingleCopy(), usable)
		}
		changes, err := DecodeChanges(putChanges(q))
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.Collect(changes.Definitions())[0].(*Queue).Replicas; !slices.Equal(got, c.replicas) {
			t.Errorf("%+v was decoded as %+v", c.replicas, got)
		}
	}
	q := &Queue{ID: 7, Home: 1, Replicas: []Replica{pending}}
	s.PutQueue(q)
	if s.CompleteConversion(q); !slices.Equal(q.Replicas, []Replica{source}) {
		t.Errorf("the conversion ended with %+v", q.Replicas)
	}
}
