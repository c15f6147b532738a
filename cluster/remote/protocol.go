package remote

// Protocol2 is version 2 of the inter-node protocol. Frames and fields
// that were added with it are sent only to peers that speak it. Package broker/feature lists what
// needs a version on all members.
const Protocol2 = 2

// Protocol4 is the first version whose followers need no heartbeats while their Raft group is idle.
const Protocol4 = 4

// Protocol7 is the first version whose nodes read data format 8.
const Protocol7 = 7

// ProtocolOf returns the protocol version agreed with the node that a Sender reaches. The version
// can change between two sessions. A Sender within this process speaks the newest version.
func ProtocolOf(s Sender) int {
	if peer, ok := s.(interface{ Protocol() int }); ok {
		return peer.Protocol()
	}
	return Protocol7
}
