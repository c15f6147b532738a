package meta

import (
	"maps"
	"reflect"
	"testing"
)

func TestNodeTags(t *testing.T) {
	s := New()
	for _, n := range []Node{
		{ID: 0, Name: "forgotten", Forgotten: true, PlacementTag: "old", Tags: map[string]string{"az": "x"}},
		{ID: 1, Name: "no default", StorageEpoch: 9, Tags: map[string]string{"az": "a", "rack": ""}},
		{ID: 3, Name: "overruled", PlacementTag: "rack"},
		{ID: 2, Name: "decides", PlacementTag: "az", Tags: map[string]string{"az": "b"}},
	} {
		if got := NodesIn(s.PutNode(&n)); !reflect.DeepEqual(got, []Node{n}) {
			t.Errorf("%+v was decoded as %+v", n, got)
		}
	}
	before := s.Zones(s.PlacementTag())
	s.DeleteNode(2)
	if !maps.Equal(before, Zones{1: "a", 2: "b"}) || s.PlacementTag() != "rack" || s.Zones("other") != nil {
		t.Errorf("the zones were %v, and the placement tag is now %q", before, s.PlacementTag())
	}
}
