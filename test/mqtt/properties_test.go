package mqtt

import (
	"testing"
	"time"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
)

// messageProperties are the properties that a subscriber must receive unchanged.
var messageProperties = m.Properties{m.User("z", "1"), m.Int(m.PayloadFormat, 1), m.User("a", ""),
	m.Text(m.ContentType, "text/ü"+long(300)), m.Text(m.ResponseTopic, "reply.to/me"), m.User("z", "0"),
	m.Text(m.CorrelationData, "\x00\xFF"+long(300)), m.User(long(300), "\uFEFF"), m.User("z", "1")}

func wantMessageProperties(t *testing.T, p m.Packet) {
	t.Helper()
	for _, property := range messageProperties {
		wantAll(t, "properties", p.Properties.All(property.ID), messageProperties.All(property.ID)...)
	}
}

func TestPropertiesAreForwarded(t *testing.T) {
	covers{v5: "3.3.2-4 3.3.2-15 3.3.2-16 3.3.2-17 3.3.2-18 3.3.2-20"}.run(t, func(t *testing.T, b *node) {
		live, away := b.subscriber("live", "t", 0), b.resume("away")
		away.Subscribe("t", 1)
		away.Disconnect()
		old := m.Dial(t, b.MQTTAddr(), m.V311).Connect(m.Packet{ClientID: "old", CleanStart: true})
		old.Subscribe("t", 1)
		b.publish(retained("t", "text", 1, messageProperties...))
		for _, c := range []*m.Client{live, b.resume("away"), b.subscriber("late", "t", 1)} {
			wantMessageProperties(t, b.expect(c, "text")[0])
		}
		b.expect(old, "text")
	})
}

func TestMessageExpiry(t *testing.T) {
	covers{v5: "3.3.2-5 3.3.2-6"}.run(t, func(t *testing.T, b *node) {
		c := b.resume("client")
		c.Subscribe("t/+", 1)
		c.Disconnect()
		b.publish(retained("t/1", "long", 1, m.Int(m.MessageExpiry, 100)),
			retained("t/2", "short", 1, m.Int(m.MessageExpiry, 10)), retained("t/3", "unlimited", 1))
		b.clock.Advance(30 * time.Second)
		for _, c := range []*m.Client{b.resume("client"), b.subscriber("late", "t/+", 1)} {
			got := b.expect(c, "long", "unlimited")
			wantAll(t, "expiry", got[0].Properties.All(m.MessageExpiry), m.Int(m.MessageExpiry, 70))
			wantAll(t, "expiry", got[1].Properties.All(m.MessageExpiry))
		}
	})
}

func TestTopicAliasesOfTheClient(t *testing.T) {
	covers{v5: "3.3.2-7 3.3.2-12"}.run(t, func(t *testing.T, b *node) {
		watcher, c := b.subscriber("watcher", "#", 1), b.resume("client")
		limit := c.Connack.Properties.Get(m.TopicAliasMaximum).Int
		want(t, "topic alias maximum", limit, 16)
		for _, prefix := range []string{"first/", "redefined/"} {
			for _, define := range []bool{true, false} {
				for alias := uint32(1); alias <= limit; alias++ {
					topic, p := prefix+long(int(alias)), msg("", "", 1, m.Int(m.TopicAlias, alias))
					if define {
						p.Topic = topic
					}
					c.Publish(p)
					got := watcher.Receive()
					want(t, "topic", got.Topic, topic)
					wantAll(t, "properties", got.Properties)
				}
			}
		}
		c.Disconnect()
		c = b.resume("client")
		c.Send(msg("", "", 0, m.Int(m.TopicAlias, 1)))
		c.ExpectDisconnect(protocolError)
	})
}

func TestTopicAliasesOfTheServer(t *testing.T) {
	covers{v5: "3.1.2-26 3.1.2-27 3.3.2-7 3.3.2-8 3.3.2-11"}.run(t, func(t *testing.T, b *node) {
		two := m.Properties{m.Int(m.TopicAliasMaximum, 2)}
		for _, properties := range []m.Properties{two, two, {m.Int(m.TopicAliasMaximum, 0)}, nil} {
			c, limit := b.resume("client", properties...), properties.Get(m.TopicAliasMaximum).Int
			c.Subscribe("t/+", 1)
			aliases := map[uint32]string{}
			for _, topic := range []string{"t/1", "t/2", "t/3", "t/3", "t/2", "t/1"} {
				b.publish(msg(topic, "", 1))
				p := c.Receive()
				alias := p.Properties.Get(m.TopicAlias).Int
				if alias > limit {
					t.Fatalf("alias %d exceeds %d", alias, limit)
				}
				if p.Topic != "" {
					aliases[alias] = p.Topic
				}
				want(t, "topic", aliases[alias], topic)
			}
			c.Disconnect()
		}
	})
}

