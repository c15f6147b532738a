package convert

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

const prefix = "earlier data"

// to091 converts a message of the stream "in", and checks what AppendAMQP091 promises for any input.
func to091(t *testing.T, encoded []byte) (route, props, body []byte) {
	t.Helper()
	before := slices.Clone(encoded)
	out, route, props, body := AppendAMQP091([]byte(prefix), encoded, "in")
	if !bytes.HasPrefix(out, slices.Concat([]byte(prefix), route, props)) || !bytes.Equal(encoded, before) {
		t.Fatalf("the conversion changed its input: %q", out)
	}
	if exchange, key := message.SplitRoute(route); len(route) != 2+len(exchange)+len(key) || key == nil {
		t.Fatalf("malformed route %q", route)
	}
	if v, err := message.ScanProperties(props); err != nil || v.Flags&3 != 0 || len(props) > maxPropertiesSize {
		t.Fatalf("bad properties of %d bytes, %.200q: %v", len(props), props, err)
	}
	return route, props, body
}

// to10 converts a message, and checks that the result is AMQP 1.0.
func to10(t *testing.T, route, props, body []byte) []byte {
	t.Helper()
	encoded, ok := bytes.CutPrefix(AppendAMQP10([]byte(prefix), route, props, body), []byte(prefix))
	var m amqp10.Message
	err := m.Parse(encoded)
	if !ok || !errors.Is(err, amqp10.ErrMetadataTooLarge) && (err != nil || m.BodySections == 0) {
		t.Fatalf("bad message %.200q: %v", encoded, err)
	}
	return encoded
}

// withProperty returns a message with the application property "k".
func withProperty(value []byte) []byte {
	b, start := amqp10.Begin(amqp10.AppendDescriptor(nil, amqp10.SectionApplicationProperties))
	return append(amqp10.EndMap(append(amqp10.AppendString(b, "k"), value...), start, 1), plainBody...)
}

func list(count int, elements []byte) []byte {
	b, start := amqp10.Begin(nil)
	return amqp10.EndList(append(b, elements...), start, count)
}

func TestMessageBeyondLimitsBecomesBody(t *testing.T) {
	nested := func(levels int) []byte {
		b := amqp10.AppendNull(nil)
		for range levels {
			b = list(1, b)
		}
		return b
	}
	const overhead = 2 + 4 + 2 + 1 + 4 // flags, table size, name, type letter, string size
	for _, c := range []struct {
		name      string
		value     []byte
		converted bool
	}{
		{"largest properties", amqp10.AppendString(nil, make([]byte, maxPropertiesSize-overhead)), true},
		{"one byte more", amqp10.AppendString(nil, make([]byte, maxPropertiesSize-overhead+1)), false},
		{"too much metadata", amqp10.AppendString(nil, make([]byte, amqp10.MaxMetadataSize)), false},
		{"values that grow", list(20000, bytes.Repeat(amqp10.AppendUlong(nil, 0), 20000)), false},
		{"deepest nesting", nested(message.MaxNesting), true},
		{"one level more", nested(message.MaxNesting + 1), false},
	} {
		encoded := withProperty(c.value)
		_, props, body := to091(t, encoded)
		if c.converted && (len(props) == 2 || string(body) != "body") ||
			!c.converted && (len(props) != 2 || !bytes.Equal(body, encoded)) {
			t.Errorf("%s: %d bytes of properties and %d of body", c.name, len(props), len(body))
		}
	}
}

func TestRoundTrip(t *testing.T) {
	var deep any = "leaf"
	for range message.MaxNesting {
		deep = message.Array{deep}
	}
	var headers message.Table
	for i := range 100 {
		headers = append(headers, field(fmt.Sprintf("h%02d", i), int32(i)))
	}
	p := message.Properties{Flags: 0xffff &^ 3 &^ message.FlagClusterID, ContentType: "text/plain", ContentEncoding: "gzip",
		Headers: append(headers, field("x-deep", deep)), DeliveryMode: 2, Priority: 4, CorrelationID: "c",
		ReplyTo: strings.Repeat("/", 255), Expiration: "1000", MessageID: "urn:uuid:550e8400-e29b-41d4-a716-446655440000",
		Timestamp: 1700000000, Type: "t", UserID: "u", AppID: "a"}
	wantRoute, wantProps := message.AppendRoute(nil, "exchange", ""), p.Append(nil)
	slices.Reverse(p.Headers)
	route, props, body := to091(t, to10(t, wantRoute, p.Append(nil), []byte("body")))
	if !bytes.Equal(route, wantRoute) || !bytes.Equal(props, wantProps) || string(body) != "body" {
		t.Errorf("got %q, %q and %q", route, props, body)
	}
}

