package mgmt

import (
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// minZones is the number of zones from which a majority can survive the loss of any one.
const minZones = 3

// zoneFindings returns the problems of zone-aware placement. They follow from the metadata, so every node reports the
// same ones.
func zoneFindings(nodes []meta.Node, defaultTag string, risks map[string]map[string]broker.ZoneRisk) (all []finding) {
	add := func(code, tag, zone, text, fix string, evidence ...field) {
		f := nodeFinding(code, text, fix, append(object{{"tag", tag}}, evidence...))
		f.key, f.access = tag+"\x00"+zone, accessMonitor
		all = append(all, f)
	}
	var differing []string
	for _, n := range nodes {
		if n.PlacementTag != defaultTag {
			differing = append(differing, n.Name)
		}
	}
	if differing != nil {
		add("zone_tag_mismatch", defaultTag, "", fmt.Sprintf("the default placement tag is %q, but these nodes set "+
			"another or none: %s", defaultTag, strings.Join(differing, ", ")),
			"set the same quorum_queue.member_placement_tag on all nodes, and restart the changed ones", field{"nodes", differing})
	}
	for tag, byZone := range risks {
		zones := nodesByZone(nodes, tag)
		if untagged := zones[""]; untagged != nil {
			add("zone_tag_missing", tag, "", fmt.Sprintf("these nodes lack the placement tag %q, and count as one zone: %s",
				tag, strings.Join(untagged, ", ")),
				"add the tag to node_tags on each node and restart it, or correct the placement tag", field{"nodes", untagged})
		}
		if len(zones) < minZones { // every queue is at risk, and no move would help
			add("too_few_zones", tag, "", fmt.Sprintf("the placement tag %q has %d of the %d zones that a quorum needs to "+
				"survive the loss of any one", tag, len(zones), minZones),
				"add nodes in further zones", field{"zones", len(zones)})
			continue
		}
		for zone, r := range byZone {
			add("zone_has_majority", tag, zone, fmt.Sprintf("zone %q of the tag %q has at least half of the voters of %s",
				zone, tag, describeRisk(r)),
				"start all nodes, and wait for the automatic repair or run `leveret queues spread_replicas`. If that moves "+
					"nothing, use three replicas, add nodes to the other zones, or move the replicas that you have placed by name",
				field{"zone", zone}, field{"metadata", r.Metadata}, field{"queues", r.Queues})
		}
	}
	return all
}

func describeRisk(r broker.ZoneRisk) string {
	var parts []string
	if r.Metadata {
		parts = append(parts, "the metadata store")
	}
	if r.Queues > 0 {
		parts = append(parts, fmt.Sprintf("queue %q in virtual host %q", r.First.Name, r.First.VHost))
	}
	if r.Queues > 1 {
		parts = append(parts, fmt.Sprint(r.Queues-1, " more"))
	}
	return strings.Join(parts, " and ")
}

// hasMajorityWithout reports whether most voters of the metadata Raft group are on other nodes. Counting all nodes
// would be wrong, because a zone can have most of the nodes and only one voter.
func (s *Server) hasMajorityWithout(unreachable []string) bool {
	voters, left := s.opt.Broker.Nodes.MetadataVoters(), 0
	if len(voters) == 0 {
		return 2*len(unreachable) <= len(s.peerNames())
	}
	for _, n := range s.opt.Broker.Nodes.List() {
		if slices.Contains(voters, n.ID) && !slices.Contains(unreachable, n.Name) {
			left++
		}
	}
	return 2*left > len(voters)
}
