package broker

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// SessionOptions identifies the user, virtual host and connection of a session.
type SessionOptions struct {
	User  *User
	VHost string
	// Name is the connection's name, e.g. "127.0.0.1:1 -> 127.0.0.1:2".
	Name string
	// Protocol is the ConnectionView.Protocol of an MQTT or STOMP connection, for its events.
	Protocol string
	// ClientID is the client ID of an MQTT connection, which topic permissions may refer to.
	ClientID string
	// ClientName is the name that the client has given its connection, if any.
	ClientName string
	// Context is cancelled when the session's caller stops waiting, which also cancels requests to
	// the authorization backend and waits for a home node. If it is nil, only their own timeouts apply.
	Context context.Context
	// Close closes the connection with an error, and may be called from any goroutine. It is nil
	// for a session without a connection. Such a session is exempt from connection limits and
	// publishes no connection events.
	Close func(*message.Error)
	// AccessChanged, if not nil, is called from any goroutine when a connection must call Session.Recheck. It must not
	// block.
	AccessChanged func()
}

// Session is one connection in a virtual host, with the permissions of its user. It owns the
// exclusive queues that are declared through it.
type Session struct {
	b      *Broker
	vhost  *vhost
	opt    SessionOptions
	access *sharedPermissions
	client atomic.Pointer[clientTopics] // see topics
	usage  *userUsage                   // the user's open sessions and channels
	open   bool                         // guarded by Broker.mu

	channelReserved atomic.Bool // usage counts a channel that is about to open; see reserveChannel

	// preauthorized holds the decisions for an external user's latest method. The value is
	// immutable.
	preauthorized atomic.Pointer[Preauthorization]
	renewals      atomic.Uint32 // how often Renew has replaced the secret

	revoked   atomic.Bool // Recheck has revoked a grant
	undecided atomic.Bool // the authorization backend has failed

	mu    sync.Mutex // guards owned; taken after Broker.mu
	owned map[*queueRef]bool
}

// OpenSession opens a session for a user in a virtual host. Errors are *message.Error 530, in
// RabbitMQ's wording.
//
// For an external user, it first asks the authorization backend, which may block. In a cluster, it
// also waits for the other nodes if the user or the virtual host has a connection limit.
func (b *Broker) OpenSession(o SessionOptions) (*Session, error) {
	s := &Session{b: b, opt: o, owned: map[*queueRef]bool{}}
	refused := o.User.authorizer != nil && b.hasVHost(o.VHost) && !s.HasVHostAccess()
	b.mu.Lock()
	defer b.mu.Unlock()
	v := b.vhosts[o.VHost]
	if v == nil || v.deleted {
		return nil, message.Errorf(message.NotAllowed, "vhost %s not found", o.VHost)
	}
	if o.Close != nil {
		if err := b.Limits.checkConnectionLimits(v, o.User.Name()); err != nil {
			return nil, err
		}
	}
	s.vhost = v
	if o.User.authorizer != nil {
		s.access = s.newExternalAccess()
	} else if a, ok := b.Users.acquireAccess(v, o.User); ok {
		s.access = a
	}
	if s.access == nil || refused {
		return nil, message.Errorf(message.NotAllowed, "access to vhost '%s' refused for user '%s'",
			o.VHost, o.User.Name())
	}
	s.register()
	if err := s.admitToCluster(); err != nil {
		return nil, err
	}
	s.connectionEvent("connection.created")
	return s, nil
}

// HasVHostAccess repeats the check of OpenSession, for credentials that Renew has replaced. It may block.
func (s *Session) HasVHostAccess() bool {
	o := &s.opt
	return s.b.Auth.canAccessVHost(s.context(), o.User,
		AccessRequest{VHost: o.VHost, ClientIP: o.clientIP(), ClientID: o.ClientID})
}

// clientIP returns the client's IP address, which is at the start of the connection name.
func (o *SessionOptions) clientIP() string {
	address, _, _ := strings.Cut(o.Name, " ")
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return unknownIP
}

const unknownIP = "unknown" // RabbitMQ's placeholder

