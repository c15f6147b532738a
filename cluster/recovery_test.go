package cluster

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// Node 1 of three was restored from a backup at index 10, and forced to start.
func TestRecoveryPlan(t *testing.T) {
	members := []meta.Node{{ID: 0, Name: "a"}, {ID: 1, Name: "b"}, {ID: 2, Name: "c"}}
	restored := func(index uint64) recoveryState { return recoveryState{Forced: true, Index: index, Members: members} }
	for name, c := range map[string]struct {
		others map[uint64]recoveryState
		step   recoveryStep
		waits  string
	}{
		"newest":                   {others: map[uint64]recoveryState{0: restored(9), 2: restored(10)}, step: startLog},
		"a lower node ID ties":     {others: map[uint64]recoveryState{0: restored(10), 2: restored(9)}, step: joinLog},
		"another is newer":         {others: map[uint64]recoveryState{0: restored(9), 2: restored(11)}, step: joinLog},
		"another has started":      {others: map[uint64]recoveryState{0: {Forced: true, Intact: true, Index: 1 << 16}, 2: restored(9)}, step: followLog},
		"a minority is intact":     {others: map[uint64]recoveryState{2: {Intact: true, Index: 10}}, step: followLog},
		"the intact node is older": {others: map[uint64]recoveryState{2: {Intact: true, Index: 9}}, waits: "older definitions"},
		"a majority is intact":     {others: map[uint64]recoveryState{0: {Intact: true}, 2: {Intact: true}}, step: resynchronize},
		"most voters are intact":   {others: map[uint64]recoveryState{0: {Intact: true, Voters: []uint64{0, 1, 2}}, 2: {Intact: true}}, step: resynchronize},
		"too few voters":           {others: map[uint64]recoveryState{0: {Intact: true, Index: 10, Voters: []uint64{0, 1}}, 2: {Intact: true}}, step: followLog},
		"one is down":              {others: map[uint64]recoveryState{0: restored(9)}, waits: "restore c"},
		"one is not forced":        {others: map[uint64]recoveryState{0: {Index: 9, Members: members}, 2: restored(9)}, waits: "restore a"},
		"the members have changed": {others: map[uint64]recoveryState{0: {Forced: true, Members: members[:2]}, 2: restored(9)}, waits: "members changed"},
	} {
		for nodeID, s := range c.others {
			s.NodeID = nodeID
			c.others[nodeID] = s
		}
		own := restored(10)
		own.NodeID = 1
		if step, err := own.plan(c.others); step != c.step || (err == nil) != (c.waits == "") ||
			err != nil && !strings.Contains(err.Error(), c.waits) {
			t.Errorf("%s: step %d, %v", name, step, err)
		}
	}
}
