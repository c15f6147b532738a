package wire

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/internal/message"
)

// Method is a pointer to one of the generated method structs.
type Method interface {
	// ID returns the class ID and method ID.
	ID() (class, method uint16)
	// Name returns the name, for example "queue.declare".
	Name() string
	// Append appends the encoded arguments to dst.
	Append(dst []byte) []byte
	decode(d *message.Decoder)
}

// MethodID returns the class ID and method ID at the start of a method frame's payload. ok is false
// if the payload is too short.
func MethodID(payload []byte) (class, method uint16, ok bool) {
	if len(payload) < 4 {
		return 0, 0, false
	}
	return binary.BigEndian.Uint16(payload), binary.BigEndian.Uint16(payload[2:]), true
}

// MethodName returns the name of the method with the given IDs, or "none" if there is no such
// method.
func MethodName(class, method uint16) string {
	if m := newMethod(uint32(class)<<16 | uint32(method)); m != nil {
		return m.Name()
	}
	return "none"
}

// ParseMethod decodes the payload of a method frame. Its errors follow RabbitMQ:
//   - *message.Error with code 501 if the IDs are missing or a short string is not UTF-8
//   - *MethodError if the arguments are too short, too long or nested too deeply
//   - ErrUnknownMethod or message.ErrBadTable
func ParseMethod(payload []byte) (Method, error) {
	class, method, ok := MethodID(payload)
	if !ok {
		return nil, UnknownFrame(FrameMethod, payload)
	}
	m := newMethod(uint32(class)<<16 | uint32(method))
	if m == nil {
		return nil, ErrUnknownMethod
	}
	d := message.NewDecoder(payload[4:])
	m.decode(&d)
	if !d.Complete() {
		return nil, decodeError(payload)
	}
	if err := d.ValueError(); errors.Is(err, message.ErrTooDeep) {
		return nil, &MethodError{message.ErrTooDeep, class, method}
	} else if err != nil {
		return nil, err
	}
	return m, nil
}

// AppendMethod appends the frame of m on channel ch.
func AppendMethod(dst []byte, ch uint16, m Method) []byte {
	class, method := m.ID()
	dst, at := beginFrame(dst, FrameMethod, ch)
	dst = message.AppendUint16(message.AppendUint16(dst, class), method)
	return endFrame(m.Append(dst), at)
}

// Method IDs in class basic. The methods that occur with every message have hand-written codecs
// below, which do not allocate.
const (
	methodConsume = 20
	methodPublish = 40
	methodDeliver = 60
	methodAck     = 80
	methodNack    = 120
)

// IsPublish reports whether the payload of a method frame is basic.publish.
func IsPublish(payload []byte) bool { return isBasic(payload, methodPublish) }

// IsAck reports whether the payload of a method frame is basic.ack.
func IsAck(payload []byte) bool { return isBasic(payload, methodAck) }

func isBasic(payload []byte, method uint32) bool {
	return len(payload) >= 4 && binary.BigEndian.Uint32(payload) == classBasic<<16|method
}

// ParsePublish decodes a payload for which IsPublish is true. The error is a
// *MethodError.
func ParsePublish(payload []byte) (message.Publish, error) {
	var p message.Publish
	if len(payload) < 7 {
		return p, decodeError(payload)
	}
	b := payload[6:] // skip the two IDs and the argument reserved-1
	n := int(b[0]) + 1
	if len(b) < n+1 {
		return p, decodeError(payload)
	}
	k := int(b[n]) + 1
	if len(b) != n+k+1 {
		return p, decodeError(payload)
	}
	p.Exchange, p.RoutingKey, p.Route = b[1:n], b[n+1:n+k], b[:n+k]
	p.Mandatory, p.Immediate = b[n+k]&1 != 0, b[n+k]&2 != 0
	return p, nil
}

// ParseAck decodes a payload for which IsAck is true. The error is a
// *MethodError.
func ParseAck(payload []byte) (tag uint64, multiple bool, err error) {
	if len(payload) != 13 {
		return 0, false, decodeError(payload)
	}
	return binary.BigEndian.Uint64(payload[4:]), payload[12]&1 != 0, nil
}

// AppendDeliver appends a basic.deliver frame. route is the encoding from message.AppendRoute.
func AppendDeliver(dst []byte, ch uint16, consumerTag string, tag uint64, redelivered bool, route []byte) []byte {
	dst, at := beginFrame(dst, FrameMethod, ch)
	dst = append(dst, 0, classBasic, 0, methodDeliver)
	dst = message.AppendShortString(dst, consumerTag)
	dst = binary.BigEndian.AppendUint64(dst, tag)
	var bits byte
	if redelivered {
		bits = 1
	}
	dst = append(append(dst, bits), route...)
	return endFrame(dst, at)
}

// AppendAck appends a basic.ack frame.
func AppendAck(dst []byte, ch uint16, tag uint64, multiple bool) []byte {
	return appendConfirm(dst, ch, methodAck, tag, multiple)
}

// AppendNack appends a basic.nack frame with requeue false, as a broker sends it to a publisher.
func AppendNack(dst []byte, ch uint16, tag uint64, multiple bool) []byte {
	return appendConfirm(dst, ch, methodNack, tag, multiple)
}

func appendConfirm(dst []byte, ch uint16, method byte, tag uint64, multiple bool) []byte {
	dst, at := beginFrame(dst, FrameMethod, ch)
	dst = append(dst, 0, classBasic, 0, method)
	dst = binary.BigEndian.AppendUint64(dst, tag)
	return endFrame(message.AppendBits(dst, multiple), at)
}

// HistoryIsRouted is a client capability, and a Leveret extension. The server does not return a mandatory message of
// such a client if an x-recent-history exchange has stored it.
const HistoryIsRouted = "history_is_routed"
