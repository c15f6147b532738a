package amqp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"
	"unicode"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// Log messages about connections have the text of RabbitMQ 3.10, because people and tools search
// logs for it. A connection's logger adds two attributes: domain (RabbitMQ's log category) and pid
// (in place of RabbitMQ's Erlang process ID).

// printable replaces control characters in a client-provided name, so that the name cannot forge a
// log line.
func printable(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, name)
}

// label returns the connection's name for the log:
// "<0.9.0> (127.0.0.1:1 -> 127.0.0.1:2 - client name, more)".
func (p *peer) label(more ...string) string {
	s := p.pid + " (" + p.name
	if p.clientName != "" {
		s += " - " + printable(p.clientName)
	}
	for _, m := range more {
		s += ", " + m
	}
	return s + ")"
}

// loginLabels returns the virtual host and the user for label, as far as they are known.
func (p *peer) loginLabels() (known []string) {
	if p.vhost != "" {
		known = append(known, "vhost: '"+printable(p.vhost)+"'")
	}
	if p.user != "" {
		known = append(known, "user: '"+printable(p.user)+"'")
	}
	return known
}

func (c *conn) logAccepted(level slog.Level) {
	c.log.Log(context.Background(), level, "accepting AMQP connection "+c.peer.label())
}

func (c *conn) logNamed() {
	if given := c.peer.clientName; given != "" {
		c.log.Info(fmt.Sprintf("connection %s (%s) has a client-provided name: %s", c.peer.pid, c.peer.name, printable(given)))
	}
}

func (c *conn) logOpened() {
	c.log.Info(fmt.Sprintf("connection %s: user '%s' authenticated and granted access to vhost '%s'",
		c.peer.label(), printable(c.peer.user), printable(c.peer.vhost)))
}

func (c *conn) logSecretUpdated(reason string) {
	c.log.Info(fmt.Sprintf("connection %s (%s): user '%s' updated secret, reason: %s",
		c.peer.pid, c.peer.name, printable(c.peer.user), printable(reason)))
}

// logLoginRefused logs a failed login. user is the name the client gave; it may be
// empty.
func (c *conn) logLoginRefused(user string, reason error) {
	text := reason.Error()
	switch {
	case errors.Is(reason, broker.ErrLoopback):
		text = fmt.Sprintf("user '%s' can only connect via localhost", printable(user))
	case user != "":
		text = fmt.Sprintf("user '%s' - %v", printable(user), reason)
	}
	c.log.Error(fmt.Sprintf("Error on AMQP connection %s:\n%s login refused: %s",
		c.peer.label("state: starting"), c.peer.mechanism, text))
}

// logChannelError logs the error that closes a channel. operation is the name of the
// method that failed.
func (c *conn) logChannelError(ch *channel, operation string, e *message.Error) {
	text := fmt.Sprintf("Channel error on connection %s, channel %d:\noperation %s caused a channel exception %s: %s",
		c.peer.label(c.peer.loginLabels()...), ch.id, operation, strings.ToLower(e.Code.Name()), printable(e.Text))
	c.log.With("domain", "channel").Error(text, cause(e)...)
}

// logError logs the error that closes the connection. ch is nil if it concerns no
// channel.
func (c *conn) logError(ch *channel, operation string, e *message.Error) {
	if c.state != running {
		label := c.peer.label(append(c.peer.loginLabels(), "state: opening")...)
		c.log.Error(fmt.Sprintf("Error on AMQP connection %s:\n%s", label, printable(e.Text)), cause(e)...)
		return
	}
	var number uint16
	if ch != nil {
		number = ch.id
	}
	text := fmt.Sprintf("Error on AMQP connection %s, channel %d:\n operation %s caused a connection exception %s: %q",
		c.peer.label(append(c.peer.loginLabels(), "state: running")...), number, operation, strings.ToLower(e.Code.Name()), e.Text)
	c.log.Error(text, cause(e)...)
}

// cause returns the cause of e as a log attribute. The cause is never sent to clients.
func cause(e *message.Error) []any {
	if e.Cause == nil {
		return nil
	}
	return []any{"cause", e.Cause}
}

// LogClosed implements frontend.CloseHandshaker. The level is info after an orderly close;
// otherwise it depends on err.
func (c *conn) LogClosed(err error) {
	label := c.peer.label(c.peer.loginLabels()...)
	if c.peer.user != "" && c.peer.vhost == "" {
		label = c.peer.label("vhost: 'none'", c.peer.loginLabels()[0])
	}
	level, reason := slog.LevelInfo, ""
	switch {
	case errors.Is(err, frontend.ErrTLS):
		c.logTLSError(err)
		return
	case c.state >= closing || errors.Is(err, errClosed) || errors.Is(err, frontend.ErrRefused):
	case errors.Is(err, errNoData):
		level, reason = slog.LevelDebug, "connection_closed_with_no_data_received"
	case errors.Is(err, frontend.ErrNoHeartbeat):
		level, label, reason = slog.LevelError, c.peer.label(), fmt.Sprintf("missed heartbeats from client, timeout: %ds", c.heartbeat/time.Second)
	case errors.Is(err, frontend.ErrHandshakeTimeout):
		level, label, reason = slog.LevelError, c.peer.label(), "{handshake_timeout,handshake}"
	case errors.Is(err, errProtocol):
		level, label, reason = slog.LevelError, c.peer.label(), strings.TrimPrefix(err.Error(), errProtocol.Error()+": ")
	case frontend.IsDisconnect(err):
		level, reason = slog.LevelWarn, "client unexpectedly closed TCP connection"
	default:
		level, reason = slog.LevelWarn, fmt.Sprint(err)
	}
	if reason != "" {
		label += ":\n" + reason
	}
	c.log.Log(context.Background(), level, "closing AMQP connection "+label)
}

// logTLSError logs a failed TLS handshake. A client that sent nothing was most likely a health
// check of the port, and is logged at debug level.
func (c *conn) logTLSError(err error) {
	level := slog.LevelInfo + 2 // RabbitMQ's level notice, between info and warning
	if errors.Is(err, io.EOF) || frontend.IsReset(err) {
		level = slog.LevelDebug
	}
	c.log.Log(context.Background(), level, fmt.Sprintf("TLS server: %s: %v", c.peer.label(), err))
}
