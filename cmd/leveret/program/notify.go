package program

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

// readyNotification is the sd_notify message of a node that accepts clients.
const readyNotification = "READY=1\nSTATUS=accepting AMQP"

// notify sends a state such as READY=1 or STOPPING=1 to systemd (see sd_notify(3)). It does nothing
// if NOTIFY_SOCKET is not set.
func notify(state string) {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	if name[0] == '@' { // an address in the abstract namespace
		name = "\x00" + name[1:]
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return
	}
	defer c.Close()
	_, _ = c.Write([]byte(state)) // an error means that systemd is not listening
}

const (
	extendInterval = 10 * time.Second
	extendBy       = 10 * time.Minute // systemd still stops a process that is frozen for this long
)

// startupStatus tells systemd what a starting node waits for, and extends the start timeout meanwhile. A restart would
// not bring the other nodes any sooner, and would begin the recovery again.
type startupStatus struct {
	send    func(state string)
	cancel  context.CancelFunc
	done    sync.WaitGroup
	changed chan struct{} // signalled when reason changes

	mu     sync.Mutex // guards reason
	reason string
}

// reportStartup reports until stop is called or ctx ends. At a shutdown, it must not extend the stop timeout.
func reportStartup(ctx context.Context, send func(state string)) *startupStatus {
	s := &startupStatus{send: send, changed: make(chan struct{}, 1), reason: "its stored data to be loaded"}
	ctx, s.cancel = context.WithCancel(ctx)
	s.report()
	s.done.Go(func() {
		ticker := time.NewTicker(extendInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
			case <-s.changed:
			case <-ctx.Done():
				return
			}
			s.report()
		}
	})
	return s
}

// waitFor changes the status without blocking. An empty reason means that the wait is over.
func (s *startupStatus) waitFor(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reason == s.reason {
		return
	}
	s.reason = reason
	select {
	case s.changed <- struct{}{}:
	default: // a report is already due
	}
}

func (s *startupStatus) report() {
	s.mu.Lock()
	status := "starting"
	if s.reason != "" { // systemd drops a message that is long or not UTF-8, and reads each line as a variable
		status = fmt.Sprintf("waiting for %.500s", strings.Join(strings.Fields(strings.ToValidUTF8(s.reason, "?")), " "))
	}
	s.mu.Unlock()
	s.send(fmt.Sprintf("STATUS=%s\nEXTEND_TIMEOUT_USEC=%d", status, extendBy.Microseconds()))
}

// stop returns after the last report.
func (s *startupStatus) stop() {
	s.cancel()
	s.done.Wait()
}
