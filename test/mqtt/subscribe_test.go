package mqtt

import (
	"slices"
	"strconv"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func TestSubscribeToSeveralFilters(t *testing.T) {
	covers{v311: "2.3.1-7 3.8.4-1 3.8.4-2 3.8.4-4 3.8.4-5 3.9.3-1 3.9.3-2",
		v5: "2.2.1-6 3.8.4-1 3.8.4-2 3.8.4-5 3.8.4-6 3.8.4-7 3.9.3-1 3.9.3-2"}.run(t, func(t *testing.T, b *node) {
		c := b.connect("client")
		c.Send(withID(subscribe(m.Filter{Topic: "a", QoS: 2}, filter(long(256)), filter("b"),
			m.Filter{Topic: "c", QoS: 1}, m.Filter{Topic: "a", QoS: 1}), 4660))
		wantAll(t, "codes", wantNext(t, c, m.Suback, 4660).Codes, 2, b.code(0x80, topicFilterInvalid), 0, 1, 1)
		for topic, qos := range map[string]byte{"a": 1, "b": 0, "c": 1} {
			b.publish(msg(topic, topic, 2))
			want(t, "QoS of "+topic, b.expect(c, topic)[0].QoS, qos)
		}
	})
}

func TestDeliveryHasTheLowerQoS(t *testing.T) {
	covers{v311: "3.8.4-6", v5: "3.8.4-8", v31: true}.run(t, func(t *testing.T, b *node) {
		for requested := range byte(3) {
			topic := "t" + strconv.Itoa(int(requested))
			clean, persistent := b.subscriber("clean", topic, requested), b.resume("persistent")
			granted := persistent.Subscribe(topic, requested)
			want(t, "QoS granted to a persistent session", granted, requested)
			for published := range byte(3) {
				b.publish(msg(topic, "x", published))
				want(t, "QoS", b.expect(clean, "x")[0].QoS, min(published, requested))
				want(t, "QoS in a persistent session", b.expect(persistent, "x")[0].QoS, min(published, granted))
			}
		}
	})
}

func TestSubscriptionIsReplaced(t *testing.T) {
	covers{v311: "3.8.4-3", v5: "3.8.4-3 3.8.4-4", v31: true}.run(t, func(t *testing.T, b *node) {
		b.publish(retained("t", "stored", 1))
		c := b.connect("client")
		for _, qos := range []byte{1, 1, 0, 2, 0, 1} {
			c.Subscribe("t", qos)
			b.publish(msg("t", "live", 2))
			want(t, "QoS", b.expect(c, "stored", "live")[1].QoS, qos)
		}
	})
}

// Most of the messages are still in the session's queue when the subscription changes.
func TestReplacingASubscriptionLosesNothing(t *testing.T) {
	covers{v311: "3.8.4-3", v5: "3.8.4-4"}.run(t, func(t *testing.T, b *node) {
		for _, qos := range []byte{0, 1, 2} {
			c := b.subscriber("client", "t", 1)
			var payloads []string
			for i := range 30 {
				payloads = append(payloads, strconv.Itoa(i))
				b.publish(msg("t", payloads[i], 1))
			}
			c.Subscribe("t", qos, m.Int(m.SubscriptionID, 5))
			b.expect(c, payloads...)
		}
	})
}

func TestOverlappingSubscriptions(t *testing.T) {
	covers{v311: "3.3.5-1", v5: "3.3.4-2 3.3.4-3 3.3.4-4 3.3.4-5"}.run(t, func(t *testing.T, b *node) {
		c := b.connect("client")
		c.Subscribe("t/+", 1, m.Int(m.SubscriptionID, 1))
		c.Subscribe("t/#", 2, m.Int(m.SubscriptionID, 268_435_455))
		c.Subscribe("+/a", 1)
		c.Subscribe("t/b", 2, m.Int(m.SubscriptionID, 3))
		c.Subscribe("#", 0, m.Int(m.SubscriptionID, 4))
		b.publish(msg("t/a", "x", 2))
		var highest byte
		var ids []uint32
		for _, p := range b.received(c) { // one copy or several
			highest = max(highest, p.QoS)
			for _, id := range p.Properties.All(m.SubscriptionID) {
				ids = append(ids, id.Int)
			}
		}
		if want(t, "highest QoS", highest, 2); b.version == m.V5 {
			slices.Sort(ids)
			wantAll(t, "subscription identifiers", ids, 1, 4, 268_435_455)
		}
	})
}

func TestSubscriptionIdentifierIsPartOfTheSession(t *testing.T) {
	covers{v5: "3.3.4-3"}.run(t, func(t *testing.T, b *node) {
		b.publish(retained("t", "stored", 1))
		c, id := b.resume("client"), m.Int(m.SubscriptionID, 200)
		c.Subscribe("t", 1, id)
		wantAll(t, "properties", b.expect(c, "stored")[0].Properties, id)
		c.Disconnect()
		b.publish(msg("t", "queued", 1))
		c = b.resume("client")
		wantAll(t, "properties", b.expect(c, "queued")[0].Properties, id)
		c.Subscribe("t", 1)
		b.publish(msg("t", "live", 1))
		wantAll(t, "properties", b.expect(c, "stored", "live")[1].Properties)
	})
}

func TestNoLocal(t *testing.T) {
	covers{v5: "3.8.3-3"}.run(t, func(t *testing.T, b *node) {
		c := b.resume("client")
		c.TrySubscribe(nil, m.Filter{Topic: "t/+", QoS: 1, NoLocal: true}, m.Filter{Topic: "t/echo", QoS: 1})
		for range 2 {
			c.Publish(msg("t/a", "own", 1))
			c.Publish(msg("t/echo", "echo", 1))
			b.publish(msg("t/a", "foreign", 1))
			b.expect(c, "echo", "foreign")
			c = b.resume("client")
		}
	})
}

func TestUnsubscribe(t *testing.T) {
	covers{v311: "2.3.1-7 3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5 3.10.4-6", v31: true,
		v5: "2.2.1-6 3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5 3.10.4-6 3.11.3-1 3.11.3-2"}.
		run(t, func(t *testing.T, b *node) {
			c := b.connect("client")
			c.TrySubscribe(nil, m.Filter{Topic: "a/+", QoS: 1}, filter("b"), m.Filter{Topic: "c", QoS: 2})
			c.Unsubscribe("a/1", "#", "A/+", "a/*", "a.+", long(256))
			b.publish(msg("a/1", "still subscribed", 1))
			b.expect(c, "still subscribed")

			c.Send(withID(unsubscribe(filter("a/+"), filter("unknown"), filter("b"), filter("b")), 4660))
			if ack := wantNext(t, c, m.Unsuback, 4660); b.version == m.V5 {
				wantAll(t, "codes", ack.Codes, 0, noSubscriptionExisted, 0, noSubscriptionExisted)
			}
			b.publish(msg("a/1", "a", 1), msg("b", "b", 1), msg("c", "c", 1))
			b.expect(c, "c")
		})
}

func TestUnsubscribeCompletesStartedDeliveries(t *testing.T) {
	covers{v311: "3.10.4-3", v5: "3.10.4-3"}.run(t, func(t *testing.T, b *node) {
		clean, persistent := b.subscriber("clean", "t", 2), b.resume("persistent")
		persistent.Subscribe("t", 1)
		b.publish(msg("t", "started", 2))
		p := clean.Expect(m.Publish)
		clean.Unsubscribe("t")
		clean.Send(m.Packet{Type: m.Pubrec, ID: p.ID})
		want(t, "code", wantNext(t, clean, m.Pubrel, p.ID).Code, 0)

		persistent.Expect(m.Publish)
		persistent.Unsubscribe("t")
		drop(t, persistent)
		want(t, "redelivery", b.resume("persistent").Receive().Payload, "started")
	})
}
