package convert

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
)

// checkRoundTrip checks that a message which the broker accepts reaches the consumer unchanged, both
// immediately and after the broker has changed its headers.
func checkRoundTrip(t *testing.T, encoded []byte) (accepted bool) {
	t.Helper()
	s, err := publish(t, encoded)
	if err != nil {
		return false
	}
	var m amqp10.Message
	if err := m.Parse(encoded); err != nil {
		t.Fatal(err)
	}
	want := describePairs(m.MessageAnnotations)
	want[exchangeAnnotation], want[routingKeyAnnotation] = "string e", "string k"
	check := func(when string) {
		if d := deliver(t, &s); d.Bare != string(encoded[m.BareStart:]) || !maps.Equal(d.Annotations, want) {
			t.Fatalf("%s, %q became\n%q with\n%q, want\n%q", when, encoded, d.Bare, d.Annotations, want)
		}
		if got := decode(t, AppendStreamMessage(nil, &s)).Bare; got != string(encoded[m.BareStart:]) {
			t.Fatalf("%s, %q became %q for the stream protocol", when, encoded, got)
		}
	}
	check("immediately")

	var properties [amqp10.PropertyUserID + 1]amqp10.Value
	m.Properties.Fields(properties[:])
	p, user := parseProperties(t, s.Props), properties[amqp10.PropertyUserID]
	if p.Has(message.FlagUserID) != (user.Type() != amqp10.Null) || p.UserID != string(user.Bytes()) {
		t.Fatalf("the broker would check the user %q of %q", p.UserID, encoded)
	}
	if _, hasBCC := p.Headers.Get("BCC"); hasBCC || p.ReplyTo == replyPseudoQueue {
		t.Fatalf("the broker would act on %q of %q", s.Props, encoded)
	}

	if len(s.Props) > maxPropertiesSize/2 || len(s.Native) > maxEnvelopeSize/2 {
		return true // the merge could fail
	}
	s = merge(t, s, pairs("x-opt-reason", long(1)))
	s.Props = edit(t, s.Props, func(p *message.Properties) { setHeader(p, acquiredCountHeader, int64(7)) })
	want["x-opt-reason"], want[acquiredCountHeader] = "long 1", "long 7"
	check("after a redelivery")
	return true
}

// generator makes valid messages in arbitrary encodings.
type generator struct{ *rand.Rand }

func (g generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// sized encodes contents with an 8-bit or a 32-bit size.
func (g generator) sized(code byte, contents string) string {
	if len(contents) < 256 && g.IntN(2) == 0 {
		return string([]byte{code, byte(len(contents))}) + contents
	}
	return string(message.AppendLongString([]byte{code | 0x10}, contents))
}

func (g generator) compound(code byte, elements ...string) string {
	var contents []byte
	for _, e := range elements {
		contents = append(contents, e...)
	}
	if len(contents) < 255 && g.IntN(2) == 0 {
		return string(append([]byte{code, byte(1 + len(contents)), byte(len(elements))}, contents...))
	}
	counted := append(message.AppendUint32(nil, uint32(len(elements))), contents...)
	return string(message.AppendLongString([]byte{code | 0x10}, string(counted)))
}

func (g generator) text() string {
	return g.pick("", "a", "/queues/amq.rabbitmq.reply-to", "\xff\x00", string(bytes.Repeat([]byte("long"), 70)))
}

func (g generator) values(n, depth int) (values []string) {
	for range n {
		values = append(values, g.value(depth))
	}
	return values
}

func (g generator) value(depth int) string {
	switch choice := g.IntN(8); {
	case choice < 2:
		return g.sized([]byte{0xa0, 0xa1, 0xa3}[g.IntN(3)], g.text())
	case choice == 2 && depth < 2:
		return g.compound(0xc0, g.values(g.IntN(3), depth+1)...)
	case choice == 3 && depth < 2:
		return g.compound(0xc1, g.values(2*g.IntN(3), depth+1)...)
	}
	return g.pick("@", "A", "\x56\x00", "C", "\x52\x01", "\x70\x00\x00\x00\x01", "\x55\xff", "\x00\x53\x01\x50\x07",
		"\x80\xff\x00\x00\x00\x00\x00\x00\x01", "\x83\x00\x00\x01\x8b\xcf\xe5\x68\x7b", "\x74\x01\x02\x03\x04",
		"\x82\x7f\xf8\x00\x00\x00\x00\x00\x00", "\x980123456789abcdef", "\xe0\x04\x02\x54\x01\x02",
		"\xe0\x07\x02\x00\x53\x01\x54\x01\x02", "\xe0\x04\x01\xc1\x01\x00")
}

// pairs makes a map whose keys have the given format code, and are often special to the broker.
func (g generator) pairs(code byte) string {
	var elements []string
	for range g.IntN(5) {
		owned := ownedHeaders[g.IntN(len(ownedHeaders))]
		key := g.pick(owned.header, owned.annotation, "BCC", "k", "x-a", exchangeAnnotation, typeAnnotation,
			deliveryTimeAnnotation)
		value := g.value(0)
		if key == ccAnnotation {
			value = g.compound(0xc0, g.sized(0xa1, "k"))
		}
		elements = append(elements, g.sized(code, key), value)
	}
	return g.compound(0xc1, elements...)
}

func (g generator) section(descriptor byte, value string) string {
	names := map[byte]string{amqp10.SectionProperties: "amqp:properties:list", amqp10.SectionData: "amqp:data:binary",
		amqp10.SectionMessageAnnotations: "amqp:message-annotations:map", amqp10.SectionValue: "amqp:amqp-value:*"}
	if name, ok := names[descriptor]; ok && g.IntN(3) == 0 {
		return "\x00" + g.sized(0xa3, name) + value
	}
	return g.pick("\x00\x53", "\x00\x80\x00\x00\x00\x00\x00\x00\x00") + string([]byte{descriptor}) + value
}

func (g generator) message() (encoded []byte) {
	add := func(times int, descriptor byte, value func() string) {
		for range times {
			encoded = append(encoded, g.section(descriptor, value())...)
		}
	}
	fields := func() string {
		values := g.values(g.IntN(amqp10.PropertyFields+1), 0)
		if len(values) > amqp10.PropertyUserID {
			values[amqp10.PropertyUserID] = g.pick("@", g.sized(0xa0, "guest"))
		}
		return g.compound(0xc0, values...)
	}
	annotations := func() string { return g.pairs(0xa3) }
	add(g.IntN(2), amqp10.SectionHeader, fields)
	add(g.IntN(2), amqp10.SectionDeliveryAnnotations, annotations)
	add(g.IntN(2), amqp10.SectionMessageAnnotations, annotations)
	add(g.IntN(2), amqp10.SectionProperties, fields)
	add(g.IntN(2), amqp10.SectionApplicationProperties, func() string { return g.pairs(0xa1) })
	switch g.IntN(4) {
	case 0:
		add(1, amqp10.SectionValue, func() string { return g.value(0) })
	case 1:
		add(1+g.IntN(2), amqp10.SectionSequence, fields)
	default:
		add(1+g.IntN(3), amqp10.SectionData, func() string { return g.sized(0xa0, g.text()) })
	}
	add(g.IntN(2), amqp10.SectionFooter, annotations)
	return encoded
}

func TestGeneratedMessagesRoundTrip(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 5000, 1000) {
		if encoded := (generator{rand.New(rand.NewPCG(seed, 0))}).message(); !checkRoundTrip(t, encoded) {
			_, err := publish(t, encoded)
			t.Fatalf("seed %d: %q: %v", seed, encoded, err)
		}
	}
}

