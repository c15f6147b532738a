package cluster

import "testing"

func TestScanGateOpensWhenTheViewChanges(t *testing.T) {
	p := &peer{id: 1, name: "n@1", up: true}
	n := &Node{peerTable: newPeerTable()}
	n.peersByName[p.name], n.protocols = p, map[uint64]int{}
	var g scanGate
	for name, change := range map[string]func(){
		"a queue changes":     func() { n.definitionChanges.Add(1) },
		"a node is suspect":   func() { p.suspect = true },
		"a node is down":      func() { p.up = false },
		"a node is upgraded":  func() { n.protocols[p.id]++ },
		"a node is forgotten": func() { n.forgottenIDs[p.id] = true },
		"a node joins":        func() { n.peersByName["n@2"] = &peer{id: 2} },
	} {
		g.isDue(n.view())
		g.suspend()
		for range 3 {
			if g.isDue(n.view()) {
				t.Fatalf("a scan is due before %s", name)
			}
		}
		if change(); !g.isDue(n.view()) {
			t.Errorf("no scan is due after %s", name)
		}
		if !g.isDue(n.view()) {
			t.Errorf("an unfinished scan is not repeated after %s", name)
		}
	}
}
