package amqp10proto

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// conditions maps the broker's reply codes to error conditions.
var conditions = map[message.Code]string{
	message.ContentTooLarge: wire.ResourceLimitExceeded, message.AccessRefused: wire.UnauthorizedAccess,
	message.NotFound: wire.NotFound, message.ResourceLocked: wire.ResourceLocked,
	message.PreconditionFailed: wire.PreconditionFailed, message.NotAllowed: wire.NotAllowed,
	message.NotImplemented: wire.NotImplemented,
}

// describe returns the form of err that the client gets.
func describe(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e
	}
	e, ok := errors.AsType[*message.Error](err)
	if !ok {
		return wire.Errorf(wire.InternalError, "see the server log for details")
	}
	condition, known := conditions[e.Code]
	// The broker's texts are RabbitMQ's, so they are stable enough to tell errors with the same code apart.
	switch internal, isInternal := strings.CutPrefix(e.Text, "cannot publish to internal "); {
	case !known:
		condition = wire.InternalError
	case isInternal:
		return wire.Errorf(condition, "forbidden to publish to internal %s", internal)
	case strings.HasPrefix(e.Text, "user_id property"):
		condition = wire.UnauthorizedAccess
	case isQueueLimit(e):
		condition = wire.ResourceLimitExceeded
	}
	return wire.Errorf(condition, "%s", e.Text)
}

func isQueueLimit(e *message.Error) bool {
	return strings.HasPrefix(e.Text, "cannot declare ") && strings.HasSuffix(e.Text, ") is reached")
}

// lacksPermission reports whether err is a missing permission, which ends the session as in RabbitMQ.
func lacksPermission(err error) bool {
	e, ok := errors.AsType[*message.Error](err)
	return ok && e.Code == message.AccessRefused && strings.Contains(e.Text, " refused for user '")
}

func hasCode(err error, code message.Code) bool {
	e, ok := errors.AsType[*message.Error](err)
	return ok && e.Code == code
}

// closeReason returns what the client is told about the cause that closes its connection, or nil if it is not told.
func closeReason(cause error) *wire.Error {
	switch forced, ok := cause.(frontend.Forced); {
	case ok:
		return wire.Errorf(wire.ConnectionForced, "Connection forced: %q", forced.Reply.Text)
	case cause == frontend.ErrExpired:
		return wire.Errorf(wire.UnauthorizedAccess, "%s", frontend.ErrExpired.Text)
	case cause == frontend.ErrNoHeartbeat:
		return wire.Errorf(wire.ResourceLimitExceeded, "no frame received from client within idle timeout threshold")
	case errors.As(cause, new(*wire.Error)), errors.As(cause, new(*message.Error)):
		return describe(cause)
	}
	return nil
}

// warn logs an error that ends a link, a session or the connection.
func (c *conn) warn(event string, err error, args ...any) {
	c.base.Log(slog.LevelWarn, event, err, args...)
}

// logOpened has RabbitMQ's text, because people and tools search logs for it.
func (c *conn) logOpened() {
	p := &c.peer
	c.base.Log(slog.LevelInfo, fmt.Sprintf("Connection from AMQP 1.0 container '%s': user '%s' "+
		"authenticated using SASL mechanism %s and granted access to vhost '%s'",
		logName(p.containerID), logName(p.user), p.mechanism, logName(p.vhost)), nil)
}
