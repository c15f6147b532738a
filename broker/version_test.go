package broker

import (
	"errors"
	"testing"
	"testing/synctest"
)

// olderCluster has members of the previous release.
type olderCluster struct {
	Cluster
	older []string
}

func (c *olderCluster) OlderNodes() []string { return c.older }

func TestClusterVersionWaitsForAllMembers(t *testing.T) {
	c := &olderCluster{older: []string{"old@host"}}
	m := newMember(t, true, func(o *Options) { c.Cluster, o.Cluster = o.Cluster, c })
	visible := len(m.Parameters.ListGlobal())
	m.must(errors.Join(m.Version.Raise(t.Context()), m.Version.Admit("old@host", previousVersion)))
	if !m.Version.MixedCluster() || m.meta.GlobalParameters["internal_protocol_7"] == nil {
		t.Error("the cluster version is not that of the older member")
	}
	c.older = nil
	m.must(errors.Join(m.Version.Raise(t.Context()), m.Version.Admit("new@host", currentVersion)))
	c.older = []string{"joining@host"} // it has not connected yet
	if m.Version.MixedCluster() || m.Version.OlderNodes() != nil || m.meta.GlobalParameters["internal_protocol_8"] == nil {
		t.Error("the cluster version has not risen")
	}
	const want = "the cluster uses inter-node protocol 8, which the version of old@host does not support: upgrade that node"
	if err := m.Version.Admit("old@host", previousVersion); err == nil || err.Error() != want {
		t.Errorf("an older node gets %v", err)
	}
	if got := m.Parameters.ListGlobal(); len(got) != visible {
		t.Errorf("users see %v", got)
	}
}

// An undecided change may commit, so it keeps older nodes out. It may also be rolled back, so nothing relies on it.
func TestUndecidedClusterVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		decide := r.metaLog.startUndecided(errNotCommitted, func() error { return r.Version.Raise(t.Context()) })
		if r.Version.Admit("old@host", previousVersion) == nil || !r.Version.MixedCluster() {
			t.Error("an older node is admitted, or the version applies before its commit")
		}
		if decide(); r.Version.Admit("old@host", previousVersion) != nil || !r.Version.MixedCluster() {
			t.Error("the version outlasts its rollback")
		}
	})
}

func TestSwitchStaysOnAndHidden(t *testing.T) {
	n := newNode(t)
	visible := len(n.Parameters.ListGlobal())
	if n.Transactions.IsOn() || n.Version.MixedCluster() {
		t.Error("a new standalone node uses transactions, or counts as a mixed cluster")
	}
	n.must(n.Transactions.TurnOn(t.Context()))
	if n.restart(); !n.Transactions.IsOn() || n.compacts.IsOn() || len(n.Parameters.ListGlobal()) != visible {
		t.Errorf("on: %v, global parameters: %v", n.Transactions.IsOn(), n.Parameters.ListGlobal())
	}
}
