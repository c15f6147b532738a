package diagnose

import (
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
)

// clientKind is a kind of client whose queues the broker declares. An operator cannot start more consumers for such
// a queue, so the checks' own advice does not fit. The zero value stands for an application's queue.
type clientKind struct {
	name, queuePrefix string
	mayBeOffline      bool              // the queue exists to keep messages while its client is offline
	fixes             map[string]string // by finding code
}

const (
	raiseLength    = ", or raise max-length or max-length-bytes in the policy for its queue"
	reconnectMQTT  = "check why the MQTT client is offline or slow" + raiseLength
	reconnectSTOMP = "check why the STOMP subscriber is offline or slow" + raiseLength
	raiseMQTTQuota = "raise mqtt.prefetch and the client's Receive Maximum"
)

var clientKinds = []clientKind{
	{"mqtt", broker.MQTTSessionPrefix, true, map[string]string{
		"overflow_dropping":  reconnectMQTT,
		"overflow_rejecting": reconnectMQTT,
		"prefetch_full":      "check that the MQTT client acknowledges its messages, or " + raiseMQTTQuota,
		"requeue_loop":       "check why the MQTT client keeps disconnecting before it acknowledges its messages",
		"exclusive_consumer": "no action is needed; use a shared subscription to spread messages across MQTT clients",
	}},
	{"mqtt", broker.MQTTSharePrefix, false, map[string]string{
		"no_consumers":  "connect a member of the MQTT shared subscription",
		"prefetch_full": "add members to the MQTT shared subscription, or " + raiseMQTTQuota,
		"requeue_loop":  "check why the MQTT clients keep disconnecting before they acknowledge their messages",
	}},
	{"stomp", "stomp-subscription-", true, map[string]string{
		"overflow_dropping":  reconnectSTOMP,
		"overflow_rejecting": reconnectSTOMP,
		"prefetch_full":      "check that the STOMP client sends ACK frames, or raise its header prefetch-count",
	}},
	{"federation", "federation: ", false, map[string]string{
		"no_consumers":  "check the federation link on the downstream broker",
		"prefetch_full": "check the downstream broker for alarms, or raise prefetch-count in its upstream",
	}},
}

func clientKindOf(queue string) clientKind {
	for _, k := range clientKinds {
		if strings.HasPrefix(queue, k.queuePrefix) {
			return k
		}
	}
	return clientKind{}
}

// advise replaces the advice of f if the client needs its own. The evidence then names the client, which tells the
// management UI to show that advice.
func (k *clientKind) advise(f Finding) Finding {
	if fix := k.fixes[f.Code]; fix != "" {
		f.Fix, f.Evidence = fix, append(f.Evidence, message.Field{Name: "client", Value: k.name})
	}
	return f
}
