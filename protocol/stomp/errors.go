package stomp

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// The specification closes the connection after every ERROR frame. RabbitMQ does so only for errors of the broker, and
// clients rely on that: Spring's relay sends the messages of all its users over one connection. The texts that
// RabbitMQ also has are RabbitMQ's.

// errorFrame is an error that the client gets as an ERROR frame.
type errorFrame struct {
	message, detail string
	header          [2]string // a further header, if it has a name
	fatal           bool      // the connection closes
	cause           error     // only for the log
}

func (e *errorFrame) Error() string { return e.message + ": " + strings.TrimSpace(e.detail) }
func (e *errorFrame) Unwrap() error { return e.cause }

// refuse returns an error that affects only its frame.
func refuse(message, format string, args ...any) *errorFrame {
	return &errorFrame{message: message, detail: fmt.Sprintf(format, args...)}
}

// fatal returns an error that closes the connection.
func fatal(message, format string, args ...any) *errorFrame {
	return &errorFrame{message: message, detail: fmt.Sprintf(format, args...), fatal: true}
}

// errBadValue refuses a header value for which RabbitMQ sends "Processing error" without an explanation.
func errBadValue[S string | []byte](name string, value S, expected string) error {
	return refuse("Processing error", "Header '%s' is %s, but must be %s\n", name, quote(value), expected)
}

// maxQuotedBytes limits how much of a client's text an error repeats.
const maxQuotedBytes = 1024

// clip shortens a client's text for an error.
func clip[S string | []byte](s S) string { return string(s[:min(len(s), maxQuotedBytes)]) }

// quote is clip with double quotes and escapes.
func quote[S string | []byte](s S) string { return fmt.Sprintf("%q", clip(s)) }

// errorFrameFor returns the frame that tells the client why its connection closes, or nil if there is none.
func errorFrameFor(cause error) *errorFrame {
	if e, ok := errors.AsType[*errorFrame](cause); ok {
		return e
	}
	if e, ok := errors.AsType[*message.Error](cause); ok {
		return fatal(strings.ToLower(e.Code.Name()), "%s", e.Error())
	}
	if e, ok := errors.AsType[*wire.Error](cause); ok {
		if e.TooLarge {
			return fatal("Frame too large", "%s\n", e.Text)
		}
		return fatal("Malformed frame", "%s\n", e.Text)
	}
	return nil
}

// brokerError makes sure that the client is told about an error of the broker.
func brokerError(err error) error {
	if _, ok := errors.AsType[*message.Error](err); ok || err == nil {
		return err
	}
	return &message.Error{Code: message.InternalError, Text: "see the server log for details", Cause: err}
}

// maxLoggedErrors limits the log lines for the errors that leave a connection open.
const maxLoggedErrors = 10

func (c *conn) logRefused(e *errorFrame) {
	switch c.logged++; {
	case c.logged < maxLoggedErrors:
		c.base.Log(slog.LevelWarn, "STOMP error frame sent", e)
	case c.logged == maxLoggedErrors:
		c.base.Log(slog.LevelWarn, "STOMP error frame sent; further ones on this connection are not logged", e)
	}
}
