package wire

import (
	"bytes"
	"math"
)

// Connect is a CONNECT packet. It owns its memory.
type Connect struct {
	Version                      Version
	Bridge                       bool   // the client is a broker that forwards messages; see bridgeBit
	CleanStart                   bool   // Clean Session before 5.0
	KeepAlive                    uint16 // seconds; 0 = none
	ClientID, UserName, Password string
	HasUserName, HasPassword     bool
	Will                         *Will

	// The properties of 5.0, or their defaults.
	SessionExpiry      uint32 // seconds
	ReceiveMaximum     uint16
	MaxPacketSize      uint32 // 0 = none
	TopicAliasMaximum  uint16
	RequestProblemInfo bool
	AuthMethod         string
	HasAuthMethod      bool
	UserProperties     [][2]string
}

// Will is the will message of a CONNECT packet.
type Will struct {
	Topic, Payload []byte
	Properties     []byte // as in Publish, without the will delay interval
	QoS            byte
	Retain         bool
	Delay          uint32 // seconds
}

// The connect flags.
const (
	connectReserved   = 0x01
	connectCleanStart = 0x02
	connectWill       = 0x04
	connectWillQoS    = 0x18
	connectWillRetain = 0x20
	connectPassword   = 0x40
	connectUserName   = 0x80
)

// ParseConnect decodes the body of a CONNECT packet into c. If the packet names a supported version, c.Version is
// set even on error, so that the caller can refuse the connection in that version; otherwise it is 0.
func ParseConnect(body []byte, c *Connect) error {
	*c = Connect{ReceiveMaximum: math.MaxUint16, RequestProblemInfo: true}
	r := reader{b: body, packet: TypeConnect}
	c.Version, c.Bridge = r.version()
	flags := r.connectFlags(c.Version)
	c.CleanStart = flags&connectCleanStart != 0
	c.KeepAlive = r.uint16("keep alive")
	if c.Version == V5 {
		r.connectProperties(c)
	}
	c.ClientID = string(r.text("client identifier"))
	if flags&connectWill != 0 {
		c.Will = r.will(flags, c.Version)
	}
	// In 3.1 the end of the packet overrides the user name and password flags.
	if flags&connectUserName != 0 && (c.Version != V31 || len(r.b) > 0) {
		c.UserName, c.HasUserName = string(r.text("user name")), true
	}
	if flags&connectPassword != 0 && (c.Version != V31 || len(r.b) > 0) {
		c.Password, c.HasPassword = string(r.binary("password")), true
	}
	return r.end()
}

// bridgeBit is set in the protocol level by the bridges of Mosquitto and other brokers. It is not in the specification,
// and MQTT 5.0 has subscription options instead.
const bridgeBit = 0x80

func (r *reader) version() (_ Version, bridge bool) {
	name, v := string(r.binary("protocol name")), Version(r.uint8("protocol level"))
	switch {
	case name == "MQTT" && (v == V311 || v == V5), name == "MQIsdp" && v == V31:
		return v, false
	case name == "MQTT" && v == V311|bridgeBit, name == "MQIsdp" && v == V31|bridgeBit:
		return v &^ bridgeBit, true
	case name == "MQTT" || name == "MQIsdp":
		r.fail(UnsupportedProtocolVersion, "protocol %s level %d is not supported; use MQTT 3.1, 3.1.1 or 5.0", name, v)
	default:
		r.fail(MalformedPacket, "the protocol name is '%.16s', expected 'MQTT' or 'MQIsdp'", name)
	}
	return 0, false
}

func (r *reader) connectFlags(v Version) byte {
	flags := r.uint8("connect flags field")
	switch {
	case flags&connectWill != 0 && flags&connectWillQoS == connectWillQoS:
		r.fail(MalformedPacket, "the will has QoS 3")
	case v == V31: // has none of the following rules
	case flags&connectReserved != 0:
		r.fail(MalformedPacket, "the reserved connect flag is set")
	case flags&connectWill == 0 && flags&(connectWillQoS|connectWillRetain) != 0:
		r.fail(MalformedPacket, "will QoS or will retain is set without a will")
	case v == V311 && flags&(connectUserName|connectPassword) == connectPassword:
		r.fail(MalformedPacket, "there is a password without a user name")
	}
	return flags
}

func (r *reader) connectProperties(c *Connect) {
	p := r.properties(inConnect)
	for p.next() {
		switch p.id {
		case PropSessionExpiry:
			c.SessionExpiry = p.number
		case PropReceiveMaximum:
			c.ReceiveMaximum = uint16(p.number)
		case PropMaxPacketSize:
			c.MaxPacketSize = p.number
		case PropTopicAliasMaximum:
			c.TopicAliasMaximum = uint16(p.number)
		case PropRequestProblemInfo:
			c.RequestProblemInfo = p.number == 1
		case PropAuthMethod:
			c.AuthMethod, c.HasAuthMethod = string(p.value), true
		case PropUserProperty:
			c.UserProperties = append(c.UserProperties, [2]string{string(p.name), string(p.value)})
		}
	}
	r.finish(&p)
	if p.seen.has(PropAuthData) && !c.HasAuthMethod {
		r.fail(ProtocolError, "there is authentication data without an authentication method")
	}
}

func (r *reader) will(flags byte, v Version) *Will {
	w := &Will{QoS: flags & connectWillQoS >> 3, Retain: flags&connectWillRetain != 0}
	if v == V5 {
		p := r.properties(inWill)
		w.Properties = appendWithout(nil, p.b, inWill, PropWillDelay)
		for p.next() {
			if p.id == PropWillDelay {
				w.Delay = p.number
			}
		}
		r.finish(&p)
	}
	w.Topic = bytes.Clone(r.text("will topic"))
	if len(w.Topic) == 0 || hasWildcard(w.Topic) {
		r.fail(TopicNameInvalid, "the will topic is empty or contains a wildcard")
	}
	w.Payload = bytes.Clone(r.binary("will payload"))
	return w
}

// Disconnect is a DISCONNECT packet from a client.
type Disconnect struct {
	Code             Code
	SessionExpiry    uint32 // seconds
	HasSessionExpiry bool
}

// ParseDisconnect decodes the body of a DISCONNECT packet.
func ParseDisconnect(body []byte, v Version) (d Disconnect, err error) {
	r := reader{b: body, packet: TypeDisconnect}
	if v == V5 && len(r.b) > 0 {
		d.Code = Code(r.uint8("reason code"))
	}
	if v == V5 && len(r.b) > 0 {
		p := r.properties(inDisconnect)
		for p.next() {
			if p.id == PropSessionExpiry {
				d.SessionExpiry, d.HasSessionExpiry = p.number, true
			}
		}
		r.finish(&p)
	}
	return d, r.end()
}
