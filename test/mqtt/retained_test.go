package mqtt

import (
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func TestRetainedMessageIsStoredAndReplaced(t *testing.T) {
	covers{v311: "3.1.2-7 3.3.1-5 3.3.1-6 3.3.1-7 3.3.1-8 3.3.1-12", v5: "3.3.1-5 3.3.1-8 3.3.1-9", v31: true}.
		run(t, func(t *testing.T, b *node) {
			c := b.connect("client")
			for _, p := range []m.Packet{retained("t/0", "replaced", 1), retained("t/0", "0", 0),
				retained("t/1", "1", 1), retained("t/2", "2", 2), retained("other", "other", 1),
				msg("t/1", "not retained", 1), msg("t/2", "", 1), msg("t/3", "not retained", 1)} {
				c.Publish(p)
			}
			c.Disconnect()
			for granted := range byte(3) {
				for qos, p := range b.expect(b.subscriber("late", "t/+", granted), "0", "1", "2") {
					want(t, "RETAIN", p.Retain, true)
					want(t, "QoS", p.QoS, min(byte(qos), granted))
				}
			}
		})
}

func TestEmptyPayloadDeletesTheRetainedMessage(t *testing.T) {
	covers{v311: "3.3.1-9 3.3.1-10 3.3.1-11", v5: "3.3.1-6 3.3.1-7 3.3.1-12", v31: true}.
		run(t, func(t *testing.T, b *node) {
			live := b.subscriber("live", "#", 1)
			b.publish(retained("t", "stored", 1), retained("t", "", 1), retained("never stored", "", 1))
			for _, p := range b.expect(live, "stored", "", "") {
				want(t, "RETAIN", p.Retain, false)
			}
			b.expect(b.subscriber("late", "#", 1))
		})
}

func TestRetainHandling(t *testing.T) {
	covers{v5: "3.3.1-9 3.3.1-10 3.3.1-11"}.run(t, func(t *testing.T, b *node) {
		b.publish(retained("t", "stored", 1))
		for handling, counts := range [][]int{{1, 1}, {1, 0}, {0, 0}} {
			c := b.connect("client")
			for _, count := range counts {
				c.TrySubscribe(nil, m.Filter{Topic: "t", QoS: 1, RetainHandling: byte(handling)})
				want(t, "retained messages", len(b.received(c)), count)
			}
		}
	})
}

func TestRetainAsPublished(t *testing.T) {
	covers{v5: "3.3.1-13"}.run(t, func(t *testing.T, b *node) {
		c := b.connect("client")
		c.TrySubscribe(nil, m.Filter{Topic: "t", QoS: 1, RetainAsPublished: true})
		b.publish(retained("t", "set", 1), msg("t", "clear", 1))
		got := b.expect(c, "set", "clear")
		wantAll(t, "RETAIN", []bool{got[0].Retain, got[1].Retain}, true, false)
	})
}
