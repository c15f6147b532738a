package diagnose

import (
	"strings"

	"github.com/leveretmq/leveret/broker"
)

// The broker declares the queues of some clients. An operator cannot start more consumers for such a queue, so the
// usual advice does not fit. These prefixes of the queues' names are also the names of the cases with their own advice.
const (
	mqttSession       = broker.MQTTSessionPrefix
	mqttShare         = broker.MQTTSharePrefix
	stompSubscription = "stomp-subscription-"
	federation        = "federation: "
)

// clientKind is a kind of client whose queues the broker declares. The zero value stands for an application's queue.
type clientKind struct {
	name, queuePrefix string
	mayBeOffline      bool // the queue exists to keep messages while its client is offline
}

var clientKinds = []clientKind{
	{"mqtt", mqttSession, true},
	{"mqtt", mqttShare, false},
	{"stomp", stompSubscription, true},
	{"federation", federation, false},
}

func clientKindOf(queue string) clientKind {
	for _, k := range clientKinds {
		if strings.HasPrefix(queue, k.queuePrefix) {
			return k
		}
	}
	return clientKind{}
}

// advise selects the client's own case of f, if there is one. The evidence then names the client.
func (k *clientKind) advise(f Finding) Finding {
	if _, ok := KindOf(f.Code).Cases[k.queuePrefix]; ok {
		f.Evidence["client"] = k.name
	}
	return f.As(k.queuePrefix)
}
