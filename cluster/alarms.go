package cluster

import "github.com/leveretmq/leveret/broker"

// sharedAlarms are the alarms that nodes report to each other. The index of an alarm is its bit in
// a kindAlarms frame.
var sharedAlarms = [...]broker.Alarm{broker.DiskAlarm, broker.MemoryAlarm}

// handleAlarms processes a kindAlarms frame. While any node has an alarm, publishers are blocked on
// all nodes.
func (n *Node) handleAlarms(p *peer, body []byte) {
	if len(body) != 1 {
		return
	}
	var all byte
	n.mu.Lock()
	p.alarms = body[0]
	for _, p := range n.peersByName {
		all |= p.alarms
	}
	n.mu.Unlock()
	n.replicas.SetMaintenance(p.id, body[0]&maintenanceBit != 0)
	for bit, a := range sharedAlarms {
		n.broker.Alarms.SetPeer(a, all>>bit&1 != 0)
	}
}

// sendAlarms sends this node's alarms and maintenance mode to a peer.
func (n *Node) sendAlarms(p *peer) {
	var all byte
	own := n.broker.Alarms.Local()
	for bit, a := range sharedAlarms {
		if own[a] {
			all |= 1 << bit
		}
	}
	if n.InMaintenance(n.NodeID()) {
		all |= maintenanceBit
	}
	// Without a session the frame is dropped. The next session starts with a new one.
	_ = p.Send(kindAlarms, func(dst []byte) []byte { return append(dst, all) })
}

// broadcastAlarms is called when an alarm or the maintenance mode of this node changes.
func (n *Node) broadcastAlarms() {
	for _, p := range n.peerList() {
		n.sendAlarms(p)
	}
}
