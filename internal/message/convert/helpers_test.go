package convert

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

var errMalformed = errors.New("malformed")

// publish converts a message, and checks what AppendEnvelope promises for any input.
func publish(t testing.TB, encoded []byte) (s Stored, err error) {
	t.Helper()
	var m amqp10.Message
	if err := m.Parse(encoded); err != nil {
		return s, errors.Join(errMalformed, err)
	}
	before := slices.Clone(encoded)
	out, props, native, body, err := AppendEnvelope([]byte(prefix), encoded, &m)
	if !bytes.HasPrefix(out, slices.Concat([]byte(prefix), props, native)) || !bytes.Equal(encoded, before) {
		t.Fatalf("the conversion changed its input: %.200q", out)
	}
	if err != nil {
		return s, err
	}
	if v, err := message.ScanProperties(props); err != nil || v.Flags&3 != 0 || len(props) > maxPropertiesSize {
		t.Fatalf("bad properties of %d bytes, %.200q: %v", len(props), props, err)
	}
	return Stored{Route: message.AppendRoute(nil, "e", "k"), Props: props, Native: native, Body: body}, nil
}

func mustPublish(t testing.TB, sections ...[]byte) Stored {
	t.Helper()
	s, err := publish(t, slices.Concat(sections...))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func merge(t testing.TB, s Stored, annotations []byte) Stored {
	t.Helper()
	out, props, native, err := MergeAnnotations([]byte(prefix), s.Props, s.Native, annotations)
	if err != nil || !bytes.HasPrefix(out, []byte(prefix)) {
		t.Fatalf("got %.200q: %v", out, err)
	}
	parseProperties(t, props)
	s.Props, s.Native = props, native
	return s
}

// delivered is a message in a form that does not depend on the encoding of its header and annotations.
type delivered struct {
	Header      [amqp10.HeaderFields]string
	Annotations map[string]string
	Bare        string // with the footer
}

// joinDelivery returns the bytes that a consumer gets.
func joinDelivery(t testing.TB, s *Stored) []byte {
	t.Helper()
	out, at, body := AppendDelivery([]byte(prefix), s)
	if !bytes.HasPrefix(out, []byte(prefix)) || body != nil && !bytes.Equal(body, s.Body) {
		t.Fatalf("got %.200q and the body %.200q", out, body)
	}
	return slices.Concat(out[len(prefix):at], body, out[at:])
}

func deliver(t testing.TB, s *Stored) delivered {
	t.Helper()
	return decode(t, joinDelivery(t, s))
}

// decode decodes a delivery. It takes the bare message as it is, so that may be invalid.
func decode(t testing.TB, encoded []byte) (d delivered) {
	t.Helper()
	first, header, rest, err1 := amqp10.CutSection(encoded)
	second, annotations, rest, err2 := amqp10.CutSection(rest)
	if first != amqp10.SectionHeader || second != amqp10.SectionMessageAnnotations {
		t.Fatalf("bad delivery %.300q: %v", encoded, errors.Join(err1, err2))
	}
	fields := header.Elements()
	for i := range d.Header {
		d.Header[i] = describe(fields.Next())
	}
	d.Annotations, d.Bare = describePairs(annotations), string(rest)
	return d
}

// describePairs describes the values of a map. It joins those of a repeated key.
func describePairs(m amqp10.Value) map[string]string {
	described := map[string]string{}
	for e := m.Elements(); e.Len() > 0; {
		key := e.Next()
		name := string(text(key))
		if key.Type() != amqp10.Symbol && key.Type() != amqp10.String {
			name = describe(key)
		}
		described[name] += describe(e.Next())
	}
	return described
}

func describe(v amqp10.Value) string {
	switch t := v.Type(); {
	case t == amqp10.Null:
		return "null"
	case t == amqp10.Bool:
		return fmt.Sprint(v.Bool())
	case t <= amqp10.Ulong || t == amqp10.Char:
		return fmt.Sprintf("%s %d", typeNames[t], v.Uint())
	case t <= amqp10.Long || t == amqp10.Timestamp:
		return fmt.Sprintf("%s %d", typeNames[t], v.Int())
	case t <= amqp10.Double:
		return fmt.Sprintf("%s %v", typeNames[t], v.Float())
	case t < amqp10.List:
		return fmt.Sprintf("%s %s", typeNames[t], v.Bytes())
	}
	var elements []string
	for e := v.Elements(); e.Len() > 0; {
		elements = append(elements, describe(e.Next()))
	}
	return fmt.Sprintf("%s(%s)", typeNames[v.Type()], strings.Join(elements, ", "))
}

var typeNames = strings.Fields("null bool ubyte ushort uint ulong byte short int long float double decimal char " +
	"timestamp uuid binary string symbol list map array")

func parseProperties(t testing.TB, props []byte) message.Properties {
	t.Helper()
	p, err := message.ParseProperties(props)
	if err != nil {
		t.Fatalf("%.200q: %v", props, err)
	}
	return p
}

// edit changes properties as the broker does.
func edit(t testing.TB, props []byte, change func(p *message.Properties)) []byte {
	t.Helper()
	p := parseProperties(t, props)
	change(&p)
	return p.Append(nil)
}

// setHeader replaces a header, or removes it if value is nil.
func setHeader(p *message.Properties, name string, value any) {
	p.Flags |= message.FlagHeaders
	p.Headers = slices.DeleteFunc(p.Headers, func(f message.Field) bool { return f.Name == name })
	if value != nil {
		p.Headers = append(p.Headers, field(name, value))
	}
}

func str(s string) []byte { return amqp10.AppendString(nil, s) }

// pairs encodes a map from keys and encoded values. A key of type string becomes a symbol.
func pairs(elements ...any) []byte {
	b, start := amqp10.Begin(nil)
	for _, e := range elements {
		if key, ok := e.(string); ok {
			b = amqp10.AppendSymbol(b, key)
		} else {
			b = append(b, e.([]byte)...)
		}
	}
	return amqp10.EndMap(b, start, len(elements)/2)
}

func section(descriptor uint64, value []byte) []byte {
	return append(amqp10.AppendDescriptor(nil, descriptor), value...)
}

func annotated(elements ...any) []byte {
	return section(amqp10.SectionMessageAnnotations, pairs(elements...))
}
