package broker

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// linkOriginParameter names the hidden global parameter that holds a linkOrigin.
const linkOriginParameter = "internal_link_origin"

// linkOrigin is the identity that a cluster had before its first restore from a cluster backup.
type linkOrigin struct {
	Cluster string            `json:"cluster"`
	Nodes   map[string]string `json:"nodes"` // the first name of each renamed node, by its current name
}

func originOf(s *meta.State) (o linkOrigin) {
	if p := s.GlobalParameters[linkOriginParameter]; p != nil && json.Unmarshal(p.Value, &o) == nil {
		return o
	}
	if p := s.GlobalParameters[clusterIDName]; p != nil {
		_ = json.Unmarshal(p.Value, &o.Cluster) // anything but a string is no ID
	}
	return o
}

// Origin returns the cluster ID and the node name from which shovels derive the names of their queues. A restore
// changes neither, so that a shovel finds its backlog again.
func (s *LinkStore) Origin() (cluster, node string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return originOf(s.meta).names(s.opt.NodeName)
}

func (o linkOrigin) names(current string) (cluster, node string) {
	return o.Cluster, cmp.Or(o.Nodes[current], current)
}

// CopyDefinitions turns s into the definitions of another cluster, whose nodes are renamed and have no addresses. The
// changes depend only on the arguments, so all members of a backup get the same. The warnings are for the operator.
func CopyDefinitions(s *meta.State, clusterID string, renames map[string]string) (cs []meta.Change, warnings []string) {
	put := func(name string, value any) {
		encoded, _ := json.Marshal(value) // strings cannot fail
		cs = append(cs, s.PutGlobalParameter(&meta.GlobalParameter{Name: name, Value: encoded})...)
	}
	before := originOf(s)
	origin := linkOrigin{before.Cluster, map[string]string{}}
	for name, first := range before.Nodes {
		if renames[name] == "" {
			origin.Nodes[name] = first
		}
	}
	for old, name := range renames {
		origin.Nodes[name] = cmp.Or(before.Nodes[old], old)
	}
	put(linkOriginParameter, origin)
	put(clusterIDName, clusterID)
	if s.LoginKey != "" { // a session of the copy must not be valid for the original
		cs = append(cs, s.PutLoginKey("")...)
	}
	if name := federatedNameAtRisk(s, renames); name != "" {
		put("cluster_name", name)
		warnings = append(warnings, fmt.Sprintf("the cluster keeps the name %q, because its federation queues on the "+
			"upstream brokers are named after it", name))
	}
	for _, id := range slices.Sorted(maps.Keys(s.Nodes)) {
		node := *s.Nodes[id]
		if node.Address = ""; !node.Forgotten {
			node.Name = cmp.Or(renames[node.Name], node.Name)
		}
		cs = append(cs, s.PutNode(&node)...)
	}
	return cs, append(warnings, policiesNaming(s, renames)...)
}

// federatedNameAtRisk returns the default of Nodes.ClusterName if renames would change it while federation uses it.
func federatedNameAtRisk(s *meta.State, renames map[string]string) string {
	federated := false
	for name := range s.Parameters {
		federated = federated || name.Component == ComponentUpstream
	}
	if !federated || s.GlobalParameters["cluster_name"] != nil {
		return ""
	}
	for old := range renames { // a standalone node does not store its name, and has at most one rename
		if founder := s.Nodes[0]; founder == nil || founder.Name == old {
			return old
		}
	}
	return ""
}

// policiesNaming returns a sorted warning for each former name of a node in a policy.
func policiesNaming(s *meta.State, renames map[string]string) (warnings []string) {
	for _, policy := range s.Policies {
		var definition map[string]any
		_ = json.Unmarshal(policy.Definition, &definition) // an invalid policy names no node
		var p Placement
		p.applyMirrorPolicy(definition)
		for _, old := range p.Nodes {
			if name := renames[old]; name != "" {
				warnings = append(warnings, fmt.Sprintf("policy %q in vhost %q names the node %q, which is now %q; "+
					"update its ha-params", policy.Name, policy.VHost, old, name))
			}
		}
	}
	slices.Sort(warnings)
	return warnings
}
