package convert

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// test/conversion compares the conversions with RabbitMQ. These tests cover what clients cannot see or time.

const arrival = 1_700_000_000_500

func mqttString(s string) string { return string(appendMQTTString(nil, []byte(s))) }

func contentType(s string) string     { return "\x03" + mqttString(s) }
func responseTopic(s string) string   { return "\x08" + mqttString(s) }
func correlationData(s string) string { return "\x09" + mqttString(s) }
func user(name, value string) string  { return "\x26" + mqttString(name) + mqttString(value) }
func expiry(seconds uint32) string    { return string(message.AppendUint32([]byte{2}, seconds)) }

func withProperties(properties ...string) *MQTT {
	return &MQTT{QoS: 1, Arrived: arrival, Client: 7, Topic: []byte("a/b"),
		Properties: []byte(strings.Join(properties, ""))}
}

// publishMQTT converts a message, and checks what AppendMQTTEnvelope promises for any input.
func publishMQTT(t testing.TB, m *MQTT) (Stored, error) {
	t.Helper()
	out, props, native, err := AppendMQTTEnvelope([]byte(prefix), m, "amq.topic")
	if !bytes.Equal(out, slices.Concat([]byte(prefix), props, native)) {
		t.Fatalf("got %.200q", out)
	}
	if err != nil {
		return Stored{}, err
	}
	if _, err := message.ScanProperties(props); err != nil || len(props) > maxPropertiesSize {
		t.Fatalf("bad properties of %d bytes, %.200q: %v", len(props), props, err)
	}
	return Stored{Route: message.AppendRoute(nil, "e", "k"), Props: props, Native: native, Body: []byte("body")}, nil
}

