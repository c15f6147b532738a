package mqtt

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// reasonOf returns what a client is told about an error. It is nil for errors that are not meant for the client, such
// as those of the socket.
func reasonOf(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e
	}
	if errors.Is(err, state.ErrLimit) {
		return wire.Errorf(wire.QuotaExceeded, "%v", err)
	}
	e, ok := errors.AsType[*message.Error](err)
	switch {
	case !ok:
		return nil
	case strings.HasSuffix(e.Text, "is reached") || e.Code == message.ContentTooLarge: // a limit, or a full disk
		return wire.Errorf(wire.QuotaExceeded, "%s", e.Text)
	case e.Code == message.AccessRefused || e.Code == message.NotAllowed:
		return wire.Errorf(wire.NotAuthorized, "%s", e.Text)
	}
	return wire.Errorf(wire.ImplementationSpecificError, "%s", e.Text)
}

// codeOf returns the reason code for an error, or otherwise if it has none.
func codeOf(err error, otherwise wire.Code) wire.Code {
	if reason := reasonOf(err); reason != nil {
		return reason.Code
	}
	return otherwise
}

// reasonString returns the text of a reason if the packet that carries it stays within the client's limit.
func (c *conn) reasonString(reason *wire.Error) string {
	const overhead = 16 // the rest of a CONNACK or DISCONNECT
	text := broker.EscapeErrorForLog(reason.Text)
	if len(text)+overhead > min(c.client.maxPacketSize, 1<<15) {
		return ""
	}
	return text
}

func (c *conn) log(level slog.Level, event string, args ...any) {
	if !c.srv.opt.Logger.Enabled(context.Background(), level) {
		return
	}
	all := []any{"domain", "connection", "connection", c.base.Name()}
	if p := &c.client; p.id != "" {
		all = append(all, "client_id", broker.EscapeForLog(p.id), "user", broker.EscapeForLog(p.user),
			"vhost", broker.EscapeForLog(p.vhost))
	}
	c.srv.opt.Logger.Log(context.Background(), level, event, append(all, args...)...)
}

func (c *conn) warn(event string, err error) {
	args := []any{"err", broker.EscapeErrorForLog(err.Error())}
	if e, ok := errors.AsType[*message.Error](err); ok && e.Cause != nil {
		args = append(args, "cause", e.Cause)
	}
	c.log(slog.LevelWarn, event, args...)
}

func (c *conn) logClosed(cause error) {
	const event = "closing MQTT connection"
	hungUp := errors.Is(cause, io.EOF) || errors.Is(cause, net.ErrClosed) || frontend.IsReset(cause)
	switch {
	case cause == errDisconnected:
		c.log(slog.LevelInfo, event)
	case hungUp && c.client.version == 0: // such as the health check of a load balancer
		c.log(slog.LevelDebug, event)
	case hungUp:
		c.warn(event, errors.New("client unexpectedly closed TCP connection"))
	default:
		c.warn(event, cause)
	}
}
