package wire

import (
	"encoding/binary"
	"slices"
	"strings"
)

// MaxReason is the most bytes of a reason string that the encoders send.
const MaxReason = 1024

// Connack is a CONNACK packet. Before 5.0 only SessionPresent and Code are sent. Zero values are not sent.
type Connack struct {
	SessionPresent                    bool
	Code                              Code
	Reason, AssignedClientID          string
	SessionExpiry                     uint32
	HasSessionExpiry                  bool
	ReceiveMaximum, TopicAliasMaximum uint16
	MaxPacketSize                     uint32
}

// AppendConnack appends a CONNACK packet. Version 0 is answered like 3.1.1. Before 5.0 it appends nothing for an
// invalid CONNECT packet, which must not be answered (3.1.1: MQTT-3.1.4-1).
func AppendConnack(dst []byte, v Version, c *Connack) []byte {
	var flags byte
	if c.SessionPresent && c.Code == Success && v != V31 {
		flags = 1
	}
	if v != V5 {
		code, ok := returnCode(c.Code)
		if !ok {
			return dst
		}
		return append(dst, byte(TypeConnack)<<4, 2, flags, code)
	}
	dst = append(dst, byte(TypeConnack)<<4)
	body := len(dst)
	dst = append(dst, flags, byte(connackCode(c.Code)))
	properties := len(dst)
	if c.HasSessionExpiry {
		dst = binary.BigEndian.AppendUint32(append(dst, PropSessionExpiry), c.SessionExpiry)
	}
	if c.ReceiveMaximum != 0 {
		dst = binary.BigEndian.AppendUint16(append(dst, PropReceiveMaximum), c.ReceiveMaximum)
	}
	if c.TopicAliasMaximum != 0 {
		dst = binary.BigEndian.AppendUint16(append(dst, PropTopicAliasMaximum), c.TopicAliasMaximum)
	}
	if c.MaxPacketSize != 0 {
		dst = binary.BigEndian.AppendUint32(append(dst, PropMaxPacketSize), c.MaxPacketSize)
	}
	dst = appendStringProperty(dst, PropAssignedClientID, c.AssignedClientID)
	dst = appendReason(dst, c.Reason)
	return insertLength(insertLength(dst, properties), body)
}

// returnCode translates a reason code to a CONNACK return code of 3.1 and 3.1.1.
func returnCode(c Code) (code byte, ok bool) {
	switch c {
	case Success:
		return 0, true
	case UnsupportedProtocolVersion:
		return 1, true
	case ClientIDNotValid:
		return 2, true
	case BadUserNameOrPassword:
		return 4, true
	case NotAuthorized, Banned, QuotaExceeded: // RabbitMQ answers 5 at a connection limit
		return 5, true
	case MalformedPacket, ProtocolError, TopicNameInvalid, PacketTooLarge:
		return 0, false
	}
	return 3, true // server unavailable
}

// connackCode replaces a code that CONNACK cannot carry (MQTT-3.2.2-8).
func connackCode(c Code) Code {
	if c == ServerShuttingDown || c == AdministrativeAction || c == SessionTakenOver {
		return ServerUnavailable
	}
	return carried(c, connackFailures)
}

// AppendAck appends a PUBACK, PUBREC, PUBREL or PUBCOMP packet. Before 5.0 the code is not sent.
func AppendAck(dst []byte, v Version, t Type, id uint16, code Code) []byte {
	first := byte(t)<<4 | t.flags()
	if v != V5 || code == Success {
		return append(dst, first, 2, byte(id>>8), byte(id))
	}
	if t == TypePuback || t == TypePubrec {
		code = carried(code, publishFailures)
	}
	return append(dst, first, 3, byte(id>>8), byte(id), byte(code))
}

// AppendSuback appends a SUBACK packet. A failure that SUBACK cannot carry, which before 5.0 is any, becomes 0x80.
func AppendSuback(dst []byte, v Version, id uint16, codes []Code) []byte {
	dst = appendListHeader(dst, v, TypeSuback, id, len(codes))
	for _, c := range codes {
		if c.Failed() && v != V5 {
			c = UnspecifiedError
		}
		dst = append(dst, byte(carried(c, subackFailures)))
	}
	return dst
}