func TestMaximumPacketSizeOfTheClient(t *testing.T) {
	covers{v5: "3.1.2-24 3.1.2-25"}.run(t, func(t *testing.T, b *node) {
		const limit, overhead = 100, 8
		b.publish(retained("t", long(limit), 1))
		c := b.resume("client", m.Int(m.MaxPacketSize, limit), m.Int(m.ReceiveMaximum, 1))
		c.Subscribe("t", 1)
		b.publish(msg("t", long(limit-overhead+1), 1), msg("t", long(limit-overhead), 1))
		b.expect(c, long(limit-overhead))
		c.Disconnect()
		b.expect(b.resume("client"))
	})
}

func TestMaximumPacketSizeOfTheServer(t *testing.T) {
	covers{v5: "3.2.2-15", options: func(o *server.Options) { o.MQTT.MaxPacketBytes = 100 }}.
		run(t, func(t *testing.T, b *node) {
			const overhead = 8
			c := b.connect("client")
			want(t, "maximum packet size", c.Connack.Properties.Get(m.MaxPacketSize).Int, 100)
			c.Publish(msg("t", long(100-overhead), 1))
			c.Send(withID(msg("t", long(100-overhead+1), 1), 1))
			c.ExpectDisconnect(packetTooLarge)
		})
}

func TestReasonStringRespectsTheMaximumPacketSize(t *testing.T) {
	covers{v5: "3.2.2-19 3.2.2-20 3.14.2-3 3.14.2-4"}.run(t, func(t *testing.T, b *node) {
		for limit := uint32(30); limit <= 150; limit += 3 {
			size := m.Int(m.MaxPacketSize, limit)
			ack := b.dial().TryConnect(m.Packet{ClientID: long(300), Properties: m.Properties{size}})
			c := b.connect("client", size)
			c.Send(asTopic("#"))
			for _, p := range []m.Packet{ack, c.Expect(m.Disconnect)} {
				if limit == 30 || limit == 150 {
					want(t, p.Type.String()+" has a reason", p.Properties.Has(m.ReasonString), limit == 150)
				}
			}
		}
	})
}

// Acknowledgements never have properties, so they cannot violate a limit of the client.
func TestAcknowledgementsHaveNoProperties(t *testing.T) {
	covers{v5: "3.1.2-29 3.4.2-1 3.4.2-2 3.4.2-3 3.5.2-1 3.5.2-2 3.5.2-3 3.6.2-1 3.6.2-2 3.6.2-3 3.7.2-1 3.7.2-2 " +
		"3.7.2-3 3.9.2-1 3.9.2-2 3.11.2-1 3.11.2-2"}.run(t, func(t *testing.T, b *node) {
		for problemInfo := range uint32(2) {
			c := b.connect("client", m.Int(m.RequestProblemInfo, problemInfo))
			for _, tc := range []struct {
				request  m.Packet
				response m.Type
				code     byte
			}{
				{msg("t", "", 1), m.Puback, noMatchingSubscribers},
				{msg("t", "", 2), m.Pubrec, noMatchingSubscribers},
				{m.Packet{Type: m.Pubrec}, m.Pubrel, packetIDNotFound},
				{m.Packet{Type: m.Pubrel}, m.Pubcomp, packetIDNotFound},
				{asFilter(long(256)), m.Suback, topicFilterInvalid},
				{unsubscribe(filter("t")), m.Unsuback, noSubscriptionExisted},
			} {
				p := withID(tc.request, c.NextID())
				p.Properties = m.Properties{m.User("k", "v")}
				c.Send(p)
				got := wantNext(t, c, tc.response, p.ID)
				want(t, "code of "+got.Type.String(), append(got.Codes, got.Code)[0], tc.code)
				wantAll(t, "properties", got.Properties)
			}
		}
	})
}
