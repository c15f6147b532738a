// Package session maps an MQTT session to queues and bindings.
//
// A session has no state of its own. As in RabbitMQ, it consists of up to two queues,
// mqtt-subscription-<client ID>qos0 and qos1, and each subscription is a binding of one of them. A
// queue is created by its first subscription, so a client that only publishes changes no metadata. The
// queues are exclusive if the session ends with its connection, and otherwise have the session's expiry
// as x-expires.
//
// A shared subscription consumes from a queue that belongs to its group; see shared.go.
package session

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// NeverExpires is the expiry of a session that only a clean start ends.
const NeverExpires = math.MaxUint32

// connectionExpires is the x-expires of a queue that should end with a connection but is not exclusive.
// It applies only if the connection cannot delete the queue, for example after a crash. No session
// expiry has this value, because it is not a whole number of seconds.
const connectionExpires = 10*time.Second + time.Millisecond

// expiresFor returns the x-expires for a session expiry. 0 means none.
func expiresFor(seconds uint32) time.Duration {
	const maxSeconds = 10 * 365 * 24 * 3600 // the limit of x-expires; a longer expiry means never
	switch {
	case seconds == 0:
		return connectionExpires
	case seconds > maxSeconds:
		return 0
	}
	return time.Duration(seconds) * time.Second
}

// Options describes the session that a CONNECT asks for.
type Options struct {
	ClientID, Exchange string
	Mapping            topic.Mapping
	// Version is the client's protocol version. As in RabbitMQ, the bindings of an MQTT 5.0 client always
	// have arguments, and an earlier client resumes subscriptions without their 5.0 options.
	Version    wire.Version
	Bridge     bool // see wire.Connect
	CleanStart bool
	// Quorum selects quorum queues for the qos1 queue of a persistent session, and for shared
	// subscriptions.
	Quorum bool
	// Expiry is how many seconds the session outlives its connection, or NeverExpires.
	Expiry uint32
	// MaxSubscriptions limits the session's subscriptions. MaxBindings limits those of all sessions in the virtual
	// host, counted as the bindings of Exchange. 0 means no limit.
	MaxSubscriptions, MaxBindings int
	// Attach, if not nil, starts the consumers of a session. Open calls it before it changes the expiry, so
	// that an error leaves a stored session as it was.
	Attach func(*Session) error
}

// Subscription is a subscription of a session.
type Subscription struct {
	wire.Subscription
	Key    string // the binding key of the filter; for a shared subscription, of the filter after the group
	Queue  string // the queue that receives its messages
	Shared bool
	// Ambiguous is set if the key stands for other filters too: that of a.b for a/b, and that of a/* for a/+.
	Ambiguous bool
}

// InnerFilter returns the filter without "$share/group/".
func (sub *Subscription) InnerFilter() string {
	if !sub.Shared {
		return sub.Filter
	}
	_, filter, _ := strings.Cut(sub.Filter[len("$share/"):], "/")
	return filter
}

// Queue is a queue that the session's connection must consume from.
type Queue struct {
	Name   string
	NoAck  bool // consume without acknowledgements
	Lossy  bool // the qos0 queue of a session that ends with its connection
	Shared bool // the queue of a shared subscription; never NoAck, whatever the subscription's QoS
}

// Session is the session of one connection. Only one goroutine at a time may call its methods. Their
// errors are *message.Error, *wire.Error or the error of the context.
type Session struct {
	bs     *broker.Session
	opt    Options
	queues [2]ownQueue // indexed by slotOf

	mu    sync.Mutex // guards changes of subs and index, and their use by other goroutines
	subs  []Subscription
	index *index // nil for a few subscriptions

	interrupted bool // see Interrupt
}

// ownQueue is the qos0 or qos1 queue of a session. The zero value means that it does not exist.
type ownQueue struct {
	name      string
	id        uint64
	exclusive bool
}

// slotOf returns the index of the queue for a QoS. QoS 2 uses the qos1 queue.
func slotOf(qos byte) int { return int(min(qos, 1)) }

// queueName returns the name of one of the session's queues, which need not exist.
func (s *Session) queueName(slot int) string {
	if name := s.queues[slot].name; name != "" {
		return name
	}
	return queuePrefix + s.opt.ClientID + [...]string{"qos0", "qos1"}[slot]
}

// QueueNames returns the names of the queues that a client's session can have.
func QueueNames(clientID string) []string {
	s := Session{opt: Options{ClientID: clientID}}
	return []string{s.queueName(0), s.queueName(1)}
}

const queuePrefix = broker.MQTTSessionPrefix

