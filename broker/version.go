package broker

import "github.com/leveretmq/leveret/broker/feature"

// ClusterVersion is this node's view of the cluster version, the inter-node protocol that all members speak.
type ClusterVersion struct{ features *feature.Set }

// MixedCluster reports whether a member may still run the previous release. All code for the rolling upgrade asks it.
// It takes no lock, and never becomes true again. Nodes see the change at different times, so only writers may depend
// on it.
func (v *ClusterVersion) MixedCluster() bool { return !v.features.Supports(feature.Version8) }

// OlderNodes returns the members for which the cluster version waits.
func (v *ClusterVersion) OlderNodes() []string { return v.features.Outdated(feature.Version8) }
