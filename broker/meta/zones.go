package meta

import (
	"maps"
	"slices"
)

// Zones has the value of one node tag for each node, by ID. The nodes without the tag form the zone "", so all nodes
// of a nil map are in one zone. A Zones is never modified.
type Zones map[uint64]string

// Count returns how many of the nodes are in a zone.
func (z Zones) Count(nodes []uint64, zone string) (n int) {
	for _, node := range nodes {
		if z[node] == zone {
			n++
		}
	}
	return n
}

// Critical returns a zone without which the voters have no majority, or false if there is none.
func (z Zones) Critical(voters []uint64) (zone string, found bool) {
	for _, node := range voters {
		if 2*z.Count(voters, z[node]) >= len(voters) {
			return z[node], true
		}
	}
	return "", false
}

// Zones returns the zones that a node tag defines, or nil if no member has the tag.
func (s *State) Zones(tag string) Zones { return s.zones[tag] }

// PlacementTag returns the default placement tag, or "". The member with the lowest ID that sets one decides.
func (s *State) PlacementTag() string { return s.placementTag }

// indexZones must be called when a node has changed. It builds new maps, because callers keep the old ones.
func (s *State) indexZones() {
	s.zones, s.placementTag = map[string]Zones{}, ""
	for _, id := range slices.Sorted(maps.Keys(s.Nodes)) {
		n := s.Nodes[id]
		if n.Forgotten {
			continue
		}
		if s.placementTag == "" {
			s.placementTag = n.PlacementTag
		}
		for tag, zone := range n.Tags {
			if s.zones[tag] == nil {
				s.zones[tag] = Zones{}
			}
			s.zones[tag][id] = zone
		}
	}
}

// stringMap codes a map as a list of alternating keys and values, sorted by key.
func (c *coder) stringMap(m *map[string]string) {
	var pairs []string
	for _, k := range slices.Sorted(maps.Keys(*m)) {
		pairs = append(pairs, k, (*m)[k])
	}
	if c.stringList(&pairs); !c.reading || len(pairs) == 0 {
		return
	}
	if len(pairs)%2 != 0 {
		c.failed, c.b = true, nil
		return
	}
	*m = map[string]string{}
	for pair := range slices.Chunk(pairs, 2) {
		(*m)[pair[0]] = pair[1]
	}
}
