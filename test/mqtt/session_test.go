package mqtt

import (
	"testing"
	"time"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func TestSessionIsResumed(t *testing.T) {
	covers{v311: "3.1.2-4 3.1.2-5 3.1.3-2 3.2.0-1 3.2.2-2 3.2.2-3 4.1.0-1 4.5.0-1", v31: true,
		v5: "3.1.2-5 3.1.2-6 3.1.2-23 3.1.3-2 3.2.0-1 3.2.2-3 4.5.0-1"}.run(t, func(t *testing.T, b *node) {
		c := b.resume("client")
		want(t, "session present", c.Connack.SessionPresent, false)
		c.Disconnect()
		c = b.resume("client")
		want(t, "session present before any subscription", c.Connack.SessionPresent, false) // listed as not met
		c.Subscribe("t/+", 2)
		drop(t, c)
		b.publish(msg("t/1", "one", 1), msg("other", "", 1), msg("t/2", "two", 2))

		other := b.resume("Client")
		want(t, "session present for another ID", other.Connack.SessionPresent, false)
		b.expect(other)

		c = b.resume("client")
		want(t, "session present", c.Connack.SessionPresent, b.version != m.V31)
		b.publish(msg("t/3", "three", 1))
		b.expect(c, "one", "two", "three")
	})
}

func TestCleanStartDiscardsTheSession(t *testing.T) {
	covers{v311: "3.1.2-6 3.1.4-3 3.2.2-1", v5: "3.1.2-4 3.1.4-4 3.2.2-2", v31: true}.
		run(t, func(t *testing.T, b *node) {
			c := b.resume("client")
			c.TrySubscribe(nil, m.Filter{Topic: "t/#"}, m.Filter{Topic: "t", QoS: 1})
			c.Disconnect()
			b.publish(msg("t", "queued", 1))
			c = b.connect("client")
			want(t, "session present", c.Connack.SessionPresent, false)
			b.publish(msg("t", "live", 1))
			b.expect(c)

			c.Subscribe("t", 1)
			c.Disconnect()
			c = b.resume("client")
			want(t, "session present after a clean one", c.Connack.SessionPresent, false)
			b.publish(msg("t", "live", 1))
			b.expect(c)
		})
}

func TestSessionDoesNotExpireWhileConnected(t *testing.T) {
	covers{v311: "4.1.0-2", v5: "4.1.0-1"}.run(t, func(t *testing.T, b *node) {
		subscribed, idle := b.resume("subscribed"), b.resume("idle")
		idle.Subscribe("t", 1)
		idle.Unsubscribe("t")
		subscribed.Subscribe("t", 0)
		b.clock.Advance(100 * time.Hour)
		b.publish(msg("t", "late", 1))
		b.expect(subscribed, "late")
		subscribed.Disconnect()
		idle.Disconnect()
		want(t, "session present", b.resume("subscribed").Connack.SessionPresent, true)
		want(t, "idle session present", b.resume("idle").Connack.SessionPresent, true)
	})
}

func TestSessionExpiry(t *testing.T) {
	covers{v5: "3.1.2-23 4.1.0-2"}.run(t, func(t *testing.T, b *node) {
		expiry := func(seconds uint32) m.Properties { return m.Properties{m.Int(m.SessionExpiry, seconds)} }
		for _, tc := range []struct {
			id                  string
			connect, disconnect m.Properties
			away                time.Duration
			present             bool
		}{
			{"no interval", nil, nil, 0, false},
			{"before the end", expiry(60), nil, 59 * time.Second, true},
			{"after the end", expiry(60), nil, 61 * time.Second, false},
			{"extended", expiry(60), expiry(120), 119 * time.Second, true},
			{"shortened", expiry(60), expiry(10), 11 * time.Second, false},
			{"ended", expiry(60), expiry(0), 0, false},
		} {
			c := b.dial().Connect(m.Packet{ClientID: tc.id, Properties: tc.connect})
			c.Subscribe(tc.id, 1)
			c.Disconnect(tc.disconnect...)
			b.publish(msg(tc.id, "queued", 1))
			b.clock.Advance(tc.away)
			c = b.resume(tc.id)
			want(t, tc.id+": session present", c.Connack.SessionPresent, tc.present)
			want(t, tc.id+": message kept", len(b.received(c)) == 1, tc.present)
		}
	})
}

// The packet identifiers of the second attempt are new, which the specifications do not allow.
func TestRedeliveryAfterReconnect(t *testing.T) {
	covers{v311: "3.3.1-1 4.3.2-1 4.4.0-1 4.6.0-1", v5: "3.3.1-1 4.3.2-3 4.4.0-1", v31: true}.
		run(t, func(t *testing.T, b *node) {
			c := b.resume("client")
			c.Subscribe("t", 1)
			b.publish(msg("t", "1", 1), msg("t", "2", 1), msg("t", "3", 1))
			c.Receive()
			c.Expect(m.Publish)
			c.Expect(m.Publish)
			b.clock.Advance(time.Minute)
			wantSilence(t, c)
			drop(t, c)
			b.publish(msg("t", "4", 1))
			got := b.expect(b.resume("client"), "2", "3", "4")
			wantAll(t, "DUP", []bool{got[0].Dup, got[1].Dup, got[2].Dup}, true, true, false)
		})
}

func TestRefusedDeliveryIsNotRepeated(t *testing.T) {
	covers{v5: "4.4.0-2"}.run(t, func(t *testing.T, b *node) {
		c := b.resume("client")
		c.Subscribe("t", 1)
		exact := b.connect("exact", m.Int(m.ReceiveMaximum, 1))
		exact.Subscribe("t", 2)
		b.publish(msg("t", "refused", 2))
		c.Send(m.Packet{Type: m.Puback, ID: c.Expect(m.Publish).ID, Code: unspecifiedError})
		c.Disconnect()
		b.expect(b.resume("client"))
		exact.Send(m.Packet{Type: m.Pubrec, ID: exact.Expect(m.Publish).ID, Code: unspecifiedError})
		wantSilence(t, exact) // no PUBREL
		b.expect(exact)
	})
}
