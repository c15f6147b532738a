package frontend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// Options configures an Acceptor. Broker, Logger, Protocol, Label and NewHandler are required.
type Options struct {
	Broker *broker.Broker
	Logger *slog.Logger
	// Protocol is the name that the management API shows for a connection, such as "AMQP 0-9-1".
	Protocol string
	// Label identifies the protocol in login statistics and their metrics, such as "amqp091".
	Label string
	// NoRates leaves the protocol's channels out of Registry.Sample. It suits a protocol with many idle connections,
	// whose channels are not listed.
	NoRates bool
	// LogName is the protocol's name in the log line "closing NAME connection".
	LogName  string
	Timeouts Timeouts
	// ReverseDNS looks up the host name of each client, for the management API and the CLI tools.
	ReverseDNS bool

	// The following options are the ways in which the lifecycles of the protocols differ.

	// RefusesImmediately tells a client of a refused login without delay, and delays closing its socket instead.
	RefusesImmediately bool
	// CloseIsOptional logs no warning for a client that only closes its socket.
	CloseIsOptional bool
	// ClientsMustRead closes a client that reads nothing for a minute even without a memory alarm. It suits protocols
	// whose clients do not use a full socket for flow control. A consumer that finds the output full must then call
	// Socket.Wake.
	ClientsMustRead bool
	// ClientsMustSend closes a client that pauses a message for Timeouts.Body while the budget for partly received
	// messages is exhausted, even if only the readers of other protocols wait for it.
	ClientsMustSend bool
	// InterleavesBodies leaves a slow message to the protocol, which ends only its channel; see Conn.WatchesBodies.
	InterleavesBodies bool

	// NewHandler returns the handler of a new connection. It must not block, or acquire anything
	// that needs to be released: during Shutdown, the handler may never be served.
	NewHandler func(*Conn) Handler
}

// Acceptor runs the connections of one protocol. It accepts them, starts a reader goroutine for
// each, wakes the readers when the alarms change, and closes the connections at Shutdown. It is safe
// for concurrent use.
type Acceptor struct {
	opt           Options
	alarm         atomic.Pointer[string] // the reason why publishes are blocked, or nil
	segments      sync.Pool              // of *Segment
	goroutines    sync.WaitGroup         // the readers, and what they have started with Go
	ctx           context.Context        // cancelled by Shutdown
	cancel        context.CancelFunc
	wakes         atomic.Uint64 // how often a reader was woken
	admission     admission
	counters      counters
	closedTraffic closedTraffic
	advertised    atomic.Pointer[Address] // see SetAdvertised

	mu        sync.Mutex // guards the following fields
	closing   bool
	listeners map[net.Listener]struct{}
	conns     map[*Conn]struct{}
}

// errShutDown is returned by Serve after Shutdown.
var errShutDown = fmt.Errorf("frontend: shut down: %w", net.ErrClosed)

// NewAcceptor returns an Acceptor, which is subscribed to the broker's alarms.
func NewAcceptor(opt Options) *Acceptor {
	opt.Timeouts.setDefaults()
	a := &Acceptor{
		admission:     admission{waiting: make(map[*Conn]bool)},
		opt:           opt,
		segments:      sync.Pool{New: func() any { return new(Segment) }},
		closedTraffic: closedTraffic{byVHost: make(map[string]WireCounts)},
		listeners:     make(map[net.Listener]struct{}),
		conns:         make(map[*Conn]struct{}),
	}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	opt.Broker.Alarms.OnChange(a.setAlarm)
	return a
}

// Serve accepts connections from l until l fails or Shutdown is called, and then closes l. It
// returns l's error or, after Shutdown, an error that wraps net.ErrClosed. It retries after a
// temporary error, such as too many open files.
func (a *Acceptor) Serve(l net.Listener) error {
	if !a.addListener(l) {
		l.Close()
		return errShutDown
	}
	defer a.removeListener(l)
	for delay := time.Duration(0); ; {
		nc, err := l.Accept()
		switch {
		case err == nil:
			delay = 0
			a.ServeConn(nc)
		case a.isClosing():
			return errShutDown
		case !errors.Is(err, net.ErrClosed) && isTemporary(err):
			delay = min(max(2*delay, 5*time.Millisecond), time.Second)
			a.opt.Logger.Warn("cannot accept a client connection; retrying", "protocol", a.opt.Protocol, "err", err)
			time.Sleep(delay)
		default:
			return err
		}
	}
}

// isTemporary reports whether Accept may succeed later, for example when file descriptors are
// available again.
func isTemporary(err error) bool {
	var t interface{ Temporary() bool }
	return errors.As(err, &t) && t.Temporary()
}

