package broker

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// NodeLimits holds the node-wide resource limits. 0 means no limit. In rabbitmq.conf they are
// connection_max, channel_max_per_node, consumer_max_per_channel, vhost_max, cluster_queue_limit
// and cluster_exchange_limit.
type NodeLimits struct {
	Connections, Channels, ConsumersPerChannel int
	VHosts, Queues, Exchanges                  int
	// ParkedQueueBytes and ParkedNodeBytes limit the parked messages that a TTL or a length limit has removed, in each
	// queue and in all queues of the node. For these two, 0 means 64 MiB and 256 MiB.
	ParkedQueueBytes, ParkedNodeBytes int64
}

// Limits counts connections and channels, and enforces the limits of the node, of virtual hosts and of users.
type Limits struct {
	*topology
	opt *Options

	channels atomic.Int64
	// mu guards the following fields.
	connections int        // open sessions that have a connection
	admissions  admissions // connections and channels that wait for the counts of other nodes
}

// ConnectionLimit returns the node's connection limit, or 0 if it has none.
func (ls *Limits) ConnectionLimit() int { return ls.opt.Limits.Connections }

// userUsage tracks the open sessions and channels of one user. It exists while the user has
// sessions.
type userUsage struct {
	sessions map[*Session]bool // guarded by Broker.mu
	channels atomic.Int64
}

// register marks a new session as open. If the session has a connection, register counts it for its
// virtual host, its user and the node. mu must be held.
func (s *Session) register() {
	s.open = true
	if s.opt.Close == nil {
		s.usage = &userUsage{}
		return
	}
	name := s.opt.User.Name()
	p := s.b.usageByUser[name]
	if p == nil {
		p = &userUsage{sessions: map[*Session]bool{}}
		s.b.usageByUser[name] = p
	}
	p.sessions[s] = true
	s.usage = p
	s.vhost.sessions[s] = true
	s.b.Limits.connections++
}

// unregister undoes register. A second call does nothing. mu must be held.
func (s *Session) unregister() {
	if !s.open {
		return
	}
	s.open = false
	s.releaseChannel()
	name := s.opt.User.Name()
	if !s.opt.User.operator && !s.IsExternalUser() {
		s.vhost.releaseAccess(name)
	}
	if s.opt.Close == nil {
		return
	}
	delete(s.vhost.sessions, s)
	s.b.Limits.connections--
	if delete(s.usage.sessions, s); len(s.usage.sessions) == 0 {
		delete(s.b.usageByUser, name)
	}
}

// checkConnectionLimits refuses a connection if the node, the virtual host or the user has reached
// its limit. The errors use RabbitMQ's wording. mu must be held.
func (ls *Limits) checkConnectionLimits(v *vhost, user string) error {
	if limit := ls.opt.Limits.Connections; limit > 0 && ls.connections >= limit {
		return message.Errorf(message.NotAllowed, "connection refused: node connection limit (%d) is reached", limit)
	}
	used := Usage{VHostConnections: int64(len(v.sessions))}
	if p := ls.usageByUser[user]; p != nil {
		used.UserConnections = int64(len(p.sessions))
	}
	return ls.checkSharedLimits(v.name, user, used)
}

// checkSharedLimits refuses a connection if the used connections have reached the limit of the
// virtual host or the user. mu must be held.
func (ls *Limits) checkSharedLimits(vhost, user string, used Usage) error {
	if limit, ok := ls.vhostLimit(vhost, "max-connections"); ok && used.VHostConnections >= limit {
		return message.Errorf(message.NotAllowed,
			"access to vhost '%s' refused for user '%s': connection limit (%d) is reached", vhost, user, limit)
	}
	if limit, ok := ls.userLimit(user, "max-connections"); ok && used.UserConnections >= limit {
		return message.Errorf(message.NotAllowed,
			"connection refused for user '%s': user connection limit (%d) is reached", user, limit)
	}
	return nil
}

// vhostLimit returns the named limit of a virtual host, or false if it is not set. mu must be held.
func (ls *Limits) vhostLimit(vhost, name string) (int64, bool) {
	v := ls.meta.VHosts[vhost]
	if v == nil { // the virtual host was deleted, and its sessions are being closed
		return 0, false
	}
	return v.Limits.Of(name)
}

// userLimit returns the named limit of a user, or false if it is not set. mu must be held.
func (ls *Limits) userLimit(user, name string) (int64, bool) {
	u := ls.meta.Users[user]
	if u == nil { // the user was deleted, and its sessions are being closed
		return 0, false
	}
	return u.Limits.Of(name)
}

// CheckChannelLimit refuses a new channel if the node or the user has reached its limit. As in
// RabbitMQ, the error closes the connection. A channel counts from NewPublisher until
// Publisher.Close. In a cluster, the call waits for the other nodes if the user has a limit.
func (s *Session) CheckChannelLimit() error {
	if limit := s.b.opt.Limits.Channels; limit > 0 && s.b.Limits.channels.Load() >= int64(limit) {
		return message.Errorf(message.NotAllowed,
			"number of channels opened on node '%s' has reached the maximum allowed limit of (%d)",
			s.b.opt.NodeName, limit)
	}
	s.b.mu.RLock()
	limit, ok := s.b.Limits.userLimit(s.opt.User.Name(), "max-channels")
	s.b.mu.RUnlock()
	if !ok {
		return nil
	}
	peers, clustered := s.b.opt.Cluster.(UsageCounter)
	if s.usage.channels.Load() >= limit || clustered && s.opt.Close != nil && !s.reserveChannel(peers, limit) {
		return message.Errorf(message.NotAllowed,
			"number of channels opened for user '%s' has reached the maximum allowed user limit of (%d)",
			s.opt.User.Name(), limit)
	}
	return nil
}

