package session

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// The members of a shared subscription $share/G/F, its group, consume from one queue that is bound with
// F. A member that is offline has no consumer, so the other members get all messages.
//
// A binding of the whole filter to a member's own queue records the membership, and so ends with the
// member's session. The x-expires of the group's queue is at least that of every member. When the last
// member leaves, the queue loses its binding and expires. It is never bound again: a later member
// replaces it, and gets none of its messages.
//
// In a cluster, the broker replicates a group's queue, whatever its type. The queue is never best-effort,
// because a member with QoS 1 can join at any time.
//
// A failure or a drained node never ends a group. Its members are disconnected, but they have not
// chosen to leave, so only x-expires deletes the messages that they have yet to process.

const (
	sharedPrefix = broker.MQTTSharePrefix
	// maxGroupBytes is how much of a group's name fits into the 255 bytes of a queue name.
	maxGroupBytes = 255 - len(sharedPrefix) - len("-") - 2*hashBytes
	hashBytes     = 16
	// endedGroupExpires is the x-expires of a group's queue after its last member has left.
	endedGroupExpires = time.Second
	// interruptedGroupExpires is how long a group waits for members that have lost their sessions through a
	// failure. Client libraries wait up to two minutes between attempts to reconnect.
	interruptedGroupExpires = 5 * time.Minute
)

// groupExpiresFor returns the x-expires that a group needs for a member with the given x-expires.
func groupExpiresFor(member time.Duration) time.Duration {
	if member == connectionExpires {
		return interruptedGroupExpires
	}
	return member
}

// sharedQueueName returns the name of the queue of a shared subscription. filter includes the group.
func sharedQueueName(group, filter string) string {
	sum := sha256.Sum256([]byte(filter))
	group = strings.ToValidUTF8(group[:min(len(group), maxGroupBytes)], "")
	return sharedPrefix + group + "-" + hex.EncodeToString(sum[:hashBytes])
}

// groupQueue returns the definition of a group's queue for this session as its first member.
func (s *Session) groupQueue(sub Subscription) broker.NewQueue {
	return broker.NewQueue{Name: sub.Queue, Quorum: s.opt.Quorum, Expires: groupExpiresFor(expiresFor(s.opt.Expiry))}
}

// checkGroupAccess checks the permissions to declare, bind and consume from a group's queue.
func (s *Session) checkGroupAccess(sub Subscription) error {
	if err := s.bs.PrepareQueue(s.groupQueue(sub)); err != nil {
		return err
	}
	return s.checkQueueUse(sub.Queue)
}

// inspectGroup reports whether a group's queue exists, and whether a new member must replace it because
// the group has ended.
func (s *Session) inspectGroup(v broker.TopologyView, name string) (q broker.QueueState, obsolete bool, err error) {
	q, exists := v.Queue(name)
	switch {
	case !exists:
		return q, false, nil
	case q.Exclusive || len(v.Bindings(s.opt.Exchange, name)) == 0:
		return q, true, nil
	case q.NodeDown:
		return q, false, nodeDownError(name)
	}
	return q, false, nil
}

// joinGroup creates and binds a group's queue, or extends the expiry of the existing one.
func (s *Session) joinGroup(e *broker.TopologyEdit, sub Subscription) error {
	if _, exists := e.Queue(sub.Queue); exists {
		return s.extendGroup(e, sub.Queue)
	}
	if _, err := e.CreateQueue(s.groupQueue(sub)); err != nil {
		return err
	}
	return e.Bind(s.opt.Exchange, sub.Queue, sub.Key, nil)
}

// extendGroup raises the x-expires of a group's queue to that of this session.
func (s *Session) extendGroup(e *broker.TopologyEdit, name string) error {
	q, exists := e.Queue(name)
	if !exists {
		return nil
	}
	return e.SetExpires(name, longer(q.Expires, groupExpiresFor(expiresFor(s.opt.Expiry))))
}

// longer returns the longer of two values of x-expires, where 0 means none.
func longer(x, y time.Duration) time.Duration {
	if x == 0 || y == 0 {
		return 0
	}
	return max(x, y)
}

// rejoinGroups replaces the queues that the groups of a resumed session have lost.
func (s *Session) rejoinGroups(ctx context.Context) (err error) {
	var lost []Subscription
	s.bs.ViewTopology(func(v broker.TopologyView) {
		for _, sub := range s.subs {
			if sub.Shared && err == nil {
				var q broker.QueueState
				var obsolete bool
				if q, obsolete, err = s.inspectGroup(v, sub.Queue); q.Name == "" || obsolete {
					lost = append(lost, sub)
				}
			}
		}
	})
	if err != nil || len(lost) == 0 {
		return err
	}
	for _, sub := range lost {
		if err := s.checkGroupAccess(sub); err != nil {
			return err
		}
	}
	return s.add(ctx, lost)
}

// Interrupt records that the broker ends the connection, because a queue is unavailable, the node stops or an operator
// has asked for it. Close then ends no group.
func (s *Session) Interrupt() { s.interrupted = true }

func isShared(sub Subscription) bool { return sub.Shared }

// groupsToLeave returns the shared subscriptions that end with the connection. There are none if the session has lost
// a queue: the cluster deletes those of a frozen or partitioned node, which learns that only when it catches up.
func (s *Session) groupsToLeave(ctx context.Context) (subs []Subscription) {
	if s.interrupted || !slices.ContainsFunc(s.subs, isShared) {
		return nil
	}
	if s.bs.Clustered() && s.bs.EditTopology(ctx, func(*broker.TopologyEdit) error { return nil }) != nil {
		return nil
	}
	for _, sub := range s.subs {
		if sub.Shared {
			s.bs.ViewTopology(func(v broker.TopologyView) {
				if q, _ := v.Queue(sub.Queue); !q.NodeDown && s.queues[slotOf(sub.QoS)].check(v) == nil {
					subs = append(subs, sub)
				}
			})
		}
	}
	return subs
}

// afterLeaving lowers the x-expires of a group's queue to what its remaining members need, or ends the
// group if there are none. The leaving member's binding must be gone.
func (s *Session) afterLeaving(e *broker.TopologyEdit, sub Subscription) error {
	group, exists := e.Queue(sub.Queue)
	if !exists {
		return nil
	}
	isMembership := func(bd *meta.Binding) bool { return s.filterOf(bd) == sub.Filter }
	needed, members := endedGroupExpires, 0
	// A binding matches its own key, so routing finds the members without a scan of all bindings.
	for _, name := range e.RoutedQueues(s.opt.Exchange, s.bindingKey(sub)) {
		if !strings.HasPrefix(name, queuePrefix) ||
			!slices.ContainsFunc(e.Bindings(s.opt.Exchange, name), isMembership) {
			continue
		}
		member, _ := e.Queue(name)
		if member.Exclusive {
			member.Expires = connectionExpires
		}
		needed, members = longer(needed, groupExpiresFor(member.Expires)), members+1
		if longer(needed, group.Expires) == needed {
			return nil
		}
	}
	if members == 0 {
		for _, bd := range e.Bindings(s.opt.Exchange, sub.Queue) {
			if err := e.Unbind(bd); err != nil {
				return err
			}
		}
	}
	return e.SetExpires(sub.Queue, needed)
}
