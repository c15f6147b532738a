// Package mqtttest is a raw MQTT 3.1, 3.1.1 and 5.0 client for tests. It sends exactly the packets that a test
// gives it, valid or not, and fails the test if the server sends an invalid one. It shares no code with the server's
// codec, so that the two check each other.
package mqtttest

import (
	"fmt"
	"strings"
)

// Version is the protocol level.
type Version byte

// The versions.
const (
	V31  Version = 3
	V311 Version = 4
	V5   Version = 5
)

// String returns the version as the specifications write it.
func (v Version) String() string {
	if v < V31 || v > V5 {
		return fmt.Sprint("level ", byte(v))
	}
	return []string{"3.1", "3.1.1", "5.0"}[v-V31]
}

// Type is the type of a packet.
type Type byte

// The packet types.
const (
	Connect Type = iota + 1
	Connack
	Publish
	Puback
	Pubrec
	Pubrel
	Pubcomp
	Subscribe
	Suback
	Unsubscribe
	Unsuback
	Pingreq
	Pingresp
	Disconnect
	Auth
)

// String returns the name of the type.
func (t Type) String() string {
	return strings.Fields(`RESERVED CONNECT CONNACK PUBLISH PUBACK PUBREC PUBREL PUBCOMP SUBSCRIBE SUBACK UNSUBSCRIBE
		UNSUBACK PINGREQ PINGRESP DISCONNECT AUTH`)[t&15]
}

// Packet is a packet of any type. Fields that the type or the version does not have are ignored.
type Packet struct {
	Type       Type
	ID         uint16 // the packet identifier
	Code       byte   // the reason code or return code
	Properties Properties

	// PUBLISH
	Topic, Payload string
	QoS            byte
	Retain, Dup    bool

	// CONNECT. An empty UserName or Password is not sent.
	ClientID, UserName, Password string
	CleanStart                   bool
	KeepAlive                    uint16
	Bridge                       bool    // sets the bit with which Mosquitto announces a bridge
	Will                         *Packet // with the fields of PUBLISH

	SessionPresent bool     // CONNACK
	Filters        []Filter // SUBSCRIBE and UNSUBSCRIBE
	Codes          []byte   // SUBACK and UNSUBACK
}

// Filter is a topic filter with its subscription options.
type Filter struct {
	Topic                      string
	QoS                        byte
	NoLocal, RetainAsPublished bool
	RetainHandling             byte
}

// String describes the packet for a test failure.
func (p Packet) String() string {
	s := p.Type.String()
	if p.Type == Publish {
		s += fmt.Sprintf(" %q %.60q qos=%d retain=%t dup=%t", p.Topic, p.Payload, p.QoS, p.Retain, p.Dup)
	} else {
		s += fmt.Sprintf(" code=0x%02X", p.Code)
	}
	if p.ID != 0 {
		s += fmt.Sprint(" id=", p.ID)
	}
	if len(p.Codes) > 0 {
		s += fmt.Sprintf(" codes=[% X]", p.Codes)
	}
	if p.SessionPresent {
		s += " session present"
	}
	if len(p.Properties) > 0 {
		s += fmt.Sprint(" ", p.Properties)
	}
	return s
}

func (t Type) flags() byte {
	if t == Pubrel || t == Subscribe || t == Unsubscribe {
		return 2
	}
	return 0
}
