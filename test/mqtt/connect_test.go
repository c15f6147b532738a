package mqtt

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
)

func TestConnect(t *testing.T) {
	covers{v311: "3.1.3-1 3.1.4-4 3.2.0-1 3.12.4-1 7.0.0-2 7.1.1-1", v31: true,
		v5: "2.2.2-1 3.1.3-1 3.1.4-5 3.2.0-1 3.2.0-2 3.2.2-1 3.12.4-1 4.2.0-1"}.run(t, func(t *testing.T, b *node) {
		p := withWill(msg("will", "\xFF", 1))
		p.UserName, p.Password = "guest", "guest"
		c := b.dial()
		for _, oneByte := range p.Encode(b.version) {
			c.SendRaw([]byte{oneByte})
		}
		c.Send(asFilter("t")) // a client need not wait for CONNACK
		want(t, "code", wantNext(t, c, m.Connack, 0).Code, 0)
		wantNext(t, c, m.Suback, 1)
		wantSilence(t, c)
	})
}

func TestConnackOffersEveryFeature(t *testing.T) {
	covers{v5: "3.1.2-28 3.2.2-9 3.2.2-10 3.2.2-12 3.2.2-13 4.12.0-6"}.run(t, func(t *testing.T, b *node) {
		c := b.dial().Connect(withWill(retained("will", "w", 2)))
		for _, id := range []m.PropertyID{m.MaximumQoS, m.RetainAvailable, m.WildcardsAvailable, m.SharedAvailable,
			m.SubscriptionIDAvailable, m.ResponseInfo, m.AuthMethod} {
			wantAll(t, "property", c.Connack.Properties.All(id))
		}
		want(t, "granted QoS", c.Subscribe("t", 2), 2)
	})
}

func TestFirstPacketMustBeConnect(t *testing.T) {
	covers{v311: "3.1.0-1", v5: "3.1.0-1 3.14.0-1"}.run(t, func(t *testing.T, b *node) {
		for _, p := range []m.Packet{{Type: m.Pingreq}, retained("t", "early", 0), asFilter("t")} {
			c := b.dial()
			c.Send(p, connectPacket)
			want(t, "packets", len(c.ExpectClose()), 0)
		}
		b.expect(b.subscriber("late", "t", 1))
	})
}

func TestUnknownProtocolName(t *testing.T) {
	covers{v311: "3.1.2-1", v5: "3.1.2-1"}.run(t, func(t *testing.T, b *node) {
		body := connectPacket.Body(b.version)
		copy(body[2:], "mqtt")
		c := b.dial()
		c.SendRaw(m.Frame(0x10, body))
		want(t, "packets", len(c.ExpectClose()), 0)
	})
}

// The broker cannot know the CONNACK format of an unknown version, and uses that of 3.1.1.
func TestUnknownProtocolLevel(t *testing.T) {
	covers{v311: "3.1.2-2", v5: "3.1.2-2"}.run(t, func(t *testing.T, b *node) {
		for _, level := range []byte{0, 3, 6} {
			body := connectPacket.Body(b.version)
			body[len("..MQTT")] = level
			c := m.Dial(t, b.MQTTAddr(), m.V311)
			c.SendRaw(m.Frame(0x10, body))
			want(t, "code", wantNext(t, c, m.Connack, 0).Code, 1)
			want(t, "further packets", len(c.ExpectClose()), 0)
		}
	})
}

// refused sends CONNECT and a retained message, and checks that the broker refuses the first and ignores the second.
func (b *node) refused(p m.Packet, code byte) m.Packet {
	b.t.Helper()
	c := b.dial()
	p.Type = m.Connect
	c.Send(p, retained("refused", "must be ignored", 0))
	ack := wantNext(b.t, c, m.Connack, 0)
	want(b.t, "code", ack.Code, code)
	want(b.t, "further packets", len(c.ExpectClose()), 0)
	b.expect(b.subscriber("late", "refused", 1))
	return ack
}

func TestWrongPassword(t *testing.T) {
	covers{v311: "3.1.4-5 3.2.2-4 3.2.2-5", v5: "3.1.4-2 3.1.4-6 3.2.2-6 3.2.2-7 3.2.2-8 4.13.2-1", v31: true,
		options: func(o *server.Options) { o.Protocol.SilentClose = -1 }}.run(t, func(t *testing.T, b *node) {
		owner := b.resume("client")
		owner.Subscribe("#", 1)
		p := withWill(msg("will", "must be ignored", 1))
		p.UserName, p.Password, p.CleanStart = "guest", "wrong", false
		want(t, "session present", b.refused(p, b.code(4, badUserNameOrPassword)).SessionPresent, false)
		b.expect(owner) // is still connected
	})
}

func TestEnhancedAuthenticationIsRefused(t *testing.T) {
	covers{v5: "4.12.0-1 4.12.0-4"}.run(t, func(t *testing.T, b *node) {
		b.refused(m.Packet{Properties: m.Properties{m.Text(m.AuthMethod, "SCRAM-SHA-1")}}, badAuthMethod)
	})
}

