package amqp10proto

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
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

func (c *conn) log(level slog.Level, event string, args ...any) {
	args = append([]any{"domain", "connection", "connection", c.base.Name()}, args...)
	c.srv.opt.Logger.Log(context.Background(), level, event, args...)
}

// warn logs an error that ends a link, a session or the connection.
func (c *conn) warn(event string, err error, args ...any) {
	args = append(args, "user", broker.EscapeForLog(c.peer.user), "vhost", broker.EscapeForLog(c.peer.vhost),
		"err", broker.EscapeErrorForLog(err.Error()))
	if e, ok := errors.AsType[*message.Error](err); ok && e.Cause != nil {
		args = append(args, "cause", e.Cause)
	}
	c.log(slog.LevelWarn, event, args...)
}

// logOpened has RabbitMQ's text, because people and tools search logs for it.
func (c *conn) logOpened() {
	p := &c.peer
	c.log(slog.LevelInfo, fmt.Sprintf("Connection from AMQP 1.0 container '%s': user '%s' "+
		"authenticated using SASL mechanism %s and granted access to vhost '%s'",
		logName(p.containerID), logName(p.user), p.mechanism, logName(p.vhost)))
}

func (c *conn) logClosed(cause error) {
	const event = "closing AMQP 1.0 connection"
	switch {
	case cause == errClosedByClient:
		c.log(slog.LevelInfo, event)
	case errors.Is(cause, io.EOF), errors.Is(cause, io.ErrUnexpectedEOF), errors.Is(cause, net.ErrClosed),
		frontend.IsReset(cause):
		c.warn(event, errors.New("client unexpectedly closed TCP connection"))
	default:
		c.warn(event, cause)
	}
}
