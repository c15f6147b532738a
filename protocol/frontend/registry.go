package frontend

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/message"
)

// Registry knows the clients of a node: the connections of all protocols, and the local ends of shovels and federation
// links. Whatever lists or counts publishers or consumers must use Channels. The zero value is ready for use.
type Registry struct {
	counters  Counters
	acceptors []*Acceptor
	direct    sync.Map // the keys are DirectClients
}

// Add registers front ends and returns r. It must not be called concurrently with other methods.
func (r *Registry) Add(acceptors ...*Acceptor) *Registry {
	r.acceptors = append(r.acceptors, acceptors...)
	return r
}

// DirectClient is a client in this process, which has no connection.
type DirectClient interface {
	// Channel describes the client's publisher and consumers. Any goroutine may call it.
	Channel() *ChannelView
}

// AddDirect lists c in Channels until RemoveDirect.
func (r *Registry) AddDirect(c DirectClient) { r.direct.Store(c, nil) }

// RemoveDirect reverses AddDirect.
func (r *Registry) RemoveDirect(c DirectClient) { r.direct.Delete(c) }

// Counters returns the totals that the servers of the protocols update.
func (r *Registry) Counters() *Counters { return &r.counters }

// open yields the connections that are between MarkOpen and MarkClosed.
func (r *Registry) open() iter.Seq[*Conn] {
	return func(yield func(*Conn) bool) {
		for _, a := range r.acceptors {
			for _, c := range a.list() {
				if c.listed.Load() && !yield(c) {
					return
				}
			}
		}
	}
}

// Connections returns the open connections, sorted by name. Connections that are still in their
// handshake are not included.
func (r *Registry) Connections() []ConnectionView {
	var all []ConnectionView
	for c := range r.open() {
		all = append(all, *c.view())
	}
	slices.SortFunc(all, func(x, y ConnectionView) int { return strings.Compare(x.Name, y.Name) })
	return all
}

// Connection returns the open connection with a name, or nil. It builds no view of the others.
func (r *Registry) Connection(name string) *ConnectionView {
	for c := range r.open() {
		if c.name == name {
			return c.view()
		}
	}
	return nil
}

// Channels returns all publishers and consumers by channel, sorted by connection name and number.
func (r *Registry) Channels() []*ChannelView {
	var all []*ChannelView
	for c := range r.open() {
		all = append(all, c.handler.Channels(c.view())...)
	}
	for c := range r.direct.Range {
		all = append(all, c.(DirectClient).Channel())
	}
	slices.SortFunc(all, func(x, y *ChannelView) int {
		return cmp.Or(strings.Compare(x.Connection.Name, y.Connection.Name), cmp.Compare(x.Number, y.Number))
	})
	return all
}

// Sample passes the traffic of each open connection to wire and, unless channel is nil, the open channels to channel.
// It runs every few seconds, so it builds no view that it does not pass on: that garbage would double the memory of
// idle connections.
func (r *Registry) Sample(wire func(connection string, n WireCounts), channel func(*ChannelView)) {
	for c := range r.open() {
		wire(c.name, c.traffic())
		if channel != nil && !c.acceptor.opt.NoRates {
			for _, ch := range c.handler.Channels(c.view()) {
				channel(ch)
			}
		}
	}
}

// CloseConnection closes the named connection with code 320 (connection-forced) and the given
// reason. It reports whether the connection exists.
func (r *Registry) CloseConnection(name, reason string) (found bool) {
	for c := range r.open() {
		if c.name == name {
			found = true
			c.forceClose(errForced(reason))
		}
	}
	return found
}

// CloseConnections calls Acceptor.CloseConnections for every protocol.
func (r *Registry) CloseConnections(reason string) {
	for _, a := range r.acceptors {
		a.CloseConnections(reason)
	}
}

// CancelConsumer cancels a consumer of a channel, and reports whether the consumer exists.
func (r *Registry) CancelConsumer(connection string, channel uint16, tag, reason string) (found bool) {
	for c := range r.open() {
		if c.name == connection && c.handler.CancelConsumer(channel, tag, reason) {
			found = true
		}
	}
	return found
}

