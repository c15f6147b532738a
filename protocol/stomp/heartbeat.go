package stomp

import (
	"math"
	"strings"
	"time"

	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// heartbeat times the heart-beats of both directions. Each is checked twice in its interval.
type heartbeat struct {
	nextSend, nextCheck time.Time // zero if disabled
	silent              int       // consecutive checks during which nothing was received
}

// maxSilentChecks closes a client after 2 to 2.5 intervals.
const maxSilentChecks = 4

// parseHeartbeat returns the intervals for a client's heart-beat header. Like RabbitMQ, the server accepts what the
// client asks for, rounded down to whole seconds but not to 0.
func parseHeartbeat(value string) (send, receive time.Duration, err error) {
	interval := func(text string) time.Duration {
		ms, ok := wire.ParseInt([]byte(text))
		if !ok {
			err = errBadValue("heart-beat", value, "two numbers of milliseconds, such as 10000,10000")
		}
		if ms <= 0 {
			return 0
		}
		return time.Duration(max(min(ms, math.MaxInt32)/1000, 1)) * time.Second
	}
	clientSends, clientWants, _ := strings.Cut(value, ",")
	send, receive = interval(clientWants), interval(clientSends)
	return send, receive, err
}

// checkHeartbeats sends a heart-beat if one is due, and returns an error if the client has been silent for too long.
func (c *conn) checkHeartbeats(now time.Time) (next time.Time, err error) {
	h := &c.heartbeat
	if c.session == nil {
		return next, nil
	}
	if every := c.peer.sendInterval / 2; every > 0 && !now.Before(h.nextSend) {
		h.nextSend = now.Add(every)
		c.out.SendHeartbeat(c.appendHeartbeat)
	}
	if every := c.peer.receiveInterval / 2; every > 0 && !now.Before(h.nextCheck) {
		h.nextCheck = now.Add(every)
		if c.in.TakeHeard() {
			h.silent = 0
		} else if h.silent++; h.silent >= maxSilentChecks {
			err = frontend.ErrNoHeartbeat
		}
	}
	return frontend.Earlier(h.nextSend, h.nextCheck), err
}
