package remote

// Protocol2 is the first inter-node protocol version after that of build bb65c89. Frames and fields
// that were added with it are sent only to peers that speak it.
const Protocol2 = 2

// Protocol3 is the first version whose nodes support work settings; see queue.IsWorkKey.
const Protocol3 = 3

// Protocol4 is the first version whose followers need no heartbeats while their Raft group is idle.
const Protocol4 = 4

// Protocol5 is the first version whose nodes support AMQP 1.0: envelopes, link credit, annotations and
// filter expressions. See broker.Session.CheckNativeMessages.
const Protocol5 = 5

// Protocol6 is the first version whose nodes support MQTT: its envelopes, sessions, takeover requests and
// retained messages. See broker.Session.CheckMQTT.
const Protocol6 = 6

// Protocol7 is the first version whose nodes read data format 8. See broker.ProtocolGate.
const Protocol7 = 7

// ProtocolOf returns the protocol version agreed with the node that a Sender reaches. The version
// can change between two sessions. A Sender within this process speaks the newest version.
func ProtocolOf(s Sender) int {
	if peer, ok := s.(interface{ Protocol() int }); ok {
		return peer.Protocol()
	}
	return Protocol7
}
