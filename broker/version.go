package broker

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
)

// The cluster version is the inter-node protocol that all members speak. The metadata leader commits it, because a
// node's own sessions say nothing about a member that is down. It is stored as one hidden global parameter for each
// version, and never falls.
const (
	previousVersion  = 7 // that of the latest release
	currentVersion   = 8
	versionParameter = "internal_protocol_"
)

// ClusterVersion is this node's view of the cluster version.
type ClusterVersion struct {
	*topology
	opt     *Options
	updates *updater
	// committed differs from the metadata, which shows this node's changes while they can still be rolled back.
	committed atomic.Int32
}

// MixedCluster reports whether a member may still run the previous release. All code for the rolling upgrade asks it.
// It takes no lock, and never becomes true again. Nodes see the change at different times, so only writers may depend
// on it.
func (v *ClusterVersion) MixedCluster() bool {
	return v.committed.Load() < currentVersion && v.opt.MetadataLog != nil
}

// HasCurrentVersion reports whether metadata has the current cluster version, or is about to.
func HasCurrentVersion(m *meta.State) bool {
	return m.GlobalParameters[versionParameter+strconv.Itoa(currentVersion)] != nil
}

// noteCommitted must be called for each global parameter that is loaded or committed. mu must be held.
func (v *ClusterVersion) noteCommitted(parameter string) {
	if version, ok := parameterVersion(parameter); ok && version > int(v.committed.Load()) {
		v.committed.Store(int32(version))
	}
}

func parameterVersion(name string) (version int, ok bool) {
	number, ok := strings.CutPrefix(name, versionParameter)
	version, _ = strconv.Atoi(number)
	return version, ok && version >= previousVersion && version <= currentVersion
}

// OlderNodes returns the members for which the cluster version waits.
func (v *ClusterVersion) OlderNodes() []string {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.olderNodes()
}

// olderNodes has no result once the current version is proposed, because Admit then refuses a member that turns out
// to be older. mu must be held.
func (v *ClusterVersion) olderNodes() []string {
	if !v.MixedCluster() || HasCurrentVersion(v.meta) {
		return nil
	}
	return v.opt.Cluster.OlderNodes()
}

// attainable returns the version that all members speak. mu must be held.
func (v *ClusterVersion) attainable() int {
	if len(v.olderNodes()) > 0 {
		return previousVersion
	}
	return currentVersion
}

// Raise commits the version that all members speak, if that is higher than the cluster version. A node of the previous
// release waits for its own version's parameter, so none is left out.
func (v *ClusterVersion) Raise(ctx context.Context) error {
	v.mu.RLock()
	isDue := int(v.committed.Load()) < v.attainable()
	v.mu.RUnlock()
	if !isDue {
		return nil
	}
	return v.updates.applyChange(ctx, func() (cs []meta.Change, _ error) {
		for version, last := previousVersion, v.attainable(); version <= last; version++ {
			name := versionParameter + strconv.Itoa(version)
			if v.meta.GlobalParameters[name] == nil {
				cs = append(cs, v.meta.PutGlobalParameter(&meta.GlobalParameter{Name: name, Value: []byte("true")})...)
				v.updates.onCommit(func() { v.noteCommitted(name) })
			}
		}
		return cs, nil
	})
}

// Admit refuses a node whose protocol is below the cluster version.
func (v *ClusterVersion) Admit(node string, protocol int) error {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if protocol >= currentVersion || !HasCurrentVersion(v.meta) {
		return nil
	}
	return fmt.Errorf("the cluster uses inter-node protocol %d, which the version of %s does not support: "+
		"upgrade that node", currentVersion, node)
}

// refuseNewSetting returns an *OutdatedNodesError while a member would not understand a setting. mu must be held.
func (v *ClusterVersion) refuseNewSetting(setting string) error {
	if nodes := v.olderNodes(); len(nodes) > 0 {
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
func (e *OutdatedNodesError) Error() string {
	return "'" + e.Key + "' needs all cluster nodes to run a version that supports it; upgrade and start " +
		strings.Join(e.Nodes, ", ")
}

// Unwrap returns the equivalent *Error of kind Invalid.
func (e *OutdatedNodesError) Unwrap() error { return invalidf("%s", e.Error()) }
