package wire

import (
	"bytes"
	"slices"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func FuzzParseHeader(f *testing.F) {
	f.Add([]byte{0x30, 0xFF, 0xFF, 0xFF, 0x7F})
	f.Add([]byte{0xC0, 0x80, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		h, complete, err := ParseHeader(b)
		switch {
		case codeOf(t, err) != Success:
		case !complete && len(b) >= 5:
			t.Fatal("5 bytes are incomplete")
		case complete && CheckFlags(h, V5) == nil:
			if again := AppendVarint([]byte{byte(h.Type)<<4 | h.Flags}, h.Remaining); !bytes.Equal(again, b[:h.Size]) {
				t.Fatalf("%+v is encoded as % X", h, again)
			}
		}
	})
}

// fuzzDecoder checks that the test client's decoder accepts each body that ours accepts, and that agree holds for
// the two results.
func fuzzDecoder[T any](f *testing.F, seed m.Packet, agree func(ours T, theirs m.Packet) bool) {
	for i, v := range versions {
		first, body := split(seed, v)
		f.Add(byte(i), first, body)
	}
	f.Fuzz(func(t *testing.T, version, flags byte, body []byte) {
		v := versions[int(version)%len(versions)]
		first, _ := split(seed, v)
		if seed.Type == m.Publish {
			first = first&0xF0 | flags&15
		}
		ours, err := parse(first, body, v)
		if codeOf(t, err) != Success {
			return
		}
		if c, ok := ours.(*Connect); ok && c.Version == V31 { // clear the flags of the credentials that it omits
			body = bytes.Clone(body)
			body[len("..MQIsdp.")] &^= flagIf(!c.HasUserName, connectUserName) |
				flagIf(!c.HasPassword, connectPassword)
		}
		theirs, err := m.Decode(m.Frame(first, body), m.Version(v))
		if err != nil || !agree(ours.(T), theirs) {
			t.Fatalf("%+v, but the test client decodes %v, %v", ours, theirs, err)
		}
	})
}

func flagIf(set bool, flag byte) byte {
	if set {
		return flag
	}
	return 0
}

func without(id m.PropertyID, properties m.Properties) []byte {
	return slices.DeleteFunc(slices.Clone(properties), func(p m.Property) bool { return p.ID == id }).Encode()
}

func FuzzParseConnect(f *testing.F) {
	fuzzDecoder(f, fullConnect, func(c *Connect, p m.Packet) bool {
		return c.ClientID == p.ClientID && c.UserName == p.UserName && c.Password == p.Password &&
			c.SessionExpiry == p.Properties.Get(m.SessionExpiry).Int && (c.Will == nil) == (p.Will == nil) &&
			(c.Will == nil || string(c.Will.Topic) == p.Will.Topic && string(c.Will.Payload) == p.Will.Payload &&
				bytes.Equal(c.Will.Properties, without(m.WillDelay, p.Will.Properties)))
	})
}

// Subscribers receive the topic and the properties, so these must also be valid in a packet from the server.
func FuzzParsePublish(f *testing.F) {
	fuzzDecoder(f, fullPublish, func(ours *Publish, p m.Packet) bool {
		p.Dup = false
		return string(ours.Topic) == p.Topic && string(ours.Payload) == p.Payload && ours.PacketID == p.ID &&
			bytes.Equal(AppendWithoutAlias(nil, ours.Properties), without(m.TopicAlias, p.Properties)) &&
			m.CheckFromServer(p, m.V5) == nil
	})
}

func FuzzParseAck(f *testing.F) {
	fuzzDecoder(f, fullAck, func(a ack, p m.Packet) bool { return a == ack{p.ID, Code(p.Code)} })
}

func FuzzParseSubscribe(f *testing.F) {
	fuzzDecoder(f, fullSubscribe, func(l list[Subscription], p m.Packet) bool {
		return l.id == p.ID && slices.EqualFunc(l.items, p.Filters, func(s Subscription, f m.Filter) bool {
			return s == Subscription{f.Topic, f.QoS, f.NoLocal, f.RetainAsPublished, f.RetainHandling,
				p.Properties.Get(m.SubscriptionID).Int}
		})
	})
}

func FuzzParseUnsubscribe(f *testing.F) {
	fuzzDecoder(f, fullUnsubscribe, func(l list[string], p m.Packet) bool {
		return l.id == p.ID &&
			slices.EqualFunc(l.items, p.Filters, func(s string, f m.Filter) bool { return s == f.Topic })
	})
}

func FuzzParseDisconnect(f *testing.F) {
	fuzzDecoder(f, fullDisconnect, func(d Disconnect, p m.Packet) bool {
		return d == Disconnect{Code(p.Code), p.Properties.Get(m.SessionExpiry).Int, p.Properties.Has(m.SessionExpiry)}
	})
}
