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
