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

// SubscriptionView is a snapshot of a subscription of an MQTT or STOMP client.
type SubscriptionView struct {
	Destination string // the MQTT topic filter, or the STOMP destination
	Queue       string // the queue that the client consumes it from
	ID          string // MQTT's subscription identifier, or STOMP's id header; may be empty
	AckMode     string // only for STOMP: auto, client or client-individual
	// The rest is only for MQTT.
	QoS                        byte
	NoLocal, RetainAsPublished bool
}

// STOMPView is the part of a ConnectionView that only STOMP has.
type STOMPView struct {
	SessionID string
	Version   string // such as "1.2"
	Implicit  bool   // the client has logged in without a CONNECT frame
}
