package wire

import (
	"fmt"
	"strings"
)

// The error conditions of the specification (part 2, sections 2.8.15 to 2.8.18).
const (
	InternalError         = "amqp:internal-error"
	NotFound              = "amqp:not-found"
	UnauthorizedAccess    = "amqp:unauthorized-access"
	DecodeError           = "amqp:decode-error"
	ResourceLimitExceeded = "amqp:resource-limit-exceeded"
	NotAllowed            = "amqp:not-allowed"
	InvalidField          = "amqp:invalid-field"
	NotImplemented        = "amqp:not-implemented"
	ResourceLocked        = "amqp:resource-locked"
	PreconditionFailed    = "amqp:precondition-failed"
	ResourceDeleted       = "amqp:resource-deleted"
	IllegalState          = "amqp:illegal-state"
	FrameSizeTooSmall     = "amqp:frame-size-too-small"
	ConnectionForced      = "amqp:connection:forced"
	FramingError          = "amqp:connection:framing-error"
	WindowViolation       = "amqp:session:window-violation"
	HandleInUse           = "amqp:session:handle-in-use"
	UnattachedHandle      = "amqp:session:unattached-handle"
	DetachForced          = "amqp:link:detach-forced"
	TransferLimitExceeded = "amqp:link:transfer-limit-exceeded"
	MessageSizeExceeded   = "amqp:link:message-size-exceeded"
)

// Error is the error that a close, an end, a detach or a rejected outcome carries.
type Error struct {
	Condition   string
	Description string
	Info        Raw // a map
}

// maxDescription keeps a frame with an error within MinFrameSize.
const maxDescription = 360

// Errorf returns an Error with a formatted description, which it shortens if necessary.
func Errorf(condition, format string, args ...any) *Error {
	text := fmt.Sprintf(format, args...)
	if len(text) > maxDescription {
		text = text[:maxDescription-3] + "..."
	}
	return &Error{Condition: condition, Description: strings.ToValidUTF8(text, "?")}
}

// Error returns the condition and the description.
func (e *Error) Error() string {
	if e.Description == "" {
		return e.Condition
	}
	return e.Condition + ": " + e.Description
}

// error reads a field that holds an error or null.
func (d *decoder) error() *Error {
	raw := d.raw()
	if raw == nil {
		return nil
	}
	code, fields := open(raw)
	if code != codeError {
		d.fail("an error")
		return nil
	}
	e := &Error{Condition: fields.symbol(), Description: fields.string(), Info: fields.raw()}
	d.adopt(&fields)
	return e
}

func (e *encoder) error(err *Error) {
	if err == nil {
		e.null()
		return
	}
	fields := beginList(e.b, codeError)
	fields.symbol(err.Condition)
	fields.string(err.Description)
	fields.raw(err.Info)
	e.field(fields.end())
}
