package wire

import (
	"errors"

	"github.com/leveretmq/leveret/internal/message"
)

// ErrUnknownMethod is returned for a class or method ID that the protocol does not define. RabbitMQ
// then closes the socket without sending a close method, and so does Leveret.
var ErrUnknownMethod = errors.New("unknown class or method")

// MethodError is returned for a method frame whose arguments have the wrong length or are nested
// too deeply. Class and Method identify the method in the close reply.
type MethodError struct {
	Reply         *message.Error // 501, or message.ErrTooDeep
	Class, Method uint16
}

// Error returns the reply text.
func (e *MethodError) Error() string { return e.Reply.Error() }

// Unwrap returns the reply.
func (e *MethodError) Unwrap() error { return e.Reply }

// decodeError returns the error for a method frame whose arguments do not decode. It formats at
// most 128 bytes, which is enough to fill the reply text.
func decodeError(payload []byte) error {
	class, method, ok := MethodID(payload)
	if !ok {
		return UnknownFrame(FrameMethod, payload)
	}
	args := payload[4:min(len(payload), 4+128)]
	reply := message.Errorf(message.FrameError, "cannot decode %s", message.ByteListTerm(args))
	return &MethodError{reply, class, method}
}

// UnknownFrame returns the error for a frame that has an unknown type or is too short for its type.
func UnknownFrame(kind uint8, payload []byte) *message.Error {
	return badFrame(kind, payload, "unknown_frame")
}

// badFrame returns the 501 error for an invalid frame, with RabbitMQ's text.
func badFrame(kind uint8, payload []byte, reason string) *message.Error {
	extent := "all"
	if len(payload) > 16 {
		extent, payload = "first 16", payload[:16]
	}
	return message.Errorf(message.FrameError, "type %d, %s octets = %s: %s", kind, extent,
		message.BinaryTerm(payload), reason)
}
