package mqtt

import (
	"strconv"
	"testing"
	"time"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
)

func TestQoS0(t *testing.T) {
	covers{v311: "2.3.1-5 3.3.1-2 3.3.4-1 4.3.1-1", v5: "2.2.1-2 3.3.1-2 3.3.4-1 4.3.1-1", v31: true}.
		run(t, func(t *testing.T, b *node) {
			c := b.subscriber("client", "t", 0)
			again := msg("t", "1", 1)
			again.Dup = true
			b.publish(msg("t", "0", 0), again)
			wantSilence(t, b.publisher)
			for _, p := range b.expect(c, "0", "1") { // a packet identifier would be read as a part of the payload
				want(t, "QoS", p.QoS, 0)
			}
		})
}

func TestPublishWithQoS1(t *testing.T) {
	covers{v311: "2.3.1-6 3.3.1-3 3.3.4-1 4.3.2-2", v5: "2.2.1-5 3.3.1-3 3.3.4-1 4.3.2-2 4.3.2-4 4.3.2-5", v31: true}.
		run(t, func(t *testing.T, b *node) {
			watcher, c := b.subscriber("watcher", "t", 1), b.connect("client")
			p := withID(msg("t", "same ID", 1), 0xFFFF)
			for _, p.Dup = range []bool{false, true} {
				c.Send(p)
				want(t, "code", wantNext(t, c, m.Puback, 0xFFFF).Code, 0)
			}
			for _, got := range b.expect(watcher, "same ID", "same ID") {
				want(t, "QoS", got.QoS, 1)
				want(t, "DUP", got.Dup, false)
			}
		})
}

func TestPublishWithQoS2(t *testing.T) {
	covers{v311: "2.3.1-6 3.3.4-1 4.3.3-2", v5: "2.2.1-5 3.3.4-1 4.3.3-8 4.3.3-10 4.3.3-11 4.3.3-12", v31: true}.
		run(t, func(t *testing.T, b *node) {
			watcher, c := b.subscriber("watcher", "t", 2), b.connect("client")
			for _, payload := range []string{"first", "second"} {
				p := withID(msg("t", payload, 2), 300)
				c.Send(p, p)
				p.Dup = true
				for i := range 3 {
					want(t, "code", wantNext(t, c, m.Pubrec, 300).Code, 0)
					if i == 1 {
						c.Send(p)
					}
				}
				c.Send(m.Packet{Type: m.Pubrel, ID: 300})
				want(t, "code", wantNext(t, c, m.Pubcomp, 300).Code, 0)
			}
			c.Send(m.Packet{Type: m.Pubrel, ID: 300})
			want(t, "code", wantNext(t, c, m.Pubcomp, 300).Code, b.code(0, packetIDNotFound))
			b.expect(watcher, "first", "second")
		})
}

func TestRefusedQoS2PublishFreesItsPacketID(t *testing.T) {
	covers{v5: "3.4.2-1 3.5.2-1 4.3.3-9", options: func(o *server.Options) { o.MQTT.MaxRetainedMessages = 1 }}.
		run(t, func(t *testing.T, b *node) {
			watcher, c := b.subscriber("watcher", "t", 2), b.connect("client")
			c.Publish(retained("first", "fits", 1))
			for qos := byte(1); qos <= 2; qos++ {
				want(t, "code", c.TryPublish(withID(retained("second", "refused", qos), 9)), quotaExceeded)
			}
			c.Publish(withID(msg("t", "new", 2), 9))
			b.expect(watcher, "new")
		})
}

func TestDeliveryWithQoS2(t *testing.T) {
	covers{v311: "2.3.1-6 4.3.3-1", v5: "4.3.3-2 4.3.3-3 4.3.3-4 4.3.3-5 4.3.3-6 4.3.3-7 4.3.3-13", v31: true}.
		run(t, func(t *testing.T, b *node) {
			c := b.connect("client", m.Int(m.ReceiveMaximum, 1))
			c.Subscribe("t", 2)
			b.publisher = b.connect("publisher")
			b.publisher.Send(withID(msg("t", "expires", 2, m.Int(m.MessageExpiry, 1)), 500))
			b.publisher.Expect(m.Pubrec)
			p := c.Expect(m.Publish)
			want(t, "QoS", p.QoS, 2)
			want(t, "DUP", p.Dup, false)

			b.clock.Advance(time.Minute) // both flows continue after the message has expired
			b.publisher.Send(m.Packet{Type: m.Pubrel, ID: 500})
			want(t, "code", wantNext(t, b.publisher, m.Pubcomp, 500).Code, 0)
			if b.version == m.V5 {
				b.publish(msg("t", "waits for PUBCOMP", 2))
			}
			wantSilence(t, c)
			for range 2 {
				c.Send(m.Packet{Type: m.Pubrec, ID: p.ID})
				want(t, "code", wantNext(t, c, m.Pubrel, p.ID).Code, 0)
				wantSilence(t, c)
			}
			if c.Send(m.Packet{Type: m.Pubcomp, ID: p.ID}); b.version == m.V5 {
				want(t, "payload", c.Receive().Payload, "waits for PUBCOMP")
			}
			b.expect(c)
		})
}

