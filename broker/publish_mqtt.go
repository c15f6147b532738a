package broker

import (
	"bytes"
	"strings"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/queue"
)

// A dot separates the words of a routing key, but not the levels of an MQTT topic. This file keeps the two apart, in
// routing and in topic permissions. It concerns only topics that have a dot.

// dottedTopic returns the topic by which a message reaches the queues of MQTT, or nil if its routing key does as well.
// An older node would deliver a message that its key does not match under another topic.
func (top *topology) dottedTopic(key, native []byte) []byte {
	topic := convert.MQTTTopic(native)
	if !exchange.HasDottedLevel(key, topic) || top.version.MixedCluster() {
		return nil
	}
	return topic
}

// routeByLevels replaces the queues of MQTT in rt.dests by those whose subscriptions match rt.topic.
func (rt *router) routeByLevels(x *exchangeRef, r *routes, m routingInput) {
	if kind := x.def.Kind; kind != "topic" &&
		(kind != exchange.DelayedMessage || exchange.DelayedType(x.def.Arguments) != "topic") {
		return
	}
	byKey := len(rt.dests)
	m.Topic = rt.topic
	all := r.Route(m.Message, rt.dests)
	rt.dests = all[:0]
	for i, d := range all {
		if (i >= byKey) == (!d.Exchange && isMQTTQueue(rt.queue(d.ID))) {
			rt.dests = append(rt.dests, d)
		}
	}
}

func isMQTTQueue(q *queue.Queue) bool {
	return q != nil && (IsMQTTSession(q.Options().Name) || strings.HasPrefix(q.Options().Name, MQTTSharePrefix))
}

// CheckMQTTLevels completes the check of the topic permission for key, the routing or binding key of an MQTT topic or
// filter. A pattern sees only the key, in which `^inbox\.ann\.` would also cover the level ann.lee. CheckMQTTLevels
// refuses a key that is permitted only because a dot within a level passes for the end of that level: the permission
// needs the dot, and does not care what follows it.
//
// A topic with a single level is exempt, because clients use it to spell a routing key. So is a user of a backend on
// the network, which would be asked about keys that no client has sent.
func (s *Session) CheckMQTTLevels(r Access, exchangeName string, key, topic []byte) error {
	if perms := s.access.Load(); perms == nil || perms.topics == nil && perms.cache == nil {
		return nil
	}
	permits := func(dot int, replacement string) bool {
		return s.checkRoutingKey(r, exchangeName, string(key[:dot])+replacement+string(key[dot+1:])) == nil
	}
	for dot := range exchange.DotsWithinLevels(key, topic) {
		if !bytes.Contains(topic, []byte("/")) || s.AsksBackend() {
			break
		}
		if !permits(dot, "x") && permits(dot, ".x") && !s.isOtherThanTopic(exchangeName) {
			return message.Errorf(message.AccessRefused, "access to MQTT topic '%s' in vhost '%s' refused for user '%s': "+
				"the topic permission takes the dot after '%s' for the end of a level; permit the whole level",
				topic, s.vhost.name, s.opt.User.Name(), key[:dot])
		}
	}
	return nil
}
