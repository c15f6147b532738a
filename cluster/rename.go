package cluster

import (
	"context"
	"fmt"

	"github.com/leveretmq/leveret/broker/meta"
)

// A node's identity is the node ID on its disk, but other members dial it by name. A node may
// therefore change its name only if it is the only member, or abandons the others with force_boot
// --alone.

// checkName returns an error if the node may not start under name.
func (s *storedState) checkName(name string, alone bool) error {
	own := s.definitions.Nodes[s.nodeID]
	if s.clusterID == "" || own == nil || own.Forgotten || own.Name == name {
		return nil
	}
	others, taken := 0, false
	for _, n := range s.nodes {
		if !n.Forgotten && n.ID != s.nodeID {
			others, taken = others+1, taken || n.Name == name
		}
	}
	switch {
	case taken && !s.hasAppliedIndex: // Salvaged metadata may have a wrong node ID, which adoptNewEpoch corrects.
		return nil
	case taken:
		return fmt.Errorf("the data directory belongs to cluster node %s, but the configured name %s is that of another member: mount that member's data directory, or set node_name = %[1]s", own.Name, name)
	case others > 0 && !alone:
		return fmt.Errorf("the data directory belongs to cluster node %s, but the configured name is %s: set node_name = %[1]s, or, if all other nodes are permanently lost, run force_boot --alone to continue under the new name", own.Name, name)
	}
	return nil
}

// isSelf reports whether def describes this node, possibly under its former name.
func (n *Node) isSelf(def meta.Node) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return def.Name == n.opt.Name || def.Name == n.formerName && def.ID == n.self.nodeID
}

// formerName returns the node's stored name if it is being renamed to name, and "" otherwise.
// checkName must have allowed the change.
func (s *storedState) formerName(name string) string {
	for _, n := range s.nodes {
		if n.Name == name && !n.Forgotten {
			return ""
		}
	}
	if own := s.definitions.Nodes[s.nodeID]; s.clusterID != "" && own != nil {
		return own.Name
	}
	return ""
}

// adoptName stores the node's new name in the definitions, if it was renamed.
func (n *Node) adoptName(ctx context.Context) error {
	if n.formerName == "" {
		return nil
	}
	n.opt.Logger.Warn("this node was renamed; it keeps its data under the new name", "former", n.formerName,
		"node", n.opt.Name)
	return n.broker.Nodes.Rename(ctx, n.NodeID(), n.opt.Name, n.opt.Address)
}