// addListener registers l, so that Shutdown closes it. It returns false after Shutdown.
func (a *Acceptor) addListener(l net.Listener) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closing {
		a.listeners[l] = struct{}{}
	}
	return !a.closing
}

func (a *Acceptor) removeListener(l net.Listener) {
	a.mu.Lock()
	delete(a.listeners, l)
	a.mu.Unlock()
	l.Close()
}

func (a *Acceptor) isClosing() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closing
}

// ServeConn serves one connection on a new goroutine and returns immediately. After Shutdown, it
// only closes nc.
func (a *Acceptor) ServeConn(nc net.Conn) { a.serve(a.newConn(nc)) }

func (a *Acceptor) serve(c *Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closing {
		c.nc.Close()
		return
	}
	a.conns[c] = struct{}{}
	a.goroutines.Go(func() { // ends with the socket, or at Shutdown
		defer a.remove(c)
		c.run()
	})
}

func (a *Acceptor) remove(c *Conn) {
	c.MarkClosed()
	c.out.Close()
	c.helpers.Wait()
	a.mu.Lock()
	delete(a.conns, c)
	a.mu.Unlock()
	c.in.quiesce.stop()
}

// list returns all connections, including those that are not open yet or are closing.
func (a *Acceptor) list() []*Conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.AppendSeq(make([]*Conn, 0, len(a.conns)), maps.Keys(a.conns))
}

// wakeAll calls Socket.Wake for every connection.
func (a *Acceptor) wakeAll() {
	for _, c := range a.list() {
		c.in.Wake()
	}
}

// Context returns a context that Shutdown cancels. It is meant for requests to authentication and
// authorization backends.
func (a *Acceptor) Context() context.Context { return a.ctx }

// Go runs f on a new goroutine, which Shutdown waits for. Only a reader may call it, and f must
// return soon after Context is cancelled.
func (a *Acceptor) Go(f func()) { a.goroutines.Go(f) }

// CloseConnections closes all connections with code 320 (connection-forced) and the given reason. It
// does not wait for the clients.
func (a *Acceptor) CloseConnections(reason string) {
	for _, c := range a.list() {
		c.forceClose(errForced(reason))
	}
}

func errForced(reason string) *message.Error {
	return message.Errorf(message.ConnectionForced, "%s", cmp.Or(reason, "closed by an operator"))
}

// Shutdown closes the listeners, closes all connections with code 320 (connection-forced) and waits
// until the clients have disconnected. When ctx ends or after Timeouts.Close, it closes the
// remaining sockets. It returns once all goroutines of the Acceptor have exited. The error is
// ctx's, or nil.
func (a *Acceptor) Shutdown(ctx context.Context) error {
	a.cancel()
	a.mu.Lock()
	a.closing = true
	for l := range a.listeners {
		l.Close()
	}
	a.mu.Unlock()
	a.CloseConnections("broker forced connection closure with reason 'shutdown'")
	done := make(chan struct{})
	go func() { a.goroutines.Wait(); close(done) }() // ends with the connections
	timer := time.NewTimer(a.opt.Timeouts.Close)
	defer timer.Stop()
	var err error
	select {
	case <-done:
		return nil
	case <-timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}
	for _, c := range a.list() {
		c.out.abort()
	}
	<-done
	return err
}

// Alarm returns the reason why publishes are blocked, or "" if they are not. While it returns a
// reason, a protocol must not begin a publish, but should continue to handle acks so that consumers
// can drain the queues. Every reader is woken when the result changes. Alarm takes no lock.
func (a *Acceptor) Alarm() string {
	if reason := a.alarm.Load(); reason != nil {
		return *reason
	}
	return ""
}

// LowOnMemory reports whether the memory alarm is raised.
func (a *Acceptor) LowOnMemory() bool {
	return a.alarm.Load() != nil && slices.Contains(a.opt.Broker.Alarms.Raised(), broker.MemoryAlarm)
}

func (a *Acceptor) setAlarm(reason string) {
	if reason == "" {
		a.alarm.Store(nil)
	} else {
		a.alarm.Store(&reason)
	}
	a.wakeAll()
}

// Address is where clients reach a node. Nodes exchange it as JSON, so the field names must not change.
type Address struct {
	Host string
	Port int
}

// SetAdvertised replaces the configured address that clients without TLS are told.
func (a *Acceptor) SetAdvertised(address Address) { a.advertised.Store(&address) }

// Advertised returns the address from SetAdvertised, or else the configured one.
func (a *Acceptor) Advertised(configured Address) Address {
	if address := a.advertised.Load(); address != nil {
		return *address
	}
	return configured
}
