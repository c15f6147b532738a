package mqtt

import (
	"slices"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// encoder makes the bytes of a packet for a version.
type encoder func(m.Version) []byte

// firstByte replaces the type and the flags of a packet.
func firstByte(first byte, p m.Packet) encoder {
	return func(v m.Version) []byte { return m.Frame(first, p.Body(v)) }
}

func raw(b ...byte) encoder { return func(m.Version) []byte { return b } }

func subscribe(filters ...m.Filter) m.Packet {
	return m.Packet{Type: m.Subscribe, ID: 1, Filters: filters}
}

func unsubscribe(filters ...m.Filter) m.Packet {
	return m.Packet{Type: m.Unsubscribe, ID: 1, Filters: filters}
}

func filter(topic string) m.Filter { return m.Filter{Topic: topic} }

// badStrings are an invalid byte, a surrogate, an overlong encoding and U+0000.
var badStrings = []string{"a\xFF", "\xED\xA0\x80", "\xC0\xAF", "a\x00b"}

// each makes one packet for each string.
func each(values []string, packet func(string) m.Packet) (all []encoder) {
	for _, s := range values {
		all = append(all, packet(s).Encode)
	}
	return all
}

func inProperty(id m.PropertyID) func(string) m.Packet {
	return func(s string) m.Packet { return msg("t", "", 0, m.Text(id, s)) }
}

func asTopic(s string) m.Packet  { return msg(s, "", 0) }
func asFilter(s string) m.Packet { return subscribe(filter(s)) }

// invalidPackets close the connection of a client that is logged in. In 5.0, DISCONNECT with the code precedes that.
var invalidPackets = []struct {
	name string
	covers
	code    byte
	packets []encoder
}{
	{"string in topic", covers{v311: "1.5.3-1 1.5.3-2 3.3.2-1 4.7.3-2 4.8.0-1", v31: true,
		v5: "1.5.4-1 1.5.4-2 3.3.2-1 4.7.3-2 4.13.1-1 4.13.2-1 3.14.2-1 3.14.2-2 3.14.4-1 3.14.4-2"},
		malformedPacket, each(badStrings, asTopic)},
	{"string in SUBSCRIBE", covers{v311: "3.8.3-1 4.7.3-2", v5: "3.8.3-1 4.7.3-2"},
		malformedPacket, each(badStrings, asFilter)},
	{"string in UNSUBSCRIBE", covers{v311: "3.10.3-1", v5: "3.10.3-1"},
		malformedPacket, each(badStrings, func(s string) m.Packet { return unsubscribe(filter(s)) })},
	{"string in user property", covers{v5: "1.5.7-1"}, malformedPacket, slices.Concat(
		each(badStrings, func(s string) m.Packet { return msg("t", "", 0, m.User(s, "v")) }),
		each(badStrings, func(s string) m.Packet { return msg("t", "", 0, m.User("k", s)) }))},
	{"string in response topic", covers{v5: "3.3.2-13"}, malformedPacket,
		each(badStrings, inProperty(m.ResponseTopic))},
	{"string in content type", covers{v5: "3.3.2-19"}, malformedPacket, each(badStrings, inProperty(m.ContentType))},
	{"padded length", covers{v5: "1.5.5-1"}, malformedPacket,
		[]encoder{raw(0xC0, 0x80, 0), raw(0x30, 5, 0, 1, 't', 0x80, 0)}},
	{"five-byte length", covers{v311: "4.8.0-1", v5: "4.13.1-1"}, malformedPacket,
		[]encoder{raw(0x30, 0xFF, 0xFF, 0xFF, 0xFF, 1)}},
	{"no property length", covers{v5: "2.2.2-1"}, malformedPacket, []encoder{raw(0x30, 3, 0, 1, 't')}},
	{"reserved flags", covers{v311: "2.2.2-1 2.2.2-2", v5: "2.1.3-1"}, malformedPacket, []encoder{
		raw(0xC1, 0), raw(0x42, 2, 0, 1), raw(0x54, 2, 0, 1), raw(0x78, 2, 0, 1), raw(0, 0)}},
	{"PUBREL flags", covers{v311: "3.6.1-1", v5: "3.6.1-1"}, malformedPacket,
		[]encoder{raw(0x60, 2, 0, 1), raw(0x6A, 2, 0, 1)}},
	{"SUBSCRIBE flags", covers{v311: "3.8.1-1", v5: "3.8.1-1"}, malformedPacket,
		[]encoder{firstByte(0x80, asFilter("t")), firstByte(0x83, asFilter("t"))}},
	{"UNSUBSCRIBE flags", covers{v311: "3.10.1-1", v5: "3.10.1-1"}, malformedPacket,
		[]encoder{firstByte(0xA0, unsubscribe(filter("t"))), firstByte(0xA6, unsubscribe(filter("t")))}},
	{"DISCONNECT flags", covers{v311: "3.14.1-1", v5: "3.14.1-1"}, malformedPacket, []encoder{raw(0xE1, 0)}},
	{"AUTH flags", covers{v5: "3.15.1-1"}, malformedPacket, []encoder{raw(0xF1, 0)}},
	{"AUTH without a method", covers{v5: "4.12.0-7 4.12.1-1"}, protocolError, []encoder{
		m.Packet{Type: m.Auth, Code: 0x19, Properties: m.Properties{m.Text(m.AuthMethod, "SCRAM-SHA-1")}}.Encode}},
	{"packet ID 0", covers{v311: "2.3.1-1", v5: "2.2.1-3"}, protocolError, []encoder{msg("t", "", 1).Encode,
		msg("t", "", 2).Encode, withID(asFilter("t"), 0).Encode, withID(unsubscribe(filter("t")), 0).Encode}},
	{"second CONNECT", covers{v311: "3.1.0-2", v5: "3.1.0-2 3.2.0-2", v31: true}, protocolError,
		[]encoder{connectPacket.Encode}},
	{"packet of a server", covers{v311: "4.8.0-1", v5: "4.13.1-1"}, protocolError, []encoder{
		m.Packet{Type: m.Connack}.Encode, m.Packet{Type: m.Suback, ID: 1}.Encode, raw(0xD0, 0)}},
	{"DUP with QoS 0", covers{v311: "3.3.1-2", v5: "3.3.1-2"}, malformedPacket,
		[]encoder{firstByte(0x38, asTopic("t"))}},
	{"QoS 3", covers{v311: "3.3.1-4", v5: "3.3.1-4", v31: true}, malformedPacket,
		[]encoder{withID(msg("t", "", 3), 1).Encode}},
	{"wildcard in topic", covers{v311: "3.3.2-2 4.7.1-1", v5: "3.3.2-2 4.7.0-1", v31: true}, topicNameInvalid,
		each([]string{"#", "a/+", "a+b"}, asTopic)},
	{"long topic", covers{v311: "4.7.3-3", v5: "4.7.3-3"}, topicNameInvalid,
		each([]string{long(256), long(65535)}, asTopic)},
	{"empty topic", covers{v311: "4.7.3-1", v5: "4.7.3-1"}, protocolError, []encoder{asTopic("").Encode}},
	{"empty filter", covers{v311: "4.7.3-1", v5: "4.7.3-1"}, topicFilterInvalid, []encoder{asFilter("").Encode}},
	{"misplaced #", covers{v311: "4.7.1-2", v5: "4.7.1-1"}, topicFilterInvalid,
		each([]string{"a#", "#/a", "a/#/", "##"}, asFilter)},
	{"misplaced +", covers{v311: "4.7.1-3", v5: "4.7.1-2"}, topicFilterInvalid,
		each([]string{"a+", "+a/b", "a/++"}, asFilter)},
	{"shared filter", covers{v5: "4.8.2-1 4.8.2-2"}, topicFilterInvalid,
		each([]string{"$share//t", "$share/g", "$share/g/", "$share/+/t", "$share/g#/t", "$share/g/a#"}, asFilter)},
	{"No Local on a shared subscription", covers{v5: "3.8.3-4"}, protocolError,
		[]encoder{subscribe(m.Filter{Topic: "$share/g/t", NoLocal: true}).Encode}},
	{"SUBSCRIBE without a filter", covers{v311: "3.8.3-3", v5: "3.8.3-2"}, protocolError,
		[]encoder{subscribe().Encode}},
	{"UNSUBSCRIBE without a filter", covers{v311: "3.10.3-2", v5: "3.10.3-2"}, protocolError,
		[]encoder{unsubscribe().Encode}},
	{"reserved subscription options", covers{v311: "3.8.3-4", v5: "3.8.3-5"}, malformedPacket, []encoder{
		subscribe(m.Filter{Topic: "t", QoS: 0x40}).Encode, subscribe(m.Filter{Topic: "t", QoS: 0x80}).Encode}},
	{"subscription options of 5.0", covers{v311: "3.8.3-4"}, 0,
		[]encoder{subscribe(m.Filter{Topic: "t", NoLocal: true}).Encode}},
	{"subscription option 3", covers{v311: "3.8.3-4", v5: "4.13.1-1"}, protocolError, []encoder{
		subscribe(m.Filter{Topic: "t", QoS: 3}).Encode, subscribe(m.Filter{Topic: "t", RetainHandling: 3}).Encode}},
	{"topic alias out of range", covers{v5: "3.3.2-8 3.3.2-9 3.2.2-17"}, topicAliasInvalid, []encoder{
		msg("t", "", 0, m.Int(m.TopicAlias, 0)).Encode, msg("t", "", 0, m.Int(m.TopicAlias, 17)).Encode}},
	{"wildcard in response topic", covers{v5: "3.3.2-14"}, protocolError,
		each([]string{"a/#", "+"}, inProperty(m.ResponseTopic))},
	{"subscription ID in PUBLISH", covers{v5: "3.3.4-6"}, protocolError,
		[]encoder{msg("t", "", 0, m.Int(m.SubscriptionID, 1)).Encode}},
	{"repeated property", covers{v5: "4.13.1-1"}, protocolError,
		[]encoder{msg("t", "", 0, m.Int(m.MessageExpiry, 1), m.Int(m.MessageExpiry, 1)).Encode}},
	{"session expiry only in DISCONNECT", covers{v5: "4.13.1-1"}, protocolError,
		[]encoder{m.Packet{Type: m.Disconnect, Properties: m.Properties{m.Int(m.SessionExpiry, 1)}}.Encode}},
}

func TestInvalidPacket(t *testing.T) {
	t.Parallel()
	for _, invalid := range invalidPackets {
		t.Run(invalid.name, func(t *testing.T) {
			invalid.run(t, func(t *testing.T, b *node) {
				watcher := b.subscriber("watcher", "will", 1)
				for i, encode := range invalid.packets {
					c := b.dial().Connect(withWill(msg("will", "gone", 1)))
					c.SendRaw(append(encode(b.version), m.Packet{Type: m.Pingreq}.Encode(b.version)...))
					got := c.ExpectClose()
					told := len(got) == 1 && got[0].Type == m.Disconnect && got[0].Code == invalid.code
					if b.version == m.V5 && !told || b.version != m.V5 && len(got) > 0 {
						t.Errorf("packet %d: received %v; the code in 5.0 is 0x%02X", i, got, invalid.code)
					}
					want(t, "will", watcher.Receive().Payload, "gone")
				}
			})
		})
	}
}

var connectPacket = m.Packet{Type: m.Connect, ClientID: "client", CleanStart: true}

func withWill(will m.Packet) m.Packet {
	p := connectPacket
	p.Will = &will
	return p
}

func withLogin(user, password string) m.Packet {
	p := connectPacket
	p.UserName, p.Password = user, password
	return p
}

// toggle inverts connect flags of a CONNECT packet.
func toggle(flags byte, p m.Packet) encoder {
	return func(v m.Version) []byte {
		body := p.Body(v)
		body[len("..MQTT.")] ^= flags
		return m.Frame(0x10, body)
	}
}

// invalidConnects are malformed. Before 5.0 they get no response.
var invalidConnects = []struct {
	name string
	covers
	packets []encoder
}{
	{"reserved flag", covers{v311: "3.1.2-3 3.1.4-1 3.2.2-6", v5: "3.1.2-3 3.1.4-1 3.14.0-1"},
		[]encoder{toggle(0x01, connectPacket)}},
	{"will flag without a will", covers{v311: "3.1.2-9", v5: "3.1.2-9"}, []encoder{toggle(0x04, connectPacket)}},
	{"will without its flag", covers{v311: "3.1.2-11", v5: "3.1.3-1"}, []encoder{toggle(0x04, withWill(asTopic("t")))}},
	{"will QoS without a will", covers{v311: "3.1.2-11 3.1.2-13", v5: "3.1.2-11"},
		[]encoder{toggle(0x08, connectPacket), toggle(0x10, connectPacket)}},
	{"will QoS 3", covers{v311: "3.1.2-14", v5: "3.1.2-12"}, []encoder{withWill(msg("t", "", 3)).Encode}},
	{"will retain without a will", covers{v311: "3.1.2-15", v5: "3.1.2-13"}, []encoder{toggle(0x20, connectPacket)}},
	{"user name without its flag", covers{v311: "3.1.2-18", v5: "3.1.2-16"},
		[]encoder{toggle(0x80, withLogin("u", ""))}},
	{"user name flag only", covers{v311: "3.1.2-19", v5: "3.1.2-17"}, []encoder{toggle(0x80, connectPacket)}},
	{"password without its flag", covers{v311: "3.1.2-20", v5: "3.1.2-18"},
		[]encoder{toggle(0x40, withLogin("u", "p"))}},
	{"password flag only", covers{v311: "3.1.2-21", v5: "3.1.2-19"}, []encoder{toggle(0x40, withLogin("u", ""))}},
	{"password without a user name", covers{v311: "3.1.2-22"}, []encoder{withLogin("", "p").Encode}},
	{"no client ID", covers{v311: "3.1.3-3", v5: "3.1.3-3"}, []encoder{func(v m.Version) []byte {
		body := m.Packet{Type: m.Connect, CleanStart: true}.Body(v)
		return m.Frame(0x10, body[:len(body)-2])
	}}},
	{"string in client ID", covers{v311: "3.1.3-4", v5: "3.1.3-4"},
		each(badStrings, func(s string) m.Packet { return m.Packet{Type: m.Connect, ClientID: s} })},
	{"string in will topic", covers{v311: "3.1.3-10", v5: "3.1.3-11"},
		each(badStrings, func(s string) m.Packet { return withWill(asTopic(s)) })},
	{"string in user name", covers{v311: "3.1.3-11", v5: "3.1.3-12"},
		each(badStrings, func(s string) m.Packet { return withLogin(s, "p") })},
}

func TestInvalidConnect(t *testing.T) {
	t.Parallel()
	for _, invalid := range invalidConnects {
		t.Run(invalid.name, func(t *testing.T) {
			invalid.run(t, func(t *testing.T, b *node) {
				for _, encode := range invalid.packets {
					c := b.dial()
					if c.SendRaw(encode(b.version)); b.version == m.V5 {
						want(t, "code", wantNext(t, c, m.Connack, 0).Code, malformedPacket)
					}
					want(t, "further packets", len(c.ExpectClose()), 0)
				}
			})
		})
	}
}
