package gossip

import "time"

// Announce makes memberlist process an alive message about this node, as it does for every member
// that refutes a suspicion.
func (m *Members) Announce() error { return m.list.UpdateNode(time.Second) }