func TestClientIDs(t *testing.T) {
	covers{v311: "3.1.3-5 3.1.3-9", v5: "3.1.3-5 3.1.3-8", v31: true}.run(t, func(t *testing.T, b *node) {
		for _, id := range []string{"a", "0123456789abcdefghijklm", "nopqrstuvwxyzABCDEFGHIJ", "KLMNOPQRSTUVWXYZ",
			"ünï/cöde #+.", long(233)} {
			c := b.subscriber(id, "t", 1)
			b.publish(msg("t", id, 1))
			b.expect(c, id)
		}
		b.refused(m.Packet{ClientID: long(234), CleanStart: true}, b.code(2, clientIDNotValid))
	})
}

func TestEmptyClientID(t *testing.T) {
	covers{v311: "3.1.3-6", v5: "3.1.3-6"}.run(t, func(t *testing.T, b *node) {
		first, second := b.subscriber("", "1", 1), b.subscriber("", "2", 1)
		b.publish(msg("1", "one", 1), msg("2", "two", 1))
		b.expect(first, "one")
		b.expect(second, "two")
	})
}

func TestEmptyClientIDNeedsCleanSession(t *testing.T) {
	covers{v311: "3.1.3-7 3.1.3-8"}.run(t, func(t *testing.T, b *node) { b.refused(m.Packet{}, 2) })
}

func TestAssignedClientID(t *testing.T) {
	covers{v5: "3.1.3-7 3.2.2-16"}.run(t, func(t *testing.T, b *node) {
		c := b.resume("")
		id := c.Connack.Properties.Get(m.AssignedClientID).Text
		if other := b.resume("").Connack.Properties.Get(m.AssignedClientID).Text; id == "" || id == other {
			t.Fatalf("assigned %q and %q", id, other)
		}
		c.Subscribe("t", 1)
		c.Disconnect()
		b.publish(msg("t", "kept", 1))
		b.expect(b.resume(id), "kept")
	})
}

func TestTakeover(t *testing.T) {
	covers{v311: "3.1.4-2", v5: "3.1.4-3", v31: true}.run(t, func(t *testing.T, b *node) {
		first := b.resume("client")
		first.Subscribe("t", 1)
		second := b.resume("client")
		first.ExpectDisconnect(sessionTakenOver)
		b.publish(msg("t", "continues", 1))
		b.expect(second, "continues")
		third := b.connect("client")
		second.ExpectDisconnect(sessionTakenOver)
		b.publish(msg("t", "not subscribed", 1))
		b.expect(third)
	})
}

func TestKeepAlive(t *testing.T) {
	covers{v311: "3.1.2-24", v5: "3.1.2-22 3.2.2-22"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("without keepalive", "will", 1)
		p := withWill(msg("will", "silent", 1))
		p.KeepAlive = 1
		began := time.Now()
		c := b.dial().Connect(p)
		wantAll(t, "server keep alive", c.Connack.Properties.All(m.ServerKeepAlive))
		c.ExpectDisconnect(keepAliveTimeout)
		if waited := time.Since(began); waited < 1500*time.Millisecond { // load can only make it longer
			t.Errorf("closed after %v", waited)
		}
		b.expect(watcher, "silent")
	})
}

func TestNothingCountsAfterDisconnect(t *testing.T) {
	covers{v311: "3.14.4-2", v5: "3.14.4-1"}.run(t, func(t *testing.T, b *node) {
		watcher, c := b.subscriber("watcher", "t", 1), b.connect("client")
		c.Send(msg("t", "before", 0), m.Packet{Type: m.Disconnect}, msg("t", "after", 0), m.Packet{Type: m.Pingreq})
		want(t, "packets", len(c.ExpectClose()), 0)
		b.expect(watcher, "before")
	})
}

func TestFailedPublishClosesTheConnection(t *testing.T) {
	covers{v311: "4.8.0-2", options: func(o *server.Options) { o.MQTT.Exchange = "not declared yet" }}.
		run(t, func(t *testing.T, b *node) {
			c := b.connect("client")
			c.Send(withID(msg("t", "", 1), 1))
			want(t, "packets", len(c.ExpectClose()), 0)
		})
}

func TestUnauthorizedPublish(t *testing.T) {
	t.Parallel()
	for name, stay := range map[string]bool{"closes": false, "is acknowledged": true} {
		t.Run(name, func(t *testing.T) {
			covers{v311: "3.3.5-2", options: func(o *server.Options) {
				o.FirstBoot.Users = []broker.FirstUser{{Name: "guest", Password: "guest", Configure: ".*", Read: ".*",
					Write: "^mqtt-subscription-"}}
				o.MQTT.StayConnected = stay
			}}.run(t, func(t *testing.T, b *node) {
				c := b.subscriber("client", "t", 1)
				if c.Send(withID(retained("t", "forbidden", 1), 7)); stay {
					wantNext(t, c, m.Puback, 7)
					wantSilence(t, c)
				} else {
					want(t, "packets", len(c.ExpectClose()), 0)
				}
				wantSilence(t, b.subscriber("late", "t", 1))
			})
		})
	}
}