// Shutdown calls Acceptor.Shutdown for all protocols concurrently, so that their timeouts do not add
// up.
func (r *Registry) Shutdown(ctx context.Context) error {
	errs := make([]error, len(r.acceptors))
	var group sync.WaitGroup
	for i, a := range r.acceptors {
		group.Go(func() { errs[i] = a.Shutdown(ctx) })
	}
	group.Wait()
	return cmp.Or(errs...) // each is nil or ctx's error
}

// Settle waits until every reader has handled the frames that have arrived and all requests from
// other goroutines. It is for tests with a fake clock, because a client can receive a reply before
// the reader has finished the work that follows it: consume-ok, for example, precedes the deliveries.
//
// The result changes whenever a reader is woken. The caller repeats Settle until the result is
// stable, because the work of one reader may have woken another.
func (r *Registry) Settle() (wakes uint64) {
	for _, a := range r.acceptors {
		for _, c := range a.list() {
			c.in.awaitQuiet()
		}
	}
	for _, a := range r.acceptors {
		wakes += a.wakes.Load()
	}
	return wakes
}

// counters holds the totals of one protocol since its Acceptor was created.
type counters struct {
	opened, closed, channelsOpened, channelsClosed, logins, failedLogins atomic.Uint64
}

// countLogin counts the result of a login. A protocol violation is not a login attempt.
func (a *Acceptor) countLogin(err error) {
	var violation *message.Error
	switch {
	case err == nil:
		a.counters.logins.Add(1)
	case !errors.As(err, &violation):
		a.counters.failedLogins.Add(1)
	}
}

// Churn returns how many connections and channels have been opened and closed.
func (r *Registry) Churn() (sum ConnectionChurn) {
	for _, a := range r.acceptors {
		// The closed counts are read first, so that they never exceed the opened counts.
		sum.Closed += a.counters.closed.Load()
		sum.ChannelsClosed += a.counters.channelsClosed.Load()
		sum.Opened += a.counters.opened.Load()
		sum.ChannelsOpened += a.counters.channelsOpened.Load()
	}
	return sum
}

// Logins returns the login attempts of each protocol, in the order of the registry. Acceptors with the same label, such
// as those of one protocol over TCP and WebSocket, have one entry.
func (r *Registry) Logins() []LoginCounts {
	all := make([]LoginCounts, 0, len(r.acceptors))
	for _, a := range r.acceptors {
		i := slices.IndexFunc(all, func(n LoginCounts) bool { return n.Protocol == a.opt.Label })
		if i < 0 {
			i, all = len(all), append(all, LoginCounts{Protocol: a.opt.Label})
		}
		all[i].Succeeded += a.counters.logins.Load()
		all[i].Failed += a.counters.failedLogins.Load()
	}
	return all
}

// closedTraffic is the traffic of closed connections. mu guards byVHost, and is held while a
// connection moves from open to closed, so that Wire counts the connection exactly once.
type closedTraffic struct {
	mu      sync.Mutex
	byVHost map[string]WireCounts
}

// Wire returns the traffic of all connections, including closed ones, by virtual host. The traffic
// of deleted virtual hosts is under the empty name. The sum never decreases.
func (r *Registry) Wire() map[string]WireCounts {
	sums := make(map[string]WireCounts)
	for _, a := range r.acceptors {
		a.sumTraffic(sums)
	}
	return sums
}

// sumTraffic adds the traffic of a's connections to sums.
func (a *Acceptor) sumTraffic(sums map[string]WireCounts) {
	t := &a.closedTraffic
	t.mu.Lock()
	defer t.mu.Unlock()
	for vhost, n := range t.byVHost {
		if _, err := a.opt.Broker.VHosts.Get(vhost); err != nil && vhost != "" {
			delete(t.byVHost, vhost)
			addTraffic(t.byVHost, "", n)
		}
	}
	for vhost, n := range t.byVHost {
		addTraffic(sums, vhost, n)
	}
	for c := range new(Registry).Add(a).open() {
		addTraffic(sums, c.vhost, c.traffic())
	}
}

func addTraffic(sums map[string]WireCounts, vhost string, n WireCounts) {
	sum := sums[vhost]
	sum.Add(&n)
	sums[vhost] = sum
}