func FuzzEnvelopeRoundTrip(f *testing.F) {
	for _, r := range loadQueued(f) {
		if r.Published != nil {
			f.Add([]byte(r.Published))
		}
	}
	f.Fuzz(func(t *testing.T, encoded []byte) { checkRoundTrip(t, encoded) })
}

// useEnvelope calls everything that reads an envelope. Whatever that holds, the consumer gets the body.
func useEnvelope(t *testing.T, s Stored) {
	t.Helper()
	s.Props = edit(t, s.Props, func(p *message.Properties) { setHeader(p, "x-delay", int32(-1)) })
	GroupID(s.Native)
	MQTTExpiry(s.Native)
	deliverMQTT(t, &s, 1000)
	AppendStreamMessage(nil, &s)
	if _, _, _, err := MergeAnnotations(nil, s.Props, s.Native, pairs("x-a", long(1))); err != nil &&
		len(s.Native) < maxEnvelopeSize/2 {
		t.Fatalf("%q: %v", s.Native, err)
	}
	if got := joinDelivery(t, &s); len(got) < len(s.Body) {
		t.Fatalf("%q: got %q", s.Native, got)
	}
}

func TestCorruptEnvelope(t *testing.T) {
	corruptEnvelope(t, mustPublishMQTT(t, mqttSamples()["every property"]))
	corruptEnvelope(t, mustPublish(t, annotated("x-delay", long(1), "x-a", list(1, str("v"))),
		withField(amqp10.PropertyGroupID, str("g")), application(str("x-outcome"), str("v")), dataSection, dataSection,
		footerSection))
}

func corruptEnvelope(t *testing.T, s Stored) {
	valid := s.Native
	for i := range valid {
		s.Native = valid[:i]
		useEnvelope(t, s)
		for _, b := range []string{"\x00", "\x01", "\x7f", "\x80", "\xd1", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"} {
			s.Native = slices.Concat(valid[:i], []byte(b), valid[i+1:])
			useEnvelope(t, s)
		}
	}
}

func FuzzCorruptEnvelope(f *testing.F) {
	for seed := range uint64(20) {
		s := mustPublish(f, generator{rand.New(rand.NewPCG(seed, 0))}.message())
		f.Add(s.Native, s.Body)
		f.Add(mustPublishMQTT(f, generator{rand.New(rand.NewPCG(seed, 0))}.mqtt()).Native, s.Body)
	}
	f.Fuzz(func(t *testing.T, native, body []byte) {
		useEnvelope(t, Stored{Props: []byte{0, 0}, Native: native, Body: body})
	})
}
