package broker

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// The queues of MQTT are recognized by their definitions. A mark would be missing from the queues that were
// imported from RabbitMQ.

// The prefixes of the queues of MQTT sessions and shared subscriptions.
const (
	MQTTSessionPrefix = "mqtt-subscription-"
	MQTTSharePrefix   = "mqtt-share-"
)

// IsMQTTSession reports whether a queue belongs to the session of an MQTT client.
func IsMQTTSession(queue string) bool { return strings.HasPrefix(queue, MQTTSessionPrefix) }

// hasMQTTName reports whether a queue has the name of one that belongs to an MQTT session or shared subscription.
func hasMQTTName(queue string) bool {
	return IsMQTTSession(queue) || strings.HasPrefix(queue, MQTTSharePrefix)
}

// isMQTTQoS0 reports whether def is the qos0 queue of a session. Only such a queue is best-effort.
func isMQTTQoS0(def *meta.Queue) bool {
	rest, ok := strings.CutPrefix(def.Name, MQTTSessionPrefix)
	return ok && rest != "qos0" && strings.HasSuffix(rest, "qos0") && isLikeMQTTClassic(def)
}

// isMQTTPersistentQoS1 reports whether def is the qos1 queue of a persistent session.
func isMQTTPersistentQoS1(def *meta.Queue) bool {
	return IsMQTTSession(def.Name) && strings.HasSuffix(def.Name, "qos1") && !def.Exclusive
}

var mqttShareSuffix = regexp.MustCompile(`-[0-9a-f]{32}$`)

// isMQTTClassicGroup reports whether def is the classic queue of a shared subscription.
func isMQTTClassicGroup(def *meta.Queue) bool {
	return strings.HasPrefix(def.Name, MQTTSharePrefix) && mqttShareSuffix.MatchString(def.Name) &&
		isLikeMQTTClassic(def)
}

// isLikeMQTTClassic reports whether def has the flags and arguments of a classic queue that MQTT has created.
func isLikeMQTTClassic(def *meta.Queue) bool {
	return def.Durable && !def.AutoDelete && !slices.ContainsFunc(def.Arguments, func(f message.Field) bool {
		return f.Name != "x-expires" && (f.Name != "x-queue-type" || f.Value != "classic")
	})
}

// QoS0Budgets limits and counts the messages for the qos0 queues of MQTT sessions.
type QoS0Budgets struct {
	// Each moved or mirrored queue is a peer of its own. Thousands of them can stall with one node, and must not
	// crowd out the queues of healthy nodes.
	unreplicated, replicated queue.BestEffort
}

// of returns queue.Options.BestEffort for a queue.
func (q *QoS0Budgets) of(def *meta.Queue) *queue.BestEffort {
	switch {
	case !isMQTTQoS0(def):
		return nil
	case def.Unreplicated():
		return &q.unreplicated
	}
	return &q.replicated
}

// Dropped returns how many messages this node has dropped because a qos0 queue was full or unavailable.
func (q *QoS0Budgets) Dropped() uint64 { return q.unreplicated.Dropped() + q.replicated.Dropped() }

func isBestEffort(q *queue.Queue) bool { return q.Options().BestEffort != nil }

// RecreateQueue replaces a queue for which QueueState.Recreatable holds by an empty one on a running node, and does
// nothing for any other queue. One metadata change carries over the arguments and bindings, so no failure can lose a
// subscription. The user gains nothing, so neither permissions nor queue limits apply. If ctx ends first, the change
// continues.
func (s *Session) RecreateQueue(ctx context.Context, name string) error {
	return s.recreateIf(ctx, name, func(q QueueState) bool { return q.Recreatable })
}

func (s *Session) recreateIf(ctx context.Context, name string, isLost func(QueueState) bool) error {
	if s.b.opt.MetadataLog == nil {
		return nil
	}
	return retryAborted(func() error {
		done := make(chan error, 1)
		s.b.opt.MetadataLog.WithWriteLock(func(err error) {
			if err != nil {
				done <- notCommittedError(err)
				return
			}
			s.proposeRecreation(name, isLost, func(err error) { done <- err })
		})
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// keepSubscriptions recreates the queues among lost whose MQTT session has another queue. Their clients are told that
// the session is present, and so do not subscribe again. A failure must not prevent the removal of a node.
func keepSubscriptions(ctx context.Context, b *Broker, lost []*queueRef) {
	isLost := make(map[*queueRef]bool, len(lost))
	for _, q := range lost {
		isLost[q] = true
	}
	internal := SessionOptions{User: &User{def: &meta.User{Name: internalUser}}}
	for _, q := range lost {
		b.mu.RLock()
		def := q.def
		var other *queueRef
		if isMQTTQoS0(def) {
			other = q.vhost.queues[strings.TrimSuffix(def.Name, "0")+"1"]
		} else if isMQTTPersistentQoS1(def) && isLikeMQTTClassic(def) {
			other = q.vhost.queues[strings.TrimSuffix(def.Name, "1")+"0"]
		}
		b.mu.RUnlock()
		if other == nil || isLost[other] || def.Exclusive {
			continue
		}
		s := &Session{b: b, vhost: q.vhost, opt: internal}
		isSame := func(now QueueState) bool { return now.ID == def.ID }
		if err := s.recreateIf(context.WithoutCancel(ctx), def.Name, isSame); err != nil {
			b.opt.Logger.Warn("cannot keep the subscriptions of an MQTT session; its client must subscribe again",
				"vhost", def.VHost, "queue", EscapeForLog(def.Name), "error", err)
			if b.Nodes.lacksLease() { // without a majority, each further queue would time out too
				return
			}
		}
	}
}

// proposeRecreation implements RecreateQueue. This node must hold the metadata write lock.
func (s *Session) proposeRecreation(name string, isLost func(QueueState) bool, reply func(error)) {
	b := s.b
	var old *queueRef
	b.updates.propose(s.opt.User.Name(), reply, func() (uint64, []meta.Change, error) {
		if state, _ := (TopologyView{s}).Queue(name); !isLost(state) {
			return 0, nil, nil
		}
		old = s.vhost.queues[name]
		// newQueue must not fail once the old queue is removed.
		if err := cmp.Or(s.vhost.checkNotDeleted(), b.Limits.checkNewQueue(s.vhost.name, name, nil)); err != nil {
			return 0, nil, err
		}
		bindings, cs := b.removeQueue(old)
		b.totals.deleted.Add(1)
		for _, bd := range bindings {
			b.removeRoute(bd, exchange.Dest{ID: old.def.ID})
		}
		created, err := s.newQueue(name, &QueueDeclare{Durable: true, Arguments: old.def.Arguments})
		if cs = append(cs, created...); err != nil {
			return 0, cs, err
		}
		cs = append(cs, b.pauseQueue(s.vhost.queues[name], old.def.Pause)...)
		for _, bd := range bindings {
			bound, bindErr := s.bind(bd, nil)
			cs, err = append(cs, bound...), errors.Join(err, bindErr)
		}
		return 0, cs, err
	}, func() uint64 {
		b.opt.Logger.Info("queue of an MQTT session recreated without its messages because its node is down",
			"vhost", s.vhost.name, "queue", EscapeForLog(name))
		_, pos := b.deleteQueueContents([]*queueRef{old})
		return pos
	})
}
