//go:build !race

package convert

import (
	"testing"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

func TestConversionDoesNotAllocate(t *testing.T) {
	buf := make([]byte, 0, 16<<10)
	for _, r := range load(t, "to-amqp091") {
		if n := testing.AllocsPerRun(10, func() { AppendAMQP091(buf, r.AMQP10, "stream") }); n != 0 {
			t.Errorf("%s to AMQP 0-9-1: %v allocations", r.Name, n)
		}
	}
	for _, r := range load(t, "to-amqp10") {
		if n := testing.AllocsPerRun(10, func() { AppendAMQP10(buf, r.Route, r.Props, r.Body) }); n != 0 {
			t.Errorf("%s to AMQP 1.0: %v allocations", r.Name, n)
		}
	}
}

func TestEnvelopeDoesNotAllocate(t *testing.T) {
	buf := make([]byte, 0, 16<<10)
	for _, r := range loadQueued(t) {
		s, err := r.store(t)
		if err != nil {
			continue
		}
		n := testing.AllocsPerRun(10, func() {
			var m amqp10.Message
			if m.Parse(r.Published) == nil {
				_, _, _, _, _ = AppendEnvelope(buf, r.Published, &m)
			}
			AppendDelivery(buf, &s)
			GroupID(s.Native)
		})
		if n != 0 {
			t.Errorf("%s: %v allocations", r.Name, n)
		}
	}
}

func TestMQTTDoesNotAllocate(t *testing.T) {
	buf, now := make([]byte, 0, 16<<10), func() int64 { return arrival + 5000 }
	for name, published := range mqttSamples() {
		s := mustPublishMQTT(t, published)
		sources := []Stored{s, {Props: s.Props}, mustPublish(t, joinDelivery(t, &s))}
		n := testing.AllocsPerRun(10, func() {
			var m MQTT
			_, _, _, _ = AppendMQTTEnvelope(buf, published, "amq.topic")
			AppendDelivery(buf, &s)
			for i := range sources {
				AppendMQTTDelivery(buf, &sources[i], &m, "amq.topic", true, now)
			}
		})
		if n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}