// AppendUnsuback appends an UNSUBACK packet. Before 5.0 the codes are not sent. A failure that UNSUBACK cannot carry
// becomes 0x80.
func AppendUnsuback(dst []byte, v Version, id uint16, codes []Code) []byte {
	if v != V5 {
		codes = nil
	}
	dst = appendListHeader(dst, v, TypeUnsuback, id, len(codes))
	for _, c := range codes {
		dst = append(dst, byte(carried(c, unsubackFailures)))
	}
	return dst
}

// carried replaces a failure that is not among those of a packet type, because strict clients would reject the packet.
func carried(c Code, failures []Code) Code {
	if c.Failed() && !slices.Contains(failures, c) {
		return UnspecifiedError
	}
	return c
}

// The specific failures that the packet types can carry.
var (
	connackFailures = []Code{MalformedPacket, ProtocolError, ImplementationSpecificError, UnsupportedProtocolVersion,
		ClientIDNotValid, BadUserNameOrPassword, NotAuthorized, ServerUnavailable, ServerBusy, Banned,
		BadAuthenticationMethod, TopicNameInvalid, PacketTooLarge, QuotaExceeded, PayloadFormatInvalid,
		RetainNotSupported, QoSNotSupported, UseAnotherServer, ServerMoved, ConnectionRateExceeded}
	publishFailures = []Code{ImplementationSpecificError, NotAuthorized, TopicNameInvalid, PacketIDInUse, QuotaExceeded,
		PayloadFormatInvalid}
	subackFailures = []Code{ImplementationSpecificError, NotAuthorized, TopicFilterInvalid, PacketIDInUse,
		QuotaExceeded, SharedSubscriptionsNotSupported, SubscriptionIDsNotSupported, WildcardSubscriptionsNotSupported}
	unsubackFailures = []Code{ImplementationSpecificError, NotAuthorized, TopicFilterInvalid, PacketIDInUse}
)

// appendListHeader appends all of a SUBACK or UNSUBACK packet that precedes its n codes.
func appendListHeader(dst []byte, v Version, t Type, id uint16, n int) []byte {
	dst = append(dst, byte(t)<<4)
	if v == V5 {
		return append(AppendVarint(dst, 3+n), byte(id>>8), byte(id), 0)
	}
	return append(AppendVarint(dst, 2+n), byte(id>>8), byte(id))
}

// AppendDisconnect appends a DISCONNECT packet of 5.0; in earlier versions a server sends none. reason may be empty.
func AppendDisconnect(dst []byte, code Code, reason string) []byte {
	dst = append(dst, byte(TypeDisconnect)<<4)
	body := len(dst)
	dst = appendReason(append(dst, byte(disconnectCode(code))), reason)
	return insertLength(insertLength(dst, body+1), body)
}

// disconnectCode replaces a code that DISCONNECT cannot carry (MQTT-3.14.2-1).
func disconnectCode(c Code) Code {
	switch c {
	case BadUserNameOrPassword, Banned:
		return NotAuthorized
	case ServerUnavailable:
		return ServerBusy
	case UnsupportedProtocolVersion, ClientIDNotValid, PacketIDInUse, PacketIDNotFound:
		return ProtocolError
	}
	return c
}

// AppendPingresp appends a PINGRESP packet.
func AppendPingresp(dst []byte) []byte { return append(dst, byte(TypePingresp)<<4, 0) }

// appendReason appends a reason string. Reasons quote names that other protocols chose, so they may hold bytes that
// would make the packet malformed.
func appendReason(dst []byte, reason string) []byte {
	reason = strings.ToValidUTF8(reason[:min(len(reason), MaxReason)], "?")
	return appendStringProperty(dst, PropReasonString, strings.ReplaceAll(reason, "\x00", "?"))
}

func appendStringProperty(dst []byte, id byte, s string) []byte {
	if s == "" {
		return dst
	}
	return append(binary.BigEndian.AppendUint16(append(dst, id), uint16(len(s))), s...)
}

// insertLength inserts the length of b[start:] before it.
func insertLength(b []byte, start int) []byte {
	var length [4]byte
	return slices.Insert(b, start, AppendVarint(length[:0], len(b)-start)...)
}