// One delivery of each QoS stays unacknowledged while the packet identifiers wrap around.
func TestPacketIDsInUseAreSkipped(t *testing.T) {
	covers{v311: "2.3.1-4 4.3.2-1 4.3.3-1", v5: "2.2.1-4 4.3.2-1 4.3.3-1",
		options: func(o *server.Options) { o.MQTT.Prefetch = 1000 }}.run(t, func(t *testing.T, b *node) {
		c := b.subscriber("client", "t", 2)
		b.publish(msg("t", "", 1), msg("t", "", 2))
		held := map[uint16]bool{c.Expect(m.Publish).ID: true, c.Expect(m.Publish).ID: true}
		want(t, "distinct IDs", len(held), 2)
		batch := make([]m.Packet, 512)
		for range 1 << 16 / len(batch) {
			for i := range batch {
				batch[i] = withID(msg("t", "", 1), b.publisher.NextID())
			}
			b.publisher.Send(batch...)
			for i := range batch {
				b.publisher.Expect(m.Puback)
				batch[i] = m.Packet{Type: m.Puback, ID: c.Expect(m.Publish).ID}
				want(t, "an ID in use was assigned", held[batch[i].ID], false)
			}
			c.Send(batch...)
		}
	})
}

func TestOrder(t *testing.T) {
	covers{v311: "4.6.0-2 4.6.0-3 4.6.0-5 4.6.0-6", v5: "4.6.0-5 4.6.0-6"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "t", 2)
		for qos, ack := range []m.Type{0, m.Puback, m.Pubrec} {
			c := b.connect("client")
			var packets []m.Packet
			for i := range 100 {
				p := withID(msg("t", strconv.Itoa(i), byte(qos)), uint16(100-i))
				p.Retain = i%7 == 0 // its acknowledgement waits for another store
				packets = append(packets, p)
			}
			c.Send(packets...)
			for _, p := range packets {
				if want(t, "payload", watcher.Receive().Payload, p.Payload); qos > 0 {
					wantNext(t, c, ack, p.ID)
				}
			}
		}
	})
}

func TestPubrelFollowsTheOrderOfPubrec(t *testing.T) {
	covers{v311: "4.6.0-4"}.run(t, func(t *testing.T, b *node) {
		c := b.subscriber("client", "t", 2)
		b.publish(msg("t", "1", 2), msg("t", "2", 2))
		first, second := c.Expect(m.Publish).ID, c.Expect(m.Publish).ID
		c.Send(m.Packet{Type: m.Pubrec, ID: second}, m.Packet{Type: m.Pubrec, ID: first})
		wantNext(t, c, m.Pubrel, second)
		wantNext(t, c, m.Pubrel, first)
	})
}

func TestReceiveMaximum(t *testing.T) {
	covers{v5: "3.3.4-9 3.3.4-10 4.9.0-1 4.9.0-2 4.9.0-3"}.run(t, func(t *testing.T, b *node) {
		b.publish(retained("kept", "0", 1))
		c := b.connect("client", m.Int(m.ReceiveMaximum, 2))
		c.Subscribe("kept", 1)
		c.Subscribe("t", 2)
		b.publish(msg("t", "1", 2), msg("t", "2", 1), msg("t", "3", 1))
		first, second := c.Expect(m.Publish), c.Expect(m.Publish)
		c.Subscribe("other", 1)
		c.Unsubscribe("other")
		c.Publish(msg("other", "", 2))
		wantSilence(t, c)
		c.Ack(first)
		want(t, "payload", c.Expect(m.Publish).Payload, "2")
		wantSilence(t, c)
		c.Ack(second)
		want(t, "payload", c.Expect(m.Publish).Payload, "3")
	})
}