func mustPublishMQTT(t testing.TB, m *MQTT) Stored {
	t.Helper()
	s, err := publishMQTT(t, m)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// deliverMQTT converts a message for an MQTT 5.0 subscriber, some milliseconds after its arrival.
func deliverMQTT(t testing.TB, s *Stored, waited int64) (m MQTT, expired bool) {
	t.Helper()
	m = MQTT{QoS: 9, Retain: true, Arrived: 9, Client: 9, Topic: []byte("old"), Properties: []byte("old")}
	out, payload, expired := AppendMQTTDelivery([]byte(prefix), s, &m, "amq.topic", true,
		func() int64 { return arrival + waited })
	if !bytes.HasPrefix(out, []byte(prefix)) || !bytes.Equal(payload, s.Body) {
		t.Fatalf("got %.200q and the payload %.200q", out, payload)
	}
	return m, expired
}

// validMQTT reports whether a subscriber must accept the properties.
func validMQTT(properties []byte) bool {
	seen := map[byte]bool{}
	for len(properties) > 0 {
		id := properties[0]
		value, size := mqttPropertyAt(properties)
		switch {
		case size == 0, seen[id] && id != propUser,
			(id == propContentType || id == propResponseTopic || id == propUser) && !isText(value),
			id == propResponseTopic && (len(value) == 0 || bytes.ContainsAny(value, "+#")),
			id == propUser && !isText(properties[5+len(value):size]):
			return false
		}
		seen[id], properties = true, properties[size:]
	}
	return true
}

// Envelopes are on disk, so these bytes must keep their meaning.
func TestStoredMQTTEnvelope(t *testing.T) {
	for stored, m := range map[string]*MQTT{
		"0206" + "0102030405060708" + "612f62": {QoS: 2, Retain: true, Client: 0x0102030405060708,
			Topic: []byte("a/b")},
		"0239" + "0000000000000007" + "0000018bcfe569f4" + "0000003c" + "0b020000003c080003722f73" +
			"09616d712e746f706963" + "03722e73" + "612f62": withProperties(expiry(60), responseTopic("r/s")),
	} {
		s := mustPublishMQTT(t, m)
		if got := hex.EncodeToString(s.Native); got != stored {
			t.Errorf("got %s, want %s", got, stored)
		}
		if got, _ := deliverMQTT(t, &s, 0); !reflect.DeepEqual(&got, m) {
			t.Errorf("got %+v, want %+v", got, m)
		}
	}
}

func TestMQTTExpiry(t *testing.T) {
	const gone = "expired"
	before, after := user("a", "1"), user("a", "2")
	remove := func(p *message.Properties) { p.Flags &^= message.FlagExpiration }
	for _, c := range []struct {
		name     string
		interval uint32
		waited   int64
		change   func(*message.Properties)
		want     string
	}{
		{"within the first second", 10, 999, nil, expiry(10)},
		{"within the last second", 10, 9999, nil, expiry(1)},
		{"at the end", 10, 10000, nil, gone},
		{"the publisher's node has a later time", 10, -5000, nil, expiry(10)},
		{"zero, to a ready subscriber", 0, 5, nil, expiry(0)},
		{"zero, later", 0, 1000, nil, gone},
		{"beyond the broker's limit", math.MaxUint32, 2000, nil, expiry(math.MaxUint32 - 2)},
		{"dead-lettered", 10, 60000, remove, ""},
		{"dead-lettered before the end", 10, 0, remove, ""},
		{"replaced by a shovel", 10, 60000, func(p *message.Properties) { p.Expiration = "90000" }, ""},
	} {
		s := mustPublishMQTT(t, withProperties(before, expiry(c.interval), after))
		if at, ok := MQTTExpiry(s.Native); !ok || at != arrival+1000*int64(c.interval) {
			t.Errorf("%s: expires at %d, %v", c.name, at, ok)
		}
		if c.change != nil {
			s.Props = edit(t, s.Props, c.change)
		}
		m, expired := deliverMQTT(t, &s, c.waited)
		if expired != (c.want == gone) || !expired && string(m.Properties) != before+c.want+after {
			t.Errorf("%s: got %q, expired: %v", c.name, m.Properties, expired)
		}
		_, _, expired = AppendMQTTDelivery(nil, &s, &m, "", false, func() int64 { return arrival + c.waited })
		if expired != (c.want == gone) || m.Properties != nil {
			t.Errorf("%s, before MQTT 5.0: got %q, expired: %v", c.name, m.Properties, expired)
		}
	}
	for _, s := range []Stored{{}, mustPublish(t, dataSection), mustPublishMQTT(t, withProperties(before))} {
		if at, ok := MQTTExpiry(s.Native); ok {
			t.Errorf("%q expires at %d", s.Native, at)
		}
	}
}

func TestMQTTMetadataLimits(t *testing.T) {
	large := strings.Repeat("v", 60<<10)
	for name, c := range map[string]struct {
		properties string
		want       error
	}{
		"large":                  {user("a", large) + user("b", large), nil},
		"too large":              {strings.Repeat(user("a", large), 3), ErrMQTTTooLarge},
		"too large as headers":   {user("a", large) + user("b", large) + user("c", large[:7<<10]), ErrMQTTTooLarge},
		"too large with its key": {responseTopic(large) + user("a", large), ErrMQTTTooLarge},
		"topic alias":            {"\x23\x00\x01", errMQTTProperties},
		"truncated":              {user("a", "b")[:6], errMQTTProperties},
	} {
		if _, err := publishMQTT(t, withProperties(c.properties)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestInvalidValuesDoNotReachMQTT(t *testing.T) {
	tooLong := strings.Repeat("v", maxMQTTString+1)
	check := func(what string, s Stored) {
		t.Helper()
		if m, _ := deliverMQTT(t, &s, 0); len(m.Properties) > 0 {
			t.Errorf("%s: got %.100q", what, m.Properties)
		}
	}
	from091 := func(p message.Properties) Stored { return Stored{Props: p.Append(nil)} }
	for _, bad := range []string{"\xff", "a\x00", "\xed\xa0\x80", tooLong} {
		what := fmt.Sprintf("%.9q", bad)
		check("header "+what, from091(withHeaders(field("k", bad), field(replyTopicHeader, bad))))
		check("values "+what, mustPublish(t, withField(amqp10.PropertyContentType, amqp10.AppendSymbol(nil, bad)),
			dataSection))
		check("annotation "+what, mustPublish(t, annotated("x-k", str(bad)), dataSection))
		check("annotation key "+what, mustPublish(t, annotated("x-"+bad, str("v")), dataSection))
		check("property "+what, mustPublish(t, application(str("k"), str(bad)), dataSection))
		check("property key "+what, mustPublish(t, application(str(bad), str("v")), dataSection))
		if bad != tooLong {
			check("header name "+what, from091(withHeaders(field(bad, "v"))))
			check("content_type "+what, from091(message.Properties{Flags: message.FlagContentType, ContentType: bad}))
		}
	}
	for _, key := range []string{"", "a.#", "+", "\xff", "\x00"} {
		address := appendEscaped([]byte("/exchanges/amq.topic/"), []byte(key))
		check("x-reply-to-topic "+key, from091(withHeaders(field(replyTopicHeader, key))))
		check("reply-to "+key, mustPublish(t, withField(amqp10.PropertyReplyTo, str(string(address))), dataSection))
	}
	check("x-correlation-id", from091(withHeaders(field(correlationHeader, tooLong))))
	check("correlation-id", mustPublish(t, withField(amqp10.PropertyCorrelationID, str(tooLong)), dataSection))
}

// upperCaseKeys is a TopicMapping that differs from the default.
type upperCaseKeys struct{}

func (upperCaseKeys) AppendRoutingKey(dst, s []byte) []byte { return append(dst, bytes.ToUpper(s)...) }
func (upperCaseKeys) AppendTopic(dst, s []byte) []byte      { return append(dst, bytes.ToLower(s)...) }

// A responder reads the reply address in its own protocol, and may pass it on to MQTT.
func TestResponseTopicUsesMappingAndExchange(t *testing.T) {
	m := withProperties(responseTopic("a/b c"))
	m.Mapping = upperCaseKeys{}
	_, props, native, err := AppendMQTTEnvelope(nil, m, "my/x")
	if key, _ := parseProperties(t, props).Headers.Get(replyTopicHeader); err != nil || key != "A/B C" {
		t.Fatalf("got the routing key %q: %v", key, err)
	}
	as10 := joinDelivery(t, &Stored{Props: props, Native: native})
	if !bytes.Contains(as10, []byte("/exchanges/my%2Fx/A%2FB%20C")) {
		t.Fatalf("got %q", as10)
	}
	for _, s := range []Stored{{Props: props}, mustPublish(t, as10)} {
		if AppendMQTTDelivery(nil, &s, m, "my/x", true, nil); string(m.Properties) != responseTopic("a/b c") {
			t.Errorf("got %q", m.Properties)
		}
	}
}

func TestChangesToAnMQTTMessage(t *testing.T) {
	published := withProperties(user("x-a", "1"), user("x-b", "1"), user("x-delay", "5"), user("k", "v"))
	s := mustPublishMQTT(t, published)
	bare := deliver(t, &s).Bare
	s = merge(t, s, pairs("x-a", long(2)))
	s.Props = edit(t, s.Props, func(p *message.Properties) {
		setHeader(p, "x-delay", int32(-5))
		setHeader(p, receivedHeader, int64(1000))
	})
	for _, d := range []delivered{deliver(t, &s), decode(t, AppendStreamMessage(nil, &s))} {
		checkAnnotations(t, d, map[string]string{"x-a": "long 2", "x-b": "string 1", "x-delay": "int -5",
			receivedAnnotation: "timestamp 1000"})
		if d.Bare != bare {
			t.Errorf("the bare message changed from %q to %q", bare, d.Bare)
		}
	}
	if m, _ := deliverMQTT(t, &s, 0); !bytes.Equal(m.Properties, published.Properties) || GroupID(s.Native) != nil {
		t.Errorf("an MQTT subscriber got %q", m.Properties)
	}
}

// checkMQTTRoundTrip checks that MQTT subscribers get a message unchanged, and other consumers a valid one.
func checkMQTTRoundTrip(t *testing.T, published *MQTT) {
	t.Helper()
	s, err := publishMQTT(t, published)
	if err != nil || !validMQTT(published.Properties) {
		return
	}
	m, expired := deliverMQTT(t, &s, 0)
	if expired || m.QoS != published.QoS || m.Retain != published.Retain || m.Client != published.Client ||
		!bytes.Equal(m.Topic, published.Topic) || !bytes.Equal(m.Properties, published.Properties) {
		t.Fatalf("%+v became %+v, expired: %v", published, m, expired)
	}
	for _, f := range parseProperties(t, s.Props).Headers {
		if misleadsBroker([]byte(f.Name)) {
			t.Fatalf("the broker would act on %q", s.Props)
		}
	}
	for _, encoded := range [][]byte{joinDelivery(t, &s), AppendStreamMessage(nil, &s)} {
		var as10 amqp10.Message
		if err := as10.Parse(encoded); err != nil && !errors.Is(err, amqp10.ErrMetadataTooLarge) ||
			err == nil && (as10.OutOfOrder || string(as10.Data) != "body") {
			t.Fatalf("%q became %q: %v", published.Properties, encoded, err)
		}
		for _, m := range []amqp10.Value{as10.MessageAnnotations, as10.ApplicationProperties} {
			if e := m.Elements(); 2*len(describePairs(m)) != e.Len() {
				t.Fatalf("%q became %q, which repeats a key", published.Properties, encoded)
			}
		}
	}
	s.Native = nil
	checkValidForMQTT(t, &s)
}

func checkValidForMQTT(t *testing.T, s *Stored) {
	t.Helper()
	if m, expired := deliverMQTT(t, s, 0); expired || m.Topic != nil || m.Retain || !validMQTT(m.Properties) {
		t.Fatalf("%q with the envelope %q became %+v, expired: %v", s.Props, s.Native, m, expired)
	}
}

func (g generator) mqtt() *MQTT {
	value := func() string {
		return g.pick("v", "é", strings.Repeat("long", 70), "urn:uuid:"+strings.Repeat("0", 36))
	}
	properties := []string{"\x01\x01", expiry(g.Uint32() >> g.IntN(33)), contentType(value()), responseTopic(value()),
		correlationData(g.text())}
	for range g.IntN(50) {
		properties = append(properties, user(g.pick("", "k", "x-k", "CC", "x-cc", "x-delay", "x-exchange", "x-death",
			replyTopicHeader, correlationHeader, "x-"+value(), value()), value()))
	}
	g.Shuffle(len(properties), func(i, j int) { properties[i], properties[j] = properties[j], properties[i] })
	m := withProperties(properties[g.IntN(len(properties)+1):]...)
	m.QoS, m.Retain, m.Client = byte(g.IntN(3)), g.IntN(2) == 0, g.Uint64()
	return m
}

func TestGeneratedMessagesAndMQTT(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(1, 0))}
	for range 500 {
		m := g.mqtt()
		if mustPublishMQTT(t, m); !validMQTT(m.Properties) {
			t.Fatalf("generated %q", m.Properties)
		}
		checkMQTTRoundTrip(t, m)
		s := mustPublish(t, g.message())
		checkValidForMQTT(t, &s)
		checkValidForMQTT(t, &Stored{Props: s.Props})
	}
}

func FuzzMQTTRoundTrip(f *testing.F) {
	for seed := range uint64(20) {
		m := generator{rand.New(rand.NewPCG(seed, 0))}.mqtt()
		f.Add(m.QoS, m.Topic, m.Properties)
	}
	f.Fuzz(func(t *testing.T, flags byte, topic, properties []byte) {
		checkMQTTRoundTrip(t, &MQTT{QoS: flags % 3, Retain: flags > 127, Arrived: arrival, Topic: topic,
			Properties: properties})
	})
}

// FuzzToMQTT takes its input as an AMQP 1.0 message, and as AMQP 0-9-1 properties.
func FuzzToMQTT(f *testing.F) {
	for _, r := range loadQueued(f) {
		f.Add([]byte(slices.Concat(r.Published, r.PublishedProps)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := publish(t, b); err == nil {
			checkValidForMQTT(t, &s)
		}
		if _, err := message.ScanProperties(b); err == nil {
			checkValidForMQTT(t, &Stored{Props: b})
		}
	})
}

// mqttSamples returns messages as publishers commonly send them.
func mqttSamples() map[string]*MQTT {
	return map[string]*MQTT{
		"no properties": withProperties(),
		"every property": withProperties("\x01\x01", expiry(60), contentType("application/json"),
			responseTopic("replies/7"), correlationData("1234"), user("tenant", "acme"), user("x-trace", "abc")),
	}
}

func BenchmarkMQTT(b *testing.B) {
	buf, now := make([]byte, 0, 4096), func() int64 { return arrival }
	deliver := func(name string, s Stored) {
		b.Run("deliver/"+name, func(b *testing.B) {
			var m MQTT
			for b.Loop() {
				AppendMQTTDelivery(buf, &s, &m, "amq.topic", true, now)
			}
		})
	}
	for _, name := range []string{"no properties", "every property"} {
		m := mqttSamples()[name]
		b.Run("publish/"+name, func(b *testing.B) {
			for b.Loop() {
				_, _, _, _ = AppendMQTTEnvelope(buf, m, "amq.topic")
			}
		})
		s := mustPublishMQTT(b, m)
		deliver(name, s)
		deliver(name+" from AMQP 0-9-1", Stored{Props: s.Props})
	}
}