// Worker returns how the history names the session's consumers, or nil while another node may not understand that.
func (s *Session) Worker() *queue.Worker {
	if s.b.Version.MixedCluster() {
		return nil
	}
	o := &s.opt
	address, _, _ := strings.Cut(o.Name, " -> ") // every entry of a history repeats it
	w := &queue.Worker{Connection: history.Shorten(cmp.Or(o.ClientName, o.ClientID, address), maxNameBytes),
		User: history.Shorten(o.User.Name(), maxNameBytes)}
	if ip := o.clientIP(); ip != unknownIP {
		w.Host = ip
	}
	return w
}

// context returns the context for the session's waits; see SessionOptions.Context.
func (s *Session) context() context.Context {
	if s.opt.Context == nil {
		return context.Background()
	}
	return s.opt.Context
}

// SetContext replaces SessionOptions.Context, for work that must be authorized after that has ended. No other
// goroutine may be checking a permission of the session.
func (s *Session) SetContext(ctx context.Context) { s.opt.Context = ctx }

// Close closes the session and deletes its exclusive queues. Once it returns, lookups no longer
// find these queues.
func (s *Session) Close() {
	s.b.mu.Lock()
	s.unregister()
	s.b.mu.Unlock()
	s.DeleteExclusiveQueues()
	s.connectionEvent("connection.closed")
}

// DeleteExclusiveQueues deletes the session's exclusive queues. Once it returns, lookups no longer
// find them.
func (s *Session) DeleteExclusiveQueues() {
	s.mu.Lock()
	owned := s.owned
	s.owned = map[*queueRef]bool{}
	s.mu.Unlock()
	s.logRevokedQueues(owned)
	s.b.discard(slices.Collect(maps.Keys(owned)), internalUser, false)
}

// Clustered reports whether the session's topology changes involve other nodes. If so, the changes
// are applied asynchronously, in the order of the calls.
func (s *Session) Clustered() bool { return s.b.opt.Cluster != nil }

// DiskBacklogged reports whether the log or the segment files of streams have fallen behind the
// publishers. A connection should then call WaitForDisk before it reads more, or messages pile up in
// memory.
func (s *Session) DiskBacklogged() bool {
	return s.b.opt.Log != nil && s.b.opt.Log.Backlogged() || s.b.opt.Streams.Backlogged()
}

// WaitForDisk waits until the disk has caught up, or until it receives from stop.
func (s *Session) WaitForDisk(stop <-chan struct{}) {
	if s.b.opt.Streams.Backlogged() { // wait for one thing only, because stop may deliver a single value
		s.b.opt.Streams.Wait(stop)
		return
	}
	_ = s.b.opt.Log.Wait(0, stop) // an error means that the log has failed, which stops the node
}

// Log returns the log to which batches of acknowledgements are committed.
func (s *Session) Log() Log { return s.b.opt.Log }

// updateTopology calls updater.updateTopology on behalf of the session's user. It fails without
// running f if the virtual host is being deleted.
func (s *Session) updateTopology(reply func(error), f func() ([]meta.Change, error)) {
	s.b.updates.updateTopology(s.opt.User.Name(), reply, func() (uint64, []meta.Change, error) {
		if err := s.vhost.checkNotDeleted(); err != nil {
			return 0, nil, err
		}
		cs, err := f()
		return 0, cs, err
	})
}

// QueueDeletions returns a number that changes whenever a queue of the virtual host is deleted. It takes no lock, so a
// protocol can call it for each message to learn that a queue still exists.
func (s *Session) QueueDeletions() uint64 { return s.vhost.deletedQueues.Load() }

// Queue returns a queue if the user has the permission r on it.
func (s *Session) Queue(name string, r Access) (*queue.Queue, error) {
	if err := s.checkAccess(r, "queue", name); err != nil {
		return nil, err
	}
	s.b.mu.RLock()
	q, err := s.findQueue(name)
	s.b.mu.RUnlock()
	if err == nil {
		return q.clientQueue, nil
	}
	if err = s.recheckAfterCatchUp(err, func() error { _, err := s.findQueue(name); return err }); err != nil {
		return nil, err
	}
	return s.Queue(name, r)
}

