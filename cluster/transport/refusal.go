package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"
)

// Reason is the cause of a refused handshake.
type Reason byte

// Reasons. The values are part of the wire format. Options.Admit may use custom values from 128 up.
const (
	ReasonNone             Reason = iota
	ReasonProtocol                // no common protocol version
	ReasonSecret                  // the secrets differ
	ReasonSelfDial                // a node dialed its own port
	ReasonDuplicateName           // another node has the same name
	ReasonCluster                 // the node belongs to another cluster
	ReasonWrongNode               // the dialer reached a node that it did not expect
	ReasonStaleIncarnation        // the node is known under a higher incarnation
	ReasonNotAllowed              // refused by Options.Admit, or not a member
	ReasonNotJoined               // one side has not joined yet; normal at startup

	minCustomReason = 128
)

// Refusal is the error for a refused handshake. The acceptor sends it to the dialer.
type Refusal struct {
	Reason Reason
	Text   string
	Known  uint64 // for ReasonStaleIncarnation, the incarnation that the acceptor knows
}

// Error implements error.
func (r *Refusal) Error() string { return r.Text }

func refuse(reason Reason, format string, args ...any) *Refusal {
	return &Refusal{Reason: reason, Text: fmt.Sprintf(format, args...)}
}

// logLevel returns the level at which to log a refused connection.
func logLevel(err error) slog.Level {
	if isNotJoined(err) {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}

var errNoHandshake = errors.New("no handshake received")

// isProbe reports whether the other side has closed or reset the connection at once, as a health check does.
func isProbe(err error) bool {
	_, isReset := errors.AsType[*os.SyscallError](err)
	return errors.Is(err, errNoHandshake) && (isReset || errors.Is(err, io.EOF))
}

func isNotJoined(err error) bool {
	r, ok := errors.AsType[*Refusal](err)
	return ok && r.Reason == ReasonNotJoined
}

// asRefusal converts an error from Options.Admit into a Refusal that can be sent.
func asRefusal(err error) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	return refuse(ReasonNotAllowed, "%v", err)
}

const (
	logLimitInterval = time.Minute // per key: a remote host or a certificate
	maxLogLimitKeys  = 1024        // at this many, all keys are forgotten
)

// logLimiter limits log lines about failed connections to one per key and logLimitInterval.
type logLimiter struct {
	mu   sync.Mutex // guards last
	last map[string]*logLimitEntry
}

type logLimitEntry struct {
	at         time.Time
	suppressed int // lines dropped since at
}

// logRefused logs a refused incoming connection, rate-limited by remote host.
func (c *logLimiter) logRefused(logger *slog.Logger, from net.Addr, err error) {
	if isProbe(err) { // it must not use up the line of a real refusal either
		logger.Debug("a connection to the inter-node port was closed without a handshake", "from", from.String())
		return
	}
	if suppressed, ok := c.allow(hostOf(from.String()), time.Now()); ok {
		logger.Log(context.Background(), logLevel(err), "refused a connection to the inter-node port",
			"from", from.String(), "err", err, "refused_since_last_line", suppressed)
	}
}

// allow reports whether a line for key may be logged now. If so, it also returns how many lines
// were suppressed since the last one.
func (c *logLimiter) allow(key string, now time.Time) (suppressed int, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last[key]
	if last != nil && now.Sub(last.at) < logLimitInterval {
		last.suppressed++
		return 0, false
	}
	if last != nil {
		suppressed = last.suppressed
	}
	if c.last == nil || len(c.last) >= maxLogLimitKeys {
		c.last = map[string]*logLimitEntry{}
	}
	c.last[key] = &logLimitEntry{at: now}
	return suppressed, true
}