func TestMalformedPropertiesAreLeftOut(t *testing.T) {
	route := message.AppendRoute(nil, "amq.direct", "key")
	for _, props := range []string{"", "\x80\x00\x05a", "\x20\x00\x00\x00\x00\x02\x00?"} {
		if got := to10(t, route, []byte(props), []byte("body")); string(got) != plainHeader+plainRoute+plainBody {
			t.Errorf("%q: got %q", props, got)
		}
	}
}

func TestEncodedBodyMustHaveOnlyBodySections(t *testing.T) {
	p := message.Properties{Flags: message.FlagType, Type: EncodedType}
	for _, body := range []string{"", plainHeader + plainBody, plainBody + plainHeader} {
		if _, _, got := to091(t, to10(t, nil, p.Append(nil), []byte(body))); string(got) != body {
			t.Errorf("got %q, want %q", got, body)
		}
	}
}

func TestDecimalsBecomeStrings(t *testing.T) {
	for want, d := range map[string]message.Decimal{
		"7": {Value: 7}, "0.0": {Scale: 1}, "-0.005": {Scale: 3, Value: -5}, "0.25": {Scale: 2, Value: 25},
		"-0.000000002147483648": {Scale: 18, Value: math.MinInt32}, "-1E-255": {Scale: 255, Value: -1},
	} {
		if got := decimalText(nil, int(d.Scale), d.Value); string(got) != want {
			t.Errorf("%+v: got %q, want %q", d, got, want)
		}
	}
}

func FuzzAppendAMQP091(f *testing.F) {
	for _, r := range load(f, "to-amqp091") {
		f.Add([]byte(r.AMQP10))
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		route, props, body := to091(t, encoded)
		if new(amqp10.Message).Parse(encoded) != nil && !bytes.Equal(body, encoded) {
			t.Fatalf("bytes that are not AMQP 1.0 became the body %q", body)
		}
		to10(t, route, props, body)
	})
}

func FuzzAppendAMQP10(f *testing.F) {
	for _, r := range load(f, "to-amqp10") {
		if len(r.Props) < 1000 { // large seeds slow the fuzzer down
			f.Add([]byte(r.Route), []byte(r.Props), []byte(r.Body))
		}
	}
	f.Fuzz(func(t *testing.T, route, props, body []byte) {
		_, _, got := to091(t, to10(t, route, props, body))
		// The other cases are an encoded body, and properties that may have grown beyond a frame.
		if !bytes.Contains(props, []byte(EncodedType)) && len(props) < maxPropertiesSize/10 && !bytes.Equal(got, body) {
			t.Fatalf("the body came back as %q", got)
		}
	})
}

// named returns the recording with the given name.
func named(t testing.TB, file, name string) recording {
	recordings := load(t, file)
	return recordings[slices.IndexFunc(recordings, func(r recording) bool { return r.Name == name })]
}

func BenchmarkAppendAMQP091(b *testing.B) {
	for _, name := range []string{"data", "all properties", "duplicate keys"} {
		r, buf := named(b, "to-amqp091", name), make([]byte, 0, 4096)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				AppendAMQP091(buf, r.AMQP10, "stream")
			}
		})
	}
}

func BenchmarkAppendAMQP10(b *testing.B) {
	for _, name := range []string{"persistent", "all properties"} {
		r, buf := named(b, "to-amqp10", name), make([]byte, 0, 4096)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				AppendAMQP10(buf, r.Route, r.Props, r.Body)
			}
		})
	}
}
