package wire

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

var versions = []Version{V31, V311, V5}

var messageProperties = m.Properties{m.User("a", "1"), m.Int(m.PayloadFormat, 1), m.Int(m.MessageExpiry, 60),
	m.Text(m.ContentType, "text/plain"), m.Text(m.ResponseTopic, "reply"), m.Text(m.CorrelationData, "\x00\xFF"),
	m.User("a", "2")}

// with returns messageProperties with one more at index i.
func with(i int, p m.Property) m.Properties {
	return slices.Insert(slices.Clone(messageProperties), i, p)
}

// Each of these packets uses every field and property that its type has.
var (
	fullConnect = m.Packet{Type: m.Connect, ClientID: "id", UserName: "user", Password: "\xFF", CleanStart: true,
		KeepAlive: 300, Properties: m.Properties{m.Int(m.SessionExpiry, 70_000), m.Int(m.ReceiveMaximum, 5),
			m.Int(m.MaxPacketSize, 1<<31), m.Int(m.TopicAliasMaximum, 7), m.Int(m.RequestProblemInfo, 0),
			m.Int(m.RequestResponseInfo, 1), m.Text(m.AuthData, "\x00"), m.Text(m.AuthMethod, "method"),
			m.User("k", "v")},
		Will: &m.Packet{Topic: "will", Payload: "\x00", QoS: 2, Retain: true,
			Properties: with(2, m.Int(m.WillDelay, 9))}}
	fullPublish = m.Packet{Type: m.Publish, Topic: "a/b", Payload: "body", QoS: 2, ID: 258, Retain: true, Dup: true,
		Properties: with(3, m.Int(m.TopicAlias, 4))}
	fullAck = m.Packet{Type: m.Pubrec, ID: 258, Code: 0x87,
		Properties: m.Properties{m.Text(m.ReasonString, "no"), m.User("k", "v")}}
	fullSubscribe = m.Packet{Type: m.Subscribe, ID: 258, Filters: []m.Filter{{Topic: "a/#", QoS: 2}, {Topic: "#x"}},
		Properties: m.Properties{m.Int(m.SubscriptionID, MaxRemaining), m.User("k", "v")}}
	fullUnsubscribe = m.Packet{Type: m.Unsubscribe, ID: 258, Filters: fullSubscribe.Filters,
		Properties: m.Properties{m.User("k", "v")}}
	fullDisconnect = m.Packet{Type: m.Disconnect, Code: 4, Properties: m.Properties{m.Int(m.SessionExpiry, 8),
		m.Text(m.ReasonString, "bye"), m.Text(m.ServerReference, "other"), m.User("k", "v")}}
)

type ack struct {
	id   uint16
	code Code
}

type list[T any] struct {
	id    uint16
	items []T
}

// parse decodes a body with the decoder for its type.
func parse(first byte, body []byte, v Version) (any, error) {
	h := Header{Type: Type(first >> 4), Flags: first & 15, Remaining: len(body)}
	switch h.Type {
	case TypeConnect:
		c := new(Connect)
		return c, ParseConnect(body, c)
	case TypePublish:
		p := new(Publish)
		return p, ParsePublish(h, body, v, p)
	case TypeSubscribe:
		id, subs, err := ParseSubscribe(body, v)
		return list[Subscription]{id, subs}, err
	case TypeUnsubscribe:
		id, filters, err := ParseUnsubscribe(body, v)
		return list[string]{id, filters}, err
	case TypeDisconnect:
		return ParseDisconnect(body, v)
	}
	id, code, err := ParseAck(h, body, v)
	return ack{id, code}, err
}

func split(p m.Packet, v Version) (first byte, body []byte) {
	return p.Encode(m.Version(v))[0], p.Body(m.Version(v))
}

func wantParsed(t *testing.T, p m.Packet, v Version, want any) {
	t.Helper()
	first, body := split(p, v)
	got, err := parse(first, body, v)
	if p.Type != m.Publish {
		clear(body) // the result must not alias it
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v in %v:\n got %+v, %v\nwant %+v", p, v, got, err, want)
	}
}

func TestParseConnect(t *testing.T) {
	for _, v := range versions {
		want := Connect{Version: v, ReceiveMaximum: 65535, RequestProblemInfo: true}
		wantParsed(t, m.Packet{Type: m.Connect}, v, &want)
		want.CleanStart, want.KeepAlive, want.ClientID = true, 300, "id"
		want.UserName, want.HasUserName, want.Password, want.HasPassword = "user", true, "\xFF", true
		want.Will = &Will{Topic: []byte("will"), Payload: []byte{0}, QoS: 2, Retain: true}
		if v == V5 {
			want.SessionExpiry, want.ReceiveMaximum, want.MaxPacketSize, want.TopicAliasMaximum = 70_000, 5, 1<<31, 7
			want.RequestProblemInfo, want.AuthMethod, want.HasAuthMethod = false, "method", true
			want.UserProperties = [][2]string{{"k", "v"}}
			want.Will.Properties, want.Will.Delay = messageProperties.Encode(), 9
		}
		wantParsed(t, fullConnect, v, &want)
	}
}

