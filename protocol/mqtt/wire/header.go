// Package wire decodes the packets that an MQTT 3.1, 3.1.1 or 5.0 client sends, and encodes those that a server sends,
// except PUBLISH, which the front end assembles from its parts.
//
// Decoders take the body of one complete packet and return errors of type *Error. ParsePublish aliases its input;
// neither it nor ParseAck allocates. Comments cite the normative statements of 5.0 unless they name a version.
package wire

import "strconv"

// Version is the protocol level in CONNECT.
type Version byte

// The supported versions.
const (
	V31  Version = 3
	V311 Version = 4
	V5   Version = 5
)

// String returns the version as the specifications write it.
func (v Version) String() string {
	switch v {
	case V31:
		return "3.1"
	case V311:
		return "3.1.1"
	case V5:
		return "5.0"
	}
	return "level " + strconv.Itoa(int(v))
}

// Type is the type of a packet.
type Type byte

// The packet types.
const (
	TypeConnect Type = iota + 1
	TypeConnack
	TypePublish
	TypePuback
	TypePubrec
	TypePubrel
	TypePubcomp
	TypeSubscribe
	TypeSuback
	TypeUnsubscribe
	TypeUnsuback
	TypePingreq
	TypePingresp
	TypeDisconnect
	TypeAuth
)

var typeNames = [...]string{"", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBSCRIBE",
	"SUBACK", "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH"}

// String returns the name of the packet type in capitals.
func (t Type) String() string {
	if t < TypeConnect || t > TypeAuth {
		return "packet type " + strconv.Itoa(int(t))
	}
	return typeNames[t]
}

// flags returns the fixed flags of any type but PUBLISH.
func (t Type) flags() byte {
	if t == TypePubrel || t == TypeSubscribe || t == TypeUnsubscribe {
		return 2
	}
	return 0
}

// The flags of PUBLISH. The QoS is in the two bits between them.
const (
	FlagRetain = 1
	FlagDup    = 8
)

// MaxRemaining is the largest variable byte integer, and so the size of the largest packet body.
const MaxRemaining = 1<<28 - 1

// Header is the fixed header of a packet.
type Header struct {
	Type      Type
	Flags     byte
	Size      int // bytes of the fixed header, 2 to 5
	Remaining int // bytes of the body
}

// ParseHeader decodes the fixed header at the start of b. complete reports whether b holds all of the header; the
// body may still be missing.
func ParseHeader(b []byte) (h Header, complete bool, err error) {
	if len(b) < 2 {
		return Header{}, false, nil
	}
	if b[0]>>4 == 0 {
		return Header{}, false, Errorf(MalformedPacket, "packet type 0 is reserved")
	}
	n, size := varint(b[1:])
	if size < 0 {
		return Header{}, false, Errorf(MalformedPacket, "the remaining length has more than 4 bytes")
	}
	if size == 0 {
		return Header{}, false, nil
	}
	return Header{Type: Type(b[0] >> 4), Flags: b[0] & 15, Size: 1 + size, Remaining: n}, true, nil
}

// CheckFlags checks the parts of a fixed header that depend on the type and the version.
func CheckFlags(h Header, v Version) error {
	switch {
	case v == V5 && h.Size > 1+VarintSize(h.Remaining): // MQTT-1.5.5-1; earlier versions allow padding
		return Errorf(MalformedPacket, "the remaining length of %v is not in its shortest form", h.Type)
	case h.Type == TypePublish:
		return checkPublishFlags(h.Flags, v)
	case h.Type == TypeAuth && v != V5:
		return Errorf(MalformedPacket, "packet type 15 is reserved in MQTT %v", v)
	case h.Type == TypePingreq && h.Remaining != 0:
		return Errorf(MalformedPacket, "PINGREQ has a body")
	case v != V31 && h.Flags != h.Type.flags(): // 3.1 sets DUP on any packet that it resends, and reserves nothing
		return Errorf(MalformedPacket, "%v has the flags %04b, expected %04b", h.Type, h.Flags, h.Type.flags())
	}
	return nil
}

func checkPublishFlags(flags byte, v Version) error {
	switch qos := flags >> 1 & 3; {
	case qos == 3:
		return Errorf(MalformedPacket, "PUBLISH has QoS 3")
	case qos == 0 && flags&FlagDup != 0 && v != V31:
		return Errorf(MalformedPacket, "PUBLISH with QoS 0 has the DUP flag")
	}
	return nil
}

// varint decodes a variable byte integer. size is 0 if b ends within it, and -1 if it is too long.
func varint(b []byte) (n, size int) {
	for i, c := range b {
		n |= int(c&127) << (7 * i)
		if c < 128 {
			return n, i + 1
		}
		if i == 3 {
			return 0, -1
		}
	}
	return 0, 0
}

// AppendVarint appends n, which is between 0 and MaxRemaining, as a variable byte integer.
func AppendVarint(dst []byte, n int) []byte {
	for ; n > 127; n >>= 7 {
		dst = append(dst, byte(n)|128)
	}
	return append(dst, byte(n))
}

// VarintSize returns how many bytes AppendVarint appends for n.
func VarintSize(n int) int {
	switch {
	case n < 1<<7:
		return 1
	case n < 1<<14:
		return 2
	case n < 1<<21:
		return 3
	}
	return 4
}