// Queues returns the queues that the connection must consume from now.
func (s *Session) Queues() (all []Queue) {
	for slot, q := range s.queues {
		if q.name != "" {
			all = append(all, Queue{Name: q.name, NoAck: slot == 0, Lossy: slot == 0 && q.exclusive})
		}
	}
	for _, name := range s.groupQueues() {
		all = append(all, Queue{Name: name, Shared: true})
	}
	return all
}

// Expiry returns how many seconds the session outlives its connection. It differs from Options.Expiry if the
// user may not change the expiry of a resumed session.
func (s *Session) Expiry() uint32 { return s.opt.Expiry }

// checkConfigureAccess checks the permission to change the expiry, which can also end the session.
func (s *Session) checkConfigureAccess() error {
	for _, q := range s.queues {
		if q.name != "" {
			if err := s.bs.CheckQueueAccess(q.name, broker.Configure); err != nil {
				return err
			}
		}
	}
	return nil
}

// SetExpiry changes how long the session outlives its connection. A session that was opened with an
// expiry of 0 cannot get another one.
func (s *Session) SetExpiry(ctx context.Context, seconds uint32) error {
	if seconds == s.opt.Expiry {
		return nil
	}
	if s.opt.Expiry == 0 {
		return wire.Errorf(wire.ProtocolError, "the session expiry interval was 0 in CONNECT and cannot be raised")
	}
	if err := s.checkConfigureAccess(); err != nil {
		return err
	}
	before := s.opt.Expiry
	s.opt.Expiry = seconds
	if s.queues == [2]ownQueue{} {
		return nil
	}
	err := s.bs.EditTopology(ctx, s.applyExpiry)
	if err != nil && seconds != 0 { // with 0, Close still tries to delete the queues
		s.opt.Expiry = before
	}
	return translate(err)
}

// applyExpiry gives the session's queues its expiry, and lets its groups last at least as long.
func (s *Session) applyExpiry(e *broker.TopologyEdit) error {
	for _, q := range s.queues {
		if q.name != "" {
			if err := q.check(e.TopologyView); err != nil {
				return err
			}
			if err := e.SetExpires(q.name, expiresFor(s.opt.Expiry)); err != nil {
				return err
			}
		}
	}
	for _, sub := range s.subs {
		if sub.Shared {
			if err := s.extendGroup(e, sub.Queue); err != nil {
				return err
			}
		}
	}
	return nil
}

// check fails if the queue was deleted, even if another queue has its name now.
func (q ownQueue) check(v broker.TopologyView) error {
	if now, _ := v.Queue(q.name); now.ID != q.id {
		return message.Errorf(message.NotFound, "queue '%s' of the MQTT session was deleted", q.name)
	}
	return nil
}

// Close deletes the session's queues if its expiry is 0. The connection calls it after it has released
// its consumers, and before it closes the broker's session.
func (s *Session) Close(ctx context.Context) {
	if s.opt.Expiry != 0 {
		return
	}
	var queues []broker.QueueState
	for _, q := range s.queues {
		if q.name != "" {
			queues = append(queues, broker.QueueState{Name: q.name, ID: q.id})
		}
	}
	// If this fails, the broker's session deletes the exclusive queues, and the others expire.
	_ = s.discard(ctx, queues, s.groupsToLeave(ctx))
	s.queues = [2]ownQueue{}
	s.setSubscriptions(nil)
}

// discard deletes the queues of a session that has ended, and takes it out of the groups among subs.
func (s *Session) discard(ctx context.Context, queues []broker.QueueState, subs []Subscription) error {
	if bindings := s.bindingsOf(queues); len(bindings) > maxUnbindsPerChange {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), dismantleTimeout)
		defer cancel()
		if err := s.dismantle(ctx, queues, bindings); err != nil {
			return err
		}
	}
	if err := s.bs.DiscardQueues(ctx, queues...); err != nil {
		return err
	}
	if !slices.ContainsFunc(subs, isShared) {
		return nil
	}
	return s.bs.EditTopology(ctx, func(e *broker.TopologyEdit) (err error) {
		for _, sub := range subs {
			if sub.Shared {
				err = cmp.Or(err, s.afterLeaving(e, sub))
			}
		}
		return err
	})
}

// translate gives the broker's errors a reason code, unless their reply code implies one.
func translate(err error) error {
	e := new(message.Error)
	switch {
	case !errors.As(err, &e):
		return err
	case errors.Is(err, broker.ErrQueueLimit):
		return wire.Errorf(wire.QuotaExceeded, "%s", e.Text)
	case e.Code == message.InternalError:
		return wire.Errorf(wire.ServerUnavailable, "%s", e.Text)
	}
	return err
}

func nodeDownError(queue string) error {
	return wire.Errorf(wire.ServerUnavailable, "the node that hosts queue '%s' is down", queue)
}