func TestConnectRulesThatDependOnTheVersion(t *testing.T) {
	const clientID = "\x00\x00\x00\x01c" // and the keep alive before it
	for _, c := range []struct {
		name, body string
		version    Version
		code       Code
	}{
		{"3.1 may omit flagged credentials", "\x00\x06MQIsdp\x03\xC2" + clientID, V31, Success},
		{"3.1.1 may not", "\x00\x04MQTT\x04\xC2" + clientID, V311, MalformedPacket},
		{"3.1 has no reserved flags", "\x00\x06MQIsdp\x03\x2B" + clientID, V31, Success},
		{"3.1.1 has", "\x00\x04MQTT\x04\x03" + clientID, V311, MalformedPacket},
		{"password only in 3.1.1", "\x00\x04MQTT\x04\x42" + clientID + "\x00\x01p", V311, MalformedPacket},
		{"password only in 5.0", "\x00\x04MQTT\x05\x42\x00" + clientID + "\x00\x01p", V5, Success},
		{"name of 3.1 with level 4", "\x00\x06MQIsdp\x04\x02" + clientID, 0, UnsupportedProtocolVersion},
		{"level 6", "\x00\x04MQTT\x06", 0, UnsupportedProtocolVersion},
		{"no level", "\x00\x04MQTT", 0, MalformedPacket},
		{"another name", "\x00\x04AMQP\x04\x02" + clientID, 0, MalformedPacket},
	} {
		got := Connect{Version: V5}
		if err := ParseConnect([]byte(c.body), &got); codeOf(t, err) != c.code || got.Version != c.version {
			t.Errorf("%s: version %v, %v", c.name, got.Version, err)
		}
	}
}

func TestParseOtherPackets(t *testing.T) {
	for _, v := range versions {
		publish := Publish{QoS: 2, Retain: true, Dup: true, PacketID: 258, Topic: []byte("a/b"),
			Payload: []byte("body")}
		acked, disconnect, subs := ack{id: 258}, Disconnect{}, []Subscription{{Filter: "a/#", QoS: 2}, {Filter: "#x"}}
		wantParsed(t, m.Packet{Type: m.Publish, Topic: "t"}, v, &Publish{Topic: []byte("t"), Payload: []byte{}})
		wantParsed(t, m.Packet{Type: m.Puback, ID: 258}, v, acked)
		wantParsed(t, m.Packet{Type: m.Disconnect}, v, disconnect)
		if v == V5 {
			publish.Properties, publish.TopicAlias, acked.code = fullPublish.Properties.Encode(), 4, NotAuthorized
			disconnect = Disconnect{Code: DisconnectWithWill, SessionExpiry: 8, HasSessionExpiry: true}
			subs[0].ID, subs[1].ID = MaxRemaining, MaxRemaining
		}
		wantParsed(t, fullPublish, v, &publish)
		wantParsed(t, fullAck, v, acked)
		wantParsed(t, fullDisconnect, v, disconnect)
		wantParsed(t, fullSubscribe, v, list[Subscription]{258, subs})
		wantParsed(t, fullUnsubscribe, v, list[string]{258, []string{"a/#", "#x"}})
	}
	wantParsed(t, m.Packet{Type: m.Pubrel, ID: 1, Code: 0x92}, V5, ack{1, PacketIDNotFound})
	wantParsed(t, m.Packet{Type: m.Disconnect, Code: 4}, V5, Disconnect{Code: DisconnectWithWill})
	wantParsed(t, m.Packet{Type: m.Subscribe, ID: 1, Filters: []m.Filter{{Topic: "a", NoLocal: true, RetainHandling: 1},
		{Topic: "b", RetainAsPublished: true, RetainHandling: 2}}}, V5, list[Subscription]{1, []Subscription{
		{Filter: "a", NoLocal: true, RetainHandling: 1}, {Filter: "b", RetainAsPublished: true, RetainHandling: 2}}})
}

