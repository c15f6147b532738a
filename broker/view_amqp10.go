package broker

// AMQP10Protocol is ConnectionView.Protocol for AMQP 1.0.
const AMQP10Protocol = "AMQP 1-0"

// AMQP10SessionView is a snapshot of an AMQP 1.0 session. The windows are in frames.
type AMQP10SessionView struct {
	HandleMax                                  uint32
	NextIncomingID, NextOutgoingID             uint32
	IncomingWindow                             uint32
	RemoteIncomingWindow, RemoteOutgoingWindow uint32
	Links                                      []AMQP10LinkView // sorted by handle
}

// AMQP10LinkView is a snapshot of an AMQP 1.0 link.
type AMQP10LinkView struct {
	Handle   uint32
	Name     string
	Incoming bool   // the client publishes on it
	Address  string // of the target if Incoming, and of the source otherwise; empty for the anonymous terminus
	Queue    string // the queue that an outgoing link consumes from
	// Management is set for a link of the management node, which neither publishes nor consumes.
	Management bool
	// SettleMode is the sender's settle mode: "unsettled", "settled" or "mixed".
	SettleMode            string
	MaxMessageSize        uint64 // 0 means no limit
	DeliveryCount, Credit uint32
	Unsettled             int            // unconfirmed publishes if Incoming, and unacknowledged deliveries otherwise
	Filters               []AMQP10Filter // the filters that are in effect
}

// AMQP10Filter is a filter of a link's source.
type AMQP10Filter struct {
	Name       string
	Descriptor any // a string or a uint64
	Value      any // a value of a message.Table
}
