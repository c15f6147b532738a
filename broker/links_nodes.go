package broker

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
)

// linkNodePrefix, followed by a node's ID, names the hidden global parameter that holds its LinkNodeRecord.
// A node without one is given no links.
const linkNodePrefix = "internal_link_node_"

// LinkNodeRecord says which links a cluster node can run. Its JSON keys are part of the data format.
type LinkNodeRecord struct {
	Shovel     bool `json:"shovel,omitempty"`     // the plugin is enabled
	Federation bool `json:"federation,omitempty"` // the plugin is enabled
	// Standby is set when the node is down. The node clears it once it has been stable for a while.
	Standby bool `json:"standby,omitempty"`
}

// LinkNode is a member of the cluster, as this node sees it.
type LinkNode struct {
	LinkNodeRecord
	ID               uint64
	Name             string
	Online, Draining bool
}

// Nodes returns the members of the cluster, or nil on a standalone node.
func (s *LinkStore) Nodes() (all []LinkNode) {
	if s.opt.MetadataLog == nil {
		return nil
	}
	for _, n := range s.nodes.List() {
		s.mu.RLock()
		r := s.linkNodeRecord(n.ID)
		s.mu.RUnlock()
		all = append(all, LinkNode{r, n.ID, n.Name, s.nodes.IsReachable(n.ID), s.opt.Cluster.InMaintenance(n.ID)})
	}
	return all
}

// UpdateNode changes the record of a cluster node.
func (s *LinkStore) UpdateNode(ctx context.Context, id uint64, update func(*LinkNodeRecord)) error {
	return s.updates.administer(ctx, func() ([]meta.Change, error) {
		old := s.linkNodeRecord(id)
		r := old
		if update(&r); r == old {
			return nil, nil
		}
		s.signal()
		return s.storeLinkNode(id, r), nil
	})
}

// storeLinkNode stores the record of a node. mu must be held.
func (s *LinkStore) storeLinkNode(id uint64, r LinkNodeRecord) []meta.Change {
	return s.meta.PutGlobalParameter(&meta.GlobalParameter{Name: linkNodeName(id), Value: mustJSON(r)})
}

func linkNodeName(id uint64) string { return linkNodePrefix + strconv.FormatUint(id, 10) }

// StaticPosition returns the stream position of one of this node's static shovels.
func (s *LinkStore) StaticPosition(key string) (position StreamPosition) {
	name := s.staticPositionName(key)
	s.mu.RLock()
	defer s.mu.RUnlock()
	if p := s.meta.GlobalParameters[name]; p != nil {
		_ = json.Unmarshal(p.Value, &position) // an unreadable position matches no source
	}
	return position
}

// SaveStaticPosition stores the result of StaticPosition.
func (s *LinkStore) SaveStaticPosition(ctx context.Context, key string, position StreamPosition) error {
	p := &meta.GlobalParameter{Name: s.staticPositionName(key), Value: mustJSON(position)}
	return s.updates.administer(ctx, func() ([]meta.Change, error) { return s.meta.PutGlobalParameter(p), nil })
}

// StaticNearLimit is LinkRecord.NearLimit for one of this node's static shovels.
func (s *LinkStore) StaticNearLimit(key string) bool {
	name := s.staticPositionName(key) + nearLimitSuffix
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.meta.GlobalParameters[name] != nil
}

// SetStaticNearLimit stores the result of StaticNearLimit.
func (s *LinkStore) SetStaticNearLimit(ctx context.Context, key string, near bool) error {
	name := s.staticPositionName(key) + nearLimitSuffix
	return s.updates.administer(ctx, func() ([]meta.Change, error) {
		if !near {
			return s.meta.DeleteGlobalParameter(name), nil
		}
		return s.meta.PutGlobalParameter(&meta.GlobalParameter{Name: name, Value: mustJSON(true)}), nil
	})
}

const nearLimitSuffix = "_near_limit"

// staticPositionName starts with linkNodePrefix, so the parameter is hidden too.
func (s *LinkStore) staticPositionName(key string) string {
	return linkNodeName(s.nodes.LocalID()) + "_" + key
}

// linkNodeRecord returns the record of a node. mu must be held.
func (s *LinkStore) linkNodeRecord(id uint64) (r LinkNodeRecord) {
	if p := s.meta.GlobalParameters[linkNodeName(id)]; p != nil {
		_ = json.Unmarshal(p.Value, &r) // a malformed record counts as none
	}
	return r
}

// SetFederation records whether the federation plugin is enabled on this node.
func (s *LinkStore) SetFederation(enabled bool) { s.federation.Store(enabled) }

// allowsFederationExchanges reports whether clients may declare exchange.FederationUpstream. Every member must have
// the plugin enabled. mu must be held.
func (s *LinkStore) allowsFederationExchanges() bool {
	for id, n := range s.meta.Nodes {
		if s.opt.MetadataLog != nil && id != s.nodes.LocalID() && !n.Forgotten && !s.linkNodeRecord(id).Federation {
			return false
		}
	}
	return s.federation.Load()
}

// QueueHost says where a queue runs.
type QueueHost struct {
	Exists     bool
	Stream     bool
	AutoDelete bool
	Node       string       // the node that hosts or leads the queue; empty during a leader election
	Local      *queue.Queue // the running queue if that is this node; another leadership term has another Queue
}

// QueueHost returns where a queue runs.
func (s *LinkStore) QueueHost(n meta.Name) QueueHost {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v := s.vhosts[n.VHost]
	if v == nil || v.queues[n.Name] == nil || s.nodes.isAbandoned(v.queues[n.Name]) {
		return QueueHost{}
	}
	q := v.queues[n.Name]
	h := QueueHost{Exists: true, Stream: q.IsStream(), AutoDelete: q.def.AutoDelete, Node: s.opt.NodeName,
		Local: q.localQueue()}
	if s.opt.MetadataLog != nil {
		h.Node = s.nodes.leaderNameLocked(q.def)
	}
	return h
}

// LimitedGroups returns the group-by of a queue that limits the length of its message groups, or "".
func (s *LinkStore) LimitedGroups(n meta.Name) selector.Selector {
	if w := s.QueueSettings(n).Work; w != nil && w.GroupMaxLength > 0 {
		return w.GroupBy
	}
	return ""
}

// QueueSettings returns the effective settings of a queue on any node. They are zero if it does not exist.
func (s *LinkStore) QueueSettings(n meta.Name) queue.Settings {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v := s.vhosts[n.VHost]; v != nil && v.queues[n.Name] != nil {
		q := v.queues[n.Name]
		args, _ := argumentsOf(q.def) // the declaration has checked them
		return args.WithPolicy(q.applied.settings())
	}
	return queue.Settings{}
}
