package broker

// Protocol says which totals count the messages of a client.
type Protocol uint8

// The protocols whose clients publish through a Publisher.
const (
	protocolAMQP091 Protocol = iota // also the broker's own publishers, such as shovels
	protocolAMQP10
	ProtocolMQTT31
	ProtocolMQTT311
	ProtocolMQTT5
	ProtocolSTOMP
	protocols // the number of protocols
)

// MQTTProtocols lists the versions of MQTT, oldest first.
var MQTTProtocols = [...]Protocol{ProtocolMQTT31, ProtocolMQTT311, ProtocolMQTT5}

// CountDropped counts QoS 0 messages that were dropped because their subscriber reads too slowly.
func (s *Session) CountDropped(p Protocol, n int) { s.b.totals.dropped[p].Add(uint64(n)) }

// Dropped returns the sum of Session.CountDropped since startup.
func (b *Broker) Dropped(p Protocol) uint64 { return b.totals.dropped[p].Load() }
