package broker

import (
	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
)

// ClusterVersion is this node's view of the cluster version, the inter-node protocol that all members speak.
type ClusterVersion struct{ features *feature.Set }

// MixedCluster reports whether a member may still run the previous release. All code for the rolling upgrade asks it.
// It takes no lock, and never becomes true again. Nodes see the change at different times, so only writers may depend
// on it.
func (v *ClusterVersion) MixedCluster() bool { return !v.features.Supports(feature.Version8) }

// OlderNodes returns the members for which the cluster version waits.
func (v *ClusterVersion) OlderNodes() []string { return v.features.Outdated(feature.Version8) }

// refuseNewSetting returns an *OutdatedNodesError while a member would not understand a setting. mu must be held.
func (v *ClusterVersion) refuseNewSetting(setting string) error {
	if nodes := v.features.OutdatedLocked(feature.Version8); v.MixedCluster() && len(nodes) > 0 {
		return &OutdatedNodesError{setting, nodes}
	}
	return nil
}

// OutdatedNodesError means that a setting was refused because a member may not support it.
type OutdatedNodesError struct {
	Key   string // the setting
	Nodes []string
}

// Error names the setting and the nodes.
func (e *OutdatedNodesError) Error() string { return feature.Refusal("'"+e.Key+"'", e.Nodes) }

// Unwrap returns the equivalent *Error of kind Invalid.
func (e *OutdatedNodesError) Unwrap() error { return invalidf("%s", e.Error()) }

// newFeatures connects the table of cluster features to the metadata and the cluster.
func newFeatures(top *topology, opt *Options, updates *updater) *feature.Set {
	o := feature.Options{Meta: top.meta, ReadLock: top.mu.RLocker(), Update: updates.applyChange,
		HasStateQueues: func() bool { return len(top.stateQueues()) > 0 }}
	if opt.MetadataLog != nil {
		o.OnCommit = updates.onCommit
	}
	if opt.Cluster != nil {
		o.OutdatedNodes = func(protocol int) []string { return opt.Cluster.OutdatedNodes(protocol) }
	}
	return feature.NewSet(o)
}

// useCompaction starts the compactors of all nodes if a definition with these flags needs them. mu must be held.
func useCompaction(features *feature.Set, flags meta.Flags) []meta.Change {
	if flags&meta.CompactionFlag == 0 {
		return nil
	}
	return features.RecordLocked(feature.Compaction)
}
