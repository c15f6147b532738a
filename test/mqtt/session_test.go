package mqtt

import (
	"slices"
	"strings"
	"testing"
	"time"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
)

func TestSessionIsResumed(t *testing.T) {
	covers{v311: "3.1.2-4 3.1.2-5 3.1.3-2 3.2.0-1 3.2.2-2 3.2.2-3 4.1.0-1 4.5.0-1", v31: true,
		v5: "3.1.2-5 3.1.2-6 3.1.2-23 3.1.3-2 3.2.0-1 3.2.2-3 4.5.0-1"}.run(t, func(t *testing.T, b *node) {
		c := b.resume("client")
		want(t, "session present", c.Connack.SessionPresent, false)
		c.Disconnect()
		c = b.resume("client")
		want(t, "session present before any subscription", c.Connack.SessionPresent, b.version != m.V31)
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

func TestPersistentSessionIsKept(t *testing.T) {
	covers{v311: "3.1.2-5", v5: "3.1.2-23"}.run(t, func(t *testing.T, b *node) {
		const week = 7 * 24 * time.Hour
		c := b.resume("till")
		c.Subscribe("prices", 1)
		if c.Disconnect(); b.version == m.V5 {
			c = b.dial().Connect(m.Packet{ClientID: "till", Properties: m.Properties{m.Int(m.SessionExpiry, 2*7*86400)}})
			c.Disconnect()
		}
		b.publish(msg("prices", "new", 1))
		b.clock.Advance(week)
		b.expect(b.resume("till"), "new")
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

func TestRedeliveryAfterReconnect(t *testing.T) {
	covers{v311: "3.3.1-1 4.3.2-1 4.4.0-1 4.6.0-1", v5: "3.3.1-1 4.3.2-3 4.4.0-1", v31: true}.
		run(t, func(t *testing.T, b *node) {
			c := b.resume("client")
			c.Subscribe("t", 1)
			b.publish(msg("t", "1", 1), msg("t", "2", 1), msg("t", "3", 1))
			c.Receive()
			ids := []uint16{c.Expect(m.Publish).ID, c.Expect(m.Publish).ID}
			b.clock.Advance(time.Minute)
			wantSilence(t, c)
			drop(t, c)
			b.publish(msg("t", "4", 1))
			got := b.expect(b.resume("client"), "2", "3", "4")
			wantAll(t, "DUP", []bool{got[0].Dup, got[1].Dup, got[2].Dup}, true, true, false)
			wantAll(t, "packet IDs", []uint16{got[0].ID, got[1].ID}, ids...)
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

func TestSessionWithoutSubscriptionsExpires(t *testing.T) {
	covers{v5: "3.2.2-3 4.1.0-2"}.run(t, func(t *testing.T, b *node) {
		for away, present := range map[time.Duration]bool{59 * time.Minute: true, 61 * time.Minute: false} {
			b.resume("client").Disconnect()
			b.clock.Advance(away)
			want(t, "session present", b.resume("client").Connack.SessionPresent, present)
		}
	})
}

func TestQoS2PublishAcrossReconnects(t *testing.T) {
	covers{v311: "4.3.3-2", v5: "4.3.3-10", v31: true}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "t", 2)
		send := func(c *m.Client, payload string) *m.Client {
			c.Send(withID(msg("t", payload, 2), 7))
			wantNext(t, c, m.Pubrec, 7)
			return c
		}
		for range 3 {
			drop(t, send(b.resume("client"), "once"))
		}
		b.expect(watcher, "once")

		c := b.resume("client")
		c.Send(m.Packet{Type: m.Pubrel, ID: 7})
		want(t, "code", wantNext(t, c, m.Pubcomp, 7).Code, 0)
		drop(t, send(b.resume("client"), "once"))
		b.expect(watcher, "once")

		drop(t, send(b.resume("client"), "from a client that has lost its state"))
		b.connect("client").Disconnect()
		send(b.resume("client"), "from a client that has lost its state")
		want(t, "messages", len(b.received(watcher)), 2)
	})
}

func TestQoS2DeliveryAcrossReconnects(t *testing.T) {
	covers{v311: "2.3.1-4 4.3.3-1 4.4.0-1", v5: "4.3.3-6 4.4.0-1", v31: true}.run(t, func(t *testing.T, b *node) {
		for name, create := range map[string]func(string, string, byte, ...m.Property) m.Packet{
			"live": msg, "retained": retained} {
			publish := func() {
				b.publish(create(name+"/1", "1", 2), create(name+"/2", "2", 2), create(name+"/3", "3", 2),
					create(name+"/4", "4", 2))
			}
			publish()
			c := b.resume(name)
			if want(t, "granted QoS", c.Subscribe(name+"/+", 2), 2); name == "live" {
				publish()
			}
			complete, released, early, unacked := c.Expect(m.Publish), c.Expect(m.Publish), c.Expect(m.Publish),
				c.Expect(m.Publish)
			c.Ack(complete)
			c.Send(m.Packet{Type: m.Pubrec, ID: released.ID})
			wantNext(t, c, m.Pubrel, released.ID)
			for range 2 {
				drop(t, c)
				c = b.resume(name)
				wantNext(t, c, m.Pubrel, released.ID)
				for _, first := range []m.Packet{early, unacked} {
					p := wantNext(t, c, m.Publish, first.ID)
					wantAll[any](t, "resend", []any{p.Payload, p.QoS, p.Dup, p.Retain},
						first.Payload, byte(2), true, first.Retain)
				}
			}
			if b.version == m.V5 { // the PUBREL fills the window, so this PUBREC precedes the resend
				c = b.resume(name, m.Int(m.ReceiveMaximum, 1))
				wantNext(t, c, m.Pubrel, released.ID)
			}
			c.Ack(early)
			if c.Send(m.Packet{Type: m.Pubcomp, ID: released.ID}); b.version == m.V5 {
				wantNext(t, c, m.Publish, unacked.ID)
			}
			c.Ack(unacked)
			c.Disconnect()
			c = b.resume(name)
			wantSilence(t, c)
			b.publish(msg(name+"/5", "5", 2))
			want(t, "QoS after resuming", b.expect(c, "5")[0].QoS, 2)
		}
	})
}

// The client still knows their packet IDs, and would take later messages with them for duplicates.
func TestPacketIDsOfExpiredQoS2DeliveriesAreReleased(t *testing.T) {
	covers{v5: "2.2.1-4"}.run(t, func(t *testing.T, b *node) {
		c, known := b.resume("client"), map[uint16]bool{}
		c.Subscribe("t", 2)
		for range 300 {
			b.publish(msg("t", "", 2, m.Int(m.MessageExpiry, 1)))
			p := c.Next()
			for ; p.Type == m.Pubrel; p = c.Next() {
				delete(known, p.ID)
				c.Send(m.Packet{Type: m.Pubcomp, ID: p.ID})
			}
			want(t, "the packet ID is in use", known[p.ID], false)
			known[p.ID] = true
			drop(t, c)
			b.clock.Advance(2 * time.Second)
			c = b.resume("client")
		}
		want(t, "reserved packet IDs", len(known), 256)
	})
}

func TestRetainedMessagesAreResent(t *testing.T) {
	covers{v311: "4.4.0-1", v5: "4.4.0-1", v31: true}.run(t, func(t *testing.T, b *node) {
		all := strings.Split("abcdefghijklmno", "")
		for _, name := range all {
			b.publish(retained("t/"+name, name, 1))
		}
		c := b.resume("client")
		c.Subscribe("t/+", 1)
		first := c.Expect(m.Publish)
		c.Receive()
		drop(t, c)
		b.publish(retained("t/c", "", 1))
		c = b.resume("client")
		got := b.expect(c, slices.Concat(all[:1], all[3:], []string{""})...)
		wantAll[any](t, "resend", []any{got[0].ID, got[0].Dup, got[0].Retain, got[12].Dup}, first.ID, true, true, false)
		c.Disconnect()
		b.expect(b.resume("client"))
	})
}

func TestSessionStateIsLimited(t *testing.T) {
	covers{v5: "3.2.2-7", options: func(o *server.Options) { o.MQTT.MaxSessionBytes = 8000 }}.
		run(t, func(t *testing.T, b *node) {
			watcher, c := b.subscriber("watcher", "t", 2), b.resume("client")
			will := msg("t", long(6000), 1)
			want(t, "code", b.dial().TryConnect(m.Packet{ClientID: "large", Will: &will}).Code, quotaExceeded)
			id := uint16(1)
			for ; ; id++ {
				c.Send(withID(msg("t", "", 2), id))
				if p := c.Next(); p.Type != m.Pubrec {
					wantAll[any](t, "refusal", []any{p.Type, p.Code}, m.Disconnect, byte(quotaExceeded))
					break
				}
			}
			c = b.resume("client")
			c.Send(m.Packet{Type: m.Pubrel, ID: 1})
			wantNext(t, c, m.Pubcomp, 1)
			c.Publish(withID(msg("t", "", 2), id))
			want(t, "messages", len(b.received(watcher)), int(id))
		})
}