// countChannel adds n to the open channels of the user and the node.
func (s *Session) countChannel(n int64) {
	if n < 0 || !s.channelReserved.Swap(false) {
		s.usage.channels.Add(n)
	}
	s.b.Limits.channels.Add(n)
}

// CheckConsumerLimit refuses a new consumer if have, the number of consumers on the channel, has
// reached the limit.
func (s *Session) CheckConsumerLimit(have int) error {
	if limit := s.b.opt.Limits.ConsumersPerChannel; limit > 0 && have >= limit {
		return message.Errorf(message.NotAllowed, "reached maximum (%d) of consumers per channel", limit)
	}
	return nil
}

// checkVHostLimit refuses a new virtual host if the limit is reached. pending is the number of
// virtual hosts that an import is about to create. mu must be held.
func (ls *Limits) checkVHostLimit(name string, pending int) error {
	if limit := ls.opt.Limits.VHosts; limit > 0 && len(ls.vhosts)+pending >= limit {
		return &Error{Kind: Refused,
			Text: fmt.Sprintf("cannot create vhost '%s': vhost limit of %d is reached", name, limit)}
	}
	return nil
}

// checkQueueLimit refuses a new queue if the cluster or the virtual host has reached its limit. mu
// must be held.
func (s *Session) checkQueueLimit(name string) error {
	if limit := s.b.opt.Limits.Queues; limit > 0 && s.b.queueCount() >= limit {
		return message.Errorf(message.PreconditionFailed,
			"cannot declare queue '%s': queue limit in cluster (%d) is reached", name, limit)
	}
	if limit, ok := s.b.meta.VHosts[s.vhost.name].Limits.Of("max-queues"); ok && int64(len(s.vhost.queues)) >= limit {
		return message.Errorf(message.PreconditionFailed,
			"cannot declare queue '%s': queue limit in vhost '%s' (%d) is reached",
			name, s.vhost.name, limit)
	}
	return nil
}

// checkExchangeLimit refuses a new exchange if the limit is reached. mu must be held.
func (s *Session) checkExchangeLimit(name string) error {
	if limit := s.b.opt.Limits.Exchanges; limit > 0 && len(s.b.exchangesByID) >= limit {
		return message.Errorf(message.PreconditionFailed,
			"cannot declare exchange '%s' in vhost '%s': exchange limit of %d is reached",
			name, s.vhost.name, limit)
	}
	return nil
}

// limitSpec lists the limits that a virtual host or a user may have, and the text that RabbitMQ
// puts around its errors about them.
type limitSpec struct {
	label                string
	names                []string
	errPrefix, errSuffix string
}

var (
	vhostLimits = limitSpec{"limits", []string{"max-connections", "max-queues"}, "Validation failed\n\n", "\n"}
	userLimits  = limitSpec{"user-limits", []string{"max-connections", "max-channels"}, "", ""}
)

// invalidf returns a validation error in RabbitMQ's format.
func (l *limitSpec) invalidf(format string, args ...any) error {
	return invalidf(l.errPrefix+format+l.errSuffix, args...)
}

// parse reads a JSON object of limits.
func (l *limitSpec) parse(raw json.RawMessage) (meta.Limits, error) {
	values, ok := decodeObject(raw)
	if !ok {
		return nil, l.invalidf("%s must be a JSON object", l.label)
	}
	var out meta.Limits
	unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), func(name string) bool {
		return slices.Contains(l.names, name)
	})
	if len(unknown) > 0 {
		return nil, l.invalidf("Unrecognised terms %s in %s", erlangPairs(values, unknown), l.label)
	}
	for _, name := range l.names {
		v, ok := values[name]
		if !ok {
			continue
		}
		n, ok := v.(int64)
		if !ok {
			return nil, l.invalidf("%s should be a number, actually was %s", name, erlangTerm(v))
		}
		if out == nil {
			out = meta.Limits{}
		}
		out[name] = n
	}
	return out, nil
}

// withLimit returns a copy of old with one limit added or changed.
func (l *limitSpec) withLimit(old meta.Limits, name string, value json.RawMessage) (meta.Limits, error) {
	all, err := json.Marshal(map[string]json.RawMessage{name: value})
	if err != nil {
		return nil, l.invalidf("%s should be a number, actually was %s", name, value)
	}
	set, err := l.parse(all)
	if err != nil {
		return nil, err
	}
	return mergedLimits(old, set), nil
}

// mergedLimits returns a copy of old with the limits in set added or changed.
func mergedLimits(old, set meta.Limits) meta.Limits {
	merged := maps.Clone(old)
	if merged == nil {
		merged = meta.Limits{}
	}
	maps.Copy(merged, set)
	return merged
}

// withoutLimit returns a copy of old without the named limit. An empty name removes all limits.
func withoutLimit(old meta.Limits, name string) meta.Limits {
	left := maps.Clone(old)
	delete(left, name)
	if name == "" || len(left) == 0 {
		return nil
	}
	return left
}
