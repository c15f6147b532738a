package mqtt

import (
	"errors"
	"log/slog"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// reasonOf returns what a client is told about an error. It is nil for errors that are not meant for the client, such
// as those of the socket.
func reasonOf(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e
	}
	if errors.Is(err, state.ErrLimit) || err == state.ErrRecordLimit {
		return wire.Errorf(wire.QuotaExceeded, "%v", err)
	}
	if err == state.ErrFenced { // not SessionTakenOver, after which some clients do not reconnect
		return wire.Errorf(wire.UnspecifiedError, "%v", err)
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

// disconnectReason is reasonOf for the cause that closes an open connection.
func (c *conn) disconnectReason(cause error) *wire.Error {
	switch forced, ok := cause.(frontend.Forced); {
	case ok && c.acceptor.Context().Err() != nil:
		return wire.Errorf(wire.ServerShuttingDown, "%s", forced.Reply.Text)
	case ok:
		return wire.Errorf(wire.AdministrativeAction, "%s", forced.Reply.Text)
	case cause == frontend.ErrExpired:
		return wire.Errorf(wire.MaximumConnectTime, "%s", frontend.ErrExpired.Text)
	case cause == frontend.ErrSlowBody:
		return wire.Errorf(wire.QuotaExceeded, "%s", frontend.ErrSlowBody.Text)
	}
	return reasonOf(cause)
}

func (c *conn) warn(event string, err error) { c.base.Log(slog.LevelWarn, event, err) }
