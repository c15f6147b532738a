package migrate

import (
	"cmp"
	"fmt"
	"strings"
)

// whyTemporary returns the kind of a temporary queue, or "" for any other queue. The client or link that owns a
// temporary queue declares it again on Leveret. A shovel cannot consume from an exclusive queue, and would delete an
// auto-delete queue by disconnecting.
func (q *queueInfo) whyTemporary() string {
	switch {
	case isInternal(q.Arguments):
		return "internal queue of a federation link or shovel"
	case q.Exclusive:
		return "exclusive queue"
	case strings.HasPrefix(q.Name, "amq."):
		return "server-named queue"
	case q.AutoDelete:
		return "auto-delete queue"
	}
	return ""
}

// limit returns the lower of a queue argument and the policy key of the same name, if either is set.
func (q *queueInfo) limit(key string) (n int64, ok bool) {
	for _, v := range []any{q.Arguments["x-"+key], q.Policy[key]} {
		if f, isSet := v.(float64); isSet && f >= 0 && (!ok || int64(f) < n) {
			n, ok = int64(min(f, 1<<62)), true
		}
	}
	return n, ok
}

// dropsHead reports whether the queue drops old messages at its length limit. Otherwise it rejects new ones, which a
// shovel publishes again.
func (q *queueInfo) dropsHead() bool {
	argument, _ := q.Arguments["x-overflow"].(string)
	policy, _ := q.Policy["overflow"].(string)
	return cmp.Or(argument, policy, "drop-head") == "drop-head"
}

// lossySetting returns a setting that makes the queue drop messages while it has no consumers, or "".
func (q *queueInfo) lossySetting() string {
	for _, key := range []string{"max-length", "max-length-bytes", "message-ttl", "expires"} {
		if _, ok := q.limit(key); ok && (q.dropsHead() || !strings.HasPrefix(key, "max-length")) {
			return key
		}
	}
	return ""
}

// has reports whether a queue argument or the policy key of the same name is set.
func (q *queueInfo) has(key string) bool {
	return q.Arguments["x-"+key] != nil || q.Policy[key] != nil
}

const retriesWait = "no shovel yet: retries expire on RabbitMQ, which alone knows their BCC keys and temporary " +
	"queues; wait, start a consumer on Leveret, or pass --with-retries"

// leavesRetries reports whether a queue gets no shovel because it looks like a retry queue: only dead-lettering takes
// its messages. Their dead letters then move with the queues that they reach. No check of the routes could replace
// this, because RabbitMQ hides BCC keys, and a temporary queue can appear while the command does not run.
func (o *options) leavesRetries(sourceConsumers int64, target *queueInfo) bool {
	return !o.withRetries && !o.allowDrops && target.has("dead-letter-exchange") &&
		sourceConsumers == 0 && target.Consumers == 0
}

// warnAboutBCC warns if the BCC keys of a queue's messages would route their dead letters.
func (m *migration) warnAboutBCC(target *queueInfo) {
	if target.has("dead-letter-exchange") && !target.has("dead-letter-routing-key") {
		m.out.warn("RabbitMQ hides the BCC header from shovels, so it does not route the dead letters of moved " +
			"messages; if publishers use it, skip their queues with --exclude until they are empty")
	}
}

// holdBack returns why a shovel from source to target would lose messages that RabbitMQ would keep or deliver, and the
// state of the queue until then. The reason is empty if the shovel can start.
func holdBack(source, target *queueInfo) (state, string) {
	for _, l := range []struct {
		key  string
		have int64
	}{{"max-length", source.Ready + target.Ready}, {"max-length-bytes", source.ReadyBytes + target.ReadyBytes}} {
		if limit, ok := target.limit(l.key); ok && target.dropsHead() && source.Ready > 0 && l.have > limit {
			return blocked, fmt.Sprintf("no shovel yet: the backlog would exceed %s %d on Leveret; raise the limit, "+
				"let consumers reduce the backlog, or pass --allow-drops", l.key, limit)
		}
	}
	if key := target.lossySetting(); key != "" && source.Consumers > 0 && target.Consumers == 0 {
		return switchConsumers, "no shovel yet: " + key + " could drop messages on Leveret; this command starts the " +
			"shovel when the first consumer has switched"
	}
	return checking, ""
}