// test/mqtt has the cases for which the specification has a numbered statement.
func TestInvalidPackets(t *testing.T) {
	has := func(typ m.Type, properties ...m.Property) m.Packet {
		return m.Packet{Type: typ, ID: 1, Topic: "t", Filters: []m.Filter{{Topic: "t"}}, Properties: properties}
	}
	will := func(topic string, properties ...m.Property) m.Packet {
		return m.Packet{Type: m.Connect, Will: &m.Packet{Topic: topic, Properties: properties}}
	}
	for code, packets := range map[Code][]m.Packet{
		MalformedPacket: {has(m.Connect, m.Int(m.WillDelay, 1)), has(m.Publish, m.Int(m.WillDelay, 1)),
			has(m.Publish, m.Property{ID: 0x41}), has(m.Publish, m.Property{ID: 0}),
			has(m.Puback, m.Int(m.TopicAlias, 1)),
			has(m.Unsubscribe, m.Int(m.SubscriptionID, 1)), has(m.Subscribe, m.Int(m.SubscriptionID, MaxRemaining+1)),
			will("t", m.Int(m.TopicAlias, 1)), has(m.Disconnect, m.Text(m.ReasonString, "\xFF"))},
		ProtocolError: {has(m.Connect, m.Int(m.ReceiveMaximum, 0)), has(m.Connect, m.Int(m.MaxPacketSize, 0)),
			has(m.Connect, m.Int(m.RequestProblemInfo, 2)), has(m.Connect, m.Text(m.AuthData, "")),
			has(m.Publish, m.Int(m.PayloadFormat, 2)), has(m.Publish, m.Text(m.ResponseTopic, "")),
			has(m.Subscribe, m.Int(m.SubscriptionID, 0)), will("t", m.Int(m.WillDelay, 1), m.Int(m.WillDelay, 1)),
			has(m.Subscribe, m.Int(m.SubscriptionID, 1), m.Int(m.SubscriptionID, 2)), {Type: m.Puback}},
		TopicNameInvalid: {will(""), will("a/#")},
		QuotaExceeded: {{Type: m.Subscribe, ID: 1, Filters: make([]m.Filter, MaxFilters+1)},
			{Type: m.Unsubscribe, ID: 1, Filters: make([]m.Filter, MaxFilters+1)}},
		Success: {{Type: m.Subscribe, ID: 1, Filters: make([]m.Filter, MaxFilters)},
			{Type: m.Publish, Properties: m.Properties{m.Int(m.TopicAlias, 1)}}},
	} {
		for _, p := range packets {
			first, body := split(p, V5)
			if _, err := parse(first, body, V5); codeOf(t, err) != code {
				t.Errorf("%v: got %v, want %v", p, err, code)
			}
		}
	}
}

func TestTruncatedAndOverlongPackets(t *testing.T) {
	for _, c := range []struct {
		packet m.Packet
		valid  []int // the lengths at which a shorter packet is complete; negative ones count from the end
	}{
		{fullConnect, nil}, {fullAck, []int{2, 3}}, {fullDisconnect, []int{0, 1}}, {fullSubscribe, []int{-5}},
		{fullUnsubscribe, []int{-4}}, {fullPublish, []int{-4, -3, -2, -1}},
	} {
		first, body := split(c.packet, V5)
		for n := range body {
			_, err := parse(first, body[:n], V5)
			if valid := slices.Contains(c.valid, n) || slices.Contains(c.valid, n-len(body)); valid != (err == nil) {
				t.Errorf("the first %d of %d bytes of %v: %v", n, len(body), c.packet.Type, err)
			}
		}
		_, err := parse(first, append(body, 0), V5)
		if c.packet.Type != m.Publish && codeOf(t, err) != MalformedPacket {
			t.Errorf("%v with another byte: %v", c.packet.Type, err)
		}
	}
}

func TestAppendWithoutAlias(t *testing.T) {
	want := append([]byte("prefix"), messageProperties.Encode()...)
	cases := []m.Properties{messageProperties}
	for i := range len(messageProperties) + 1 {
		cases = append(cases, with(i, m.Int(m.TopicAlias, 0x2323)))
	}
	for _, properties := range cases {
		if got := AppendWithoutAlias([]byte("prefix"), properties.Encode()); !bytes.Equal(got, want) {
			t.Errorf("%v: got %q", properties, got)
		}
	}
}

func TestMessagePathDoesNotAllocate(t *testing.T) {
	buffer := make([]byte, 0, 256)
	for _, v := range versions {
		publish, acked := fullPublish.Encode(m.Version(v)), fullAck.Body(m.Version(v))
		if n := testing.AllocsPerRun(10, func() {
			var p Publish
			h, _, _ := ParseHeader(publish)
			if CheckFlags(h, v) != nil || ParsePublish(h, publish[h.Size:], v, &p) != nil {
				t.Fatal("PUBLISH is refused")
			}
			id, code, err := ParseAck(Header{Type: TypePubrec}, acked, v)
			if err != nil {
				t.Fatal(err)
			}
			AppendAck(AppendWithoutAlias(buffer, p.Properties), v, TypePubrel, id, code)
		}); n != 0 {
			t.Errorf("%v: %v allocations", v, n)
		}
	}
}

func BenchmarkParsePublish(b *testing.B) {
	for name, properties := range map[string]m.Properties{"plain": nil, "properties": messageProperties} {
		packet := m.Packet{Type: m.Publish, Topic: "site/7/device/42/temperature", QoS: 1, ID: 1,
			Payload: string(make([]byte, 128)), Properties: properties}.Encode(m.V5)
		b.Run(name, func(b *testing.B) {
			var p Publish
			for b.Loop() {
				h, _, _ := ParseHeader(packet)
				if err := ParsePublish(h, packet[h.Size:], V5, &p); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
