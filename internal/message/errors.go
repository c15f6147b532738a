package message

import (
	"errors"
	"fmt"
)

// Code is an AMQP reply code (spec: 1.2).
type Code uint16

// Error is an error that is reported to the client with channel.close or connection.close. Cause is
// only logged.
type Error struct {
	Code  Code
	Text  string
	Cause error
	// Connection closes the connection even if the code alone would close only
	// the channel. RabbitMQ does so in some cases of 403 and 530.
	Connection bool
}

// Errorf returns an Error with a formatted text.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// Error returns the reply text as it is sent: "NAME - text", or only the name if there is no text.
// A short string holds 255 bytes, so longer texts are truncated and end in three dots, as in
// RabbitMQ.
func (e *Error) Error() string {
	if e.Text == "" {
		return e.Code.Name()
	}
	s := e.Code.Name() + " - " + e.Text
	if len(s) > 255 {
		s = s[:252] + "..."
	}
	return s
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// ErrBadTable is returned for a field table with an unknown type or an inconsistent length.
var ErrBadTable = errors.New("field table does not decode")

// ErrTooDeep is the reply to a field table in which tables and arrays are nested too deeply.
// RabbitMQ has no such limit.
var ErrTooDeep = Errorf(PreconditionFailed, "tables are nested deeper than %d levels", MaxNesting)
