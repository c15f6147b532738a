package mqtt

import (
	"strconv"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// member joins the group g. It takes one unacknowledged message at a time, so that tests can steer the deliveries.
func (b *node) member(id string, qos byte) *m.Client {
	b.t.Helper()
	c := b.connect(id, m.Int(m.ReceiveMaximum, 1))
	want(b.t, "granted QoS", c.Subscribe("$share/g/t/+", qos), qos)
	return c
}

func TestSharedSubscription(t *testing.T) {
	covers{v5: "4.8.2-1 4.8.2-2 4.8.2-3"}.run(t, func(t *testing.T, b *node) {
		b.publish(retained("t/a", "not sent to groups", 1))
		members, other := []*m.Client{b.member("one", 1), b.member("two", 2)}, b.subscriber("other", "$share/h/t/+", 0)
		b.publish(msg("t/a", "0", 2), msg("t/a", "1", 2))
		payloads := map[string]bool{}
		for i, c := range members {
			p := c.Expect(m.Publish)
			want(t, "QoS", p.QoS, byte(i+1))
			want(t, "topic", p.Topic, "t/a")
			payloads[p.Payload] = true

			p = other.Receive()
			want(t, "payload for the other group", p.Payload, strconv.Itoa(i))
			want(t, "QoS in the other group", p.QoS, 0)
		}
		want(t, "the group received both messages", payloads["0"] && payloads["1"], true)
	})
}

func TestSharedDeliveryWithQoS2GoesToOneMemberOnly(t *testing.T) {
	covers{v5: "4.8.2-5"}.run(t, func(t *testing.T, b *node) {
		first := b.member("first", 2)
		b.publish(msg("t/a", "started", 2))
		first.Expect(m.Publish)
		second := b.member("second", 2)
		drop(t, first)
		b.publish(msg("t/a", "next", 2))
		want(t, "payload", second.Receive().Payload, "next")
	})
}

func TestRefusedSharedDeliveryIsDiscarded(t *testing.T) {
	covers{v5: "4.8.2-6"}.run(t, func(t *testing.T, b *node) {
		for qos, ack := range map[byte]m.Type{1: m.Puback, 2: m.Pubrec} {
			first := b.member("first", qos)
			b.publish(msg("t/a", "refused", 2))
			p := first.Expect(m.Publish)
			second := b.member("second", qos)
			first.Send(m.Packet{Type: ack, ID: p.ID, Code: unspecifiedError})
			first.Disconnect()
			b.publish(msg("t/a", "next", 2))
			want(t, "payload", second.Receive().Payload, "next")
			second.Disconnect()
		}
	})
}