// recheckAfterCatchUp repeats a lookup that failed with err, because a cluster node may have been
// frozen or partitioned. Once the node has caught up with the cluster's metadata, it calls check
// with mu held and returns the result. It returns a 541 error if there is no majority, and err on a
// standalone node.
func (s *Session) recheckAfterCatchUp(err error, check func() error) error {
	if s.b.opt.MetadataLog == nil {
		return err
	}
	done := make(chan error, 1)
	s.updateTopology(func(err error) { done <- err }, func() ([]meta.Change, error) { return nil, check() })
	return <-done
}

// LocalQueue is like Queue, for operations that only the node that hosts or leads the queue can
// perform.
func (s *Session) LocalQueue(name string, r Access) (*queue.Queue, error) {
	q, err := s.Queue(name, r)
	if err != nil || q.Remote() == nil {
		return q, err
	}
	if q = s.b.localQueue(q.ID()); q == nil {
		return nil, message.Errorf(message.NotImplemented, "queue '%s' in vhost '%s' is hosted on another node",
			name, s.vhost.name)
	}
	return q, nil
}

// CheckExchangeAccess returns a 403 error if the user lacks a permission on an exchange. The
// exchange need not exist.
func (s *Session) CheckExchangeAccess(exchange string, r Access) error {
	return s.checkAccess(r, "exchange", exchange)
}

// CheckTopicAccess is CheckExchangeAccess, and also checks the topic permission for a routing key.
func (s *Session) CheckTopicAccess(exchange, key string, r Access) error {
	if err := s.checkAccess(r, "exchange", exchange); err != nil || s.isOtherThanTopic(exchange) {
		return err
	}
	return s.checkRoutingKey(r, exchange, key)
}

// Consume attaches a consumer to a queue. The caller must start the consumer.
func (s *Session) Consume(name string, o queue.ConsumerOptions) (c *queue.Consumer, err error) {
	done := make(chan struct{})
	s.ConsumeAsync(name, o, func(consumer *queue.Consumer, consumeErr error) {
		c, err = consumer, consumeErr
		close(done)
	})
	<-done
	return c, err
}

// ConsumeAsync is like Consume, for callers that must not block. It calls reply once the consumer
// is attached: immediately for a local queue, or on another goroutine for a remote one.
func (s *Session) ConsumeAsync(name string, o queue.ConsumerOptions, reply func(*queue.Consumer, error)) {
	o.Worker = s.Worker()
	s.retryWhileHomeDown(func(retry func(error) bool) {
		q, err := s.Queue(name, Read)
		if err != nil {
			reply(nil, err)
			return
		}
		if isBestEffort(q) { // RecreateQueue is faster than the node's return
			retry = func(error) bool { return false }
		}
		if err := s.b.Nodes.hostDownError(q.ID()); err != nil {
			if !retry(err) {
				reply(nil, err)
			}
			return
		}
		q.AttachAsync(o, func(c *queue.Consumer, err error) {
			if err == nil {
				s.consumerCreated(c)
			}
			if !retry(err) {
				reply(c, err)
			}
		})
	})
}

// Cancel cancels a consumer. Its unacknowledged messages stay with the channel. If it was the last
// consumer of an auto-delete queue, the queue is deleted before Cancel returns, because RabbitMQ
// replies to basic.cancel only then.
func (s *Session) Cancel(c *queue.Consumer) {
	s.spareForbiddenQueues(c)
	c.Cancel()
	s.consumerDeleted(c)
	s.b.autoDelete(c)
}

// Release closes the consumers and getters of a channel, and requeues their unacknowledged
// messages. It deletes auto-delete queues as Cancel does.
func (s *Session) Release(cs ...*queue.Consumer) {
	s.spareForbiddenQueues(cs...)
	queue.ReleaseAll(cs...)
	for _, c := range cs {
		s.consumerDeleted(c)
	}
	s.b.autoDelete(cs...)
}

// autoDelete deletes the auto-delete queues that have lost their last consumer with cs. That
// excludes a getter for basic.get, and a consumer whose client has given up before it was attached.
func (b *Broker) autoDelete(cs ...*queue.Consumer) {
	var qs []*queue.Queue
	for _, c := range cs {
		if c.Queue().Options().AutoDelete && c.WasStarted() {
			qs = append(qs, c.Queue())
		}
	}
	if len(qs) > 0 {
		b.discardUnused(qs...)
	}
}
