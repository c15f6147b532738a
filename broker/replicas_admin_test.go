package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// Rebalancing must leave alone the replicas that an operator or a policy has placed, and those that
// are changing.
func TestLayoutOf(t *testing.T) {
	for name, c := range map[string]struct {
		replica               meta.Replica
		placement             Placement
		pinned, reconfiguring bool
	}{
		"default":          {},
		"ha-mode: exactly": {placement: Placement{Exact: true}},
		"ha-mode: nodes":   {placement: Placement{Exact: true, Nodes: []string{"rabbit@a"}}, pinned: true},
		"add_member":       {replica: meta.Replica{SetByOperator: true}, pinned: true},
		"leaving":          {replica: meta.Replica{Leaving: true}, reconfiguring: true},
		"moving":           {replica: meta.Replica{Moving: true}, reconfiguring: true},
		"lost":             {replica: meta.Replica{Lost: true}, reconfiguring: true},
	} {
		l := LayoutOf(&meta.Queue{Replicas: []meta.Replica{c.replica, {Node: 1}}}, c.placement)
		if l.Pinned != c.pinned || l.Reconfiguring != c.reconfiguring {
			t.Errorf("%s: got %+v", name, l)
		}
	}
}

// The list of shrunk nodes is stored as a global parameter, but is not one for users.
func TestShrunkNodesAreHidden(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.must(n.updates.administer(ctx, func() ([]meta.Change, error) {
		cs := n.Placer.markShrunk(7, true)
		if len(n.events.audit) > 0 {
			t.Errorf("the audit log has %q", n.events.audit)
		}
		return cs, nil
	}))
	if _, err := n.Parameters.GetGlobal(shrunkNodesParameter); kindOf(t, err) != NotFound ||
		len(n.Parameters.ListGlobal()) != 1 {
		t.Errorf("the parameter is visible: %v", n.Parameters.ListGlobal())
	}
	_, err := n.Parameters.PutGlobal(ctx, meta.GlobalParameter{Name: shrunkNodesParameter, Value: []byte("[1]")})
	if kindOf(t, err) != Refused || kindOf(t, n.Parameters.DeleteGlobal(ctx, shrunkNodesParameter)) != Refused {
		t.Error("a change of the parameter was not refused")
	}
	_, err = n.Import(ctx, []byte(`{"global_parameters":[{"name":"shrunk_cluster_nodes","value":[1]}]}`))
	if shrunk := n.Placer.ShrunkNodes(); err != nil || len(shrunk) != 1 || !shrunk[7] {
		t.Errorf("after an import, the shrunk nodes are %v; error: %v", shrunk, err)
	}
}
