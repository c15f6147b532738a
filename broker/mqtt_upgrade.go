package broker

import (
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

// A node before mqttProtocol cannot read the envelope of an MQTT message, change the x-expires of a
// session's queue or answer a takeover request, and it would delete the tables (see table.go) as orphans.
// So MQTT is available only if all members support it, and the cluster admits no older node afterwards.

// mqttProtocol is the first inter-node protocol version that supports MQTT; see Cluster.OutdatedNodes.
const mqttProtocol = 6

// mqttParameter is a hidden global parameter that exists from the first use of MQTT. It is never removed,
// because messages outlive their connection.
const mqttParameter = "internal_mqtt"

// UsesMQTT reports whether the cluster has ever had an MQTT connection.
func (b *Broker) UsesMQTT() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.meta.GlobalParameters[mqttParameter] != nil
}

// CheckMQTT must succeed before the session serves an MQTT client. It includes CheckNativeMessages, and
// refuses while a member may not support MQTT. The first success in a cluster is a metadata change, so it
// needs a majority and waits for the commit.
func (s *Session) CheckMQTT() error {
	b := s.b
	if b.mqttRecorded.Load() {
		return nil
	}
	err := b.checkFirstUse(s.opt.Context, mqttParameter, b.recordMQTT)
	if err == nil {
		b.mqttRecorded.Store(true)
	}
	return err
}

// recordMQTT is the change that records the first use of MQTT. mu must be held.
func (b *Broker) recordMQTT() (uint64, []meta.Change, error) {
	if nodes := b.nodesWithout(mqttParameter, mqttProtocol); len(nodes) > 0 {
		return 0, nil, message.Errorf(message.PreconditionFailed,
			"MQTT needs all cluster nodes to run a version that supports it; upgrade and start %s",
			strings.Join(nodes, ", "))
	}
	return 0, append(b.recordFirstUse(nativeMessagesParameter), b.recordFirstUse(mqttParameter)...), nil
}
