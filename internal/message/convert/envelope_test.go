package convert

import (
	"bytes"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

var (
	dataSection   = []byte(plainBody)
	footerSection = section(amqp10.SectionFooter, pairs("x-sum", str("1")))
)

func long(n int64) []byte { return amqp10.AppendLong(nil, n) }

func application(elements ...any) []byte {
	return section(amqp10.SectionApplicationProperties, pairs(elements...))
}

// withField returns a properties section with one field.
func withField(position int, value []byte) []byte {
	nulls := bytes.Repeat(amqp10.AppendNull(nil), position)
	return section(amqp10.SectionProperties, list(position+1, append(nulls, value...)))
}

// checkAnnotations compares the annotations of a delivery, other than the route.
func checkAnnotations(t *testing.T, d delivered, want map[string]string) {
	t.Helper()
	got := maps.Clone(d.Annotations)
	delete(got, exchangeAnnotation)
	delete(got, routingKeyAnnotation)
	if !maps.Equal(got, want) {
		t.Errorf("\n got %q\nwant %q", got, want)
	}
}

// Envelopes are on disk, so these bytes must keep their meaning.
func TestStoredEnvelope(t *testing.T) {
	const stored = "0101" + "01" + "0ba307782d64656c61795505" + "0e005373c00401a10169005375a00202" +
		"05005375a00202" + "06005378c1010000"
	bare := slices.Concat(withField(0, str("i")), section(amqp10.SectionData, []byte("\xa0\x02bo")),
		section(amqp10.SectionData, []byte("\xa0\x02dy")), section(amqp10.SectionFooter, pairs()))
	s := mustPublish(t, annotated("x-delay", long(5)), bare)
	if got := hex.EncodeToString(s.Native); got != stored || string(s.Body) != "body" {
		t.Fatalf("got %s and the body %q", got, s.Body)
	}
	d := deliver(t, &s)
	if checkAnnotations(t, d, map[string]string{"x-delay": "long 5"}); d.Bare != string(bare) {
		t.Errorf("got %q", d.Bare)
	}
}

func TestBodyIsNeitherStoredTwiceNorCopied(t *testing.T) {
	content := bytes.Repeat([]byte("content "), 1000)
	for _, descriptor := range []uint64{amqp10.SectionData, amqp10.SectionValue} {
		encoded := append(section(descriptor, amqp10.AppendBinary(nil, content)), footerSection...)
		s, err := publish(t, encoded)
		if err != nil || len(s.Native) > 40 || &s.Body[0] != &encoded[bytes.Index(encoded, s.Body)] {
			t.Fatalf("section %#x: an envelope of %d bytes: %v", descriptor, len(s.Native), err)
		}
		for _, s.Native = range [][]byte{s.Native, nil} {
			if out, _, body := AppendDelivery(nil, &s); len(out) > 100 || &body[0] != &s.Body[0] {
				t.Errorf("section %#x: the delivery has %d bytes beside the body", descriptor, len(out))
			}
		}
	}
}

func TestMetadataLimits(t *testing.T) {
	const overhead = 2 + 4 + 2 + 1 + 4 // flags, table size, name, type letter, string size
	property := func(size int) []byte { return withProperty(amqp10.AppendString(nil, make([]byte, size))) }
	// AMQP 0-9-1 has no subject. The descriptor and the sizes of the list and the string take 20 bytes.
	subject := func(size int) []byte {
		return append(withField(amqp10.PropertySubject, str(strings.Repeat("s", size-20))), dataSection...)
	}
	for name, c := range map[string]struct {
		encoded []byte
		want    error
	}{
		"largest headers":          {property(maxPropertiesSize - overhead), nil},
		"one more byte of headers": {property(maxPropertiesSize - overhead + 1), ErrTooLarge},
		"values that grow":         {withProperty(list(20000, bytes.Repeat([]byte{0x44}, 20000))), ErrTooLarge},
		"largest sections":         {subject(amqp10.MaxMetadataSize), nil},
		"one more byte of section": {subject(amqp10.MaxMetadataSize + 1), amqp10.ErrMetadataTooLarge},
		"many data sections":       {bytes.Repeat(dataSection, 18000), nil},
		"too many data sections":   {bytes.Repeat(dataSection, 19000), ErrTooLarge},
	} {
		s, err := publish(t, c.encoded)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		} else if err == nil && deliver(t, &s).Bare != string(c.encoded) {
			t.Errorf("%s: the message has changed", name)
		}
	}
}

func TestChangesOfTheBrokerReachTheConsumer(t *testing.T) {
	death := message.Array{message.Table{field("queue", "q"), field("count", int64(1))}}
	const deaths = "array(map(symbol queue, string q, symbol count, ulong 1))"
	delay := annotated("x-delay", amqp10.AppendUlong(nil, 5))
	for name, c := range map[string]struct {
		published []byte
		changes   map[string]any // nil removes a header
		want      map[string]string
	}{
		"an untouched annotation keeps its type": {delay, map[string]any{"x-routed-by": "n"},
			map[string]string{"x-delay": "ulong 5", "x-routed-by": "string n"}},
		"changed": {delay, map[string]any{"x-delay": int32(-5)}, map[string]string{"x-delay": "int -5"}},
		"removed": {annotated("x-cc", list(1, str("k")), "x-first-death-queue", str("q"), "x-a", str("v")),
			map[string]any{"CC": nil, "x-first-death-queue": nil}, map[string]string{"x-a": "string v"}},
		"a repeated key": {annotated("x-routed-by", str("a"), "x-routed-by", str("b")),
			map[string]any{"x-routed-by": "n"}, map[string]string{"x-routed-by": "string n"}},
		"a string as the key": {annotated(str("x-routed-by"), str("a"), str("x-exchange"), str("a")),
			map[string]any{"x-routed-by": "n"}, map[string]string{"x-routed-by": "string n"}},
		"a forged value of the wrong type": {annotated("x-opt-deaths", str("none")),
			map[string]any{"x-death": death}, map[string]string{"x-opt-deaths": deaths}},
		"a changed application property": {application(str("x-delay"), long(5)),
			map[string]any{"x-delay": int32(-5)}, map[string]string{"x-delay": "int -5"}},
		"an application property that predicts the death": {application(str("x-first-death-queue"), str("q")),
			map[string]any{"x-death": death, "x-first-death-queue": "q"},
			map[string]string{"x-opt-deaths": deaths, "x-first-death-queue": "string q"}},
		"other headers": {annotated("x-a", str("v")), map[string]any{"x-a": "new", "x-b": "v", "k": "v"},
			map[string]string{"x-a": "string v"}},
		"extensions": {nil,
			map[string]any{"x-redrive-count": int64(1), "x-outcome": message.Table{field("result", "acked")},
				"x-acquired-count": int64(2), "x-shovelled": message.Array{message.Table{}}},
			map[string]string{"x-redrive-count": "long 1", "x-outcome": "map(symbol result, string acked)",
				"x-acquired-count": "long 2", "x-shovelled": "list(map())"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := mustPublish(t, c.published, dataSection)
			s.Props = edit(t, s.Props, func(p *message.Properties) {
				for name, value := range c.changes {
					setHeader(p, name, value)
				}
			})
			d := deliver(t, &s)
			if checkAnnotations(t, d, c.want); d.Annotations[exchangeAnnotation] != "string e" {
				t.Errorf("the exchange is %q", d.Annotations[exchangeAnnotation])
			}
		})
	}
}

func TestPublisherCannotSetDeliveryCount(t *testing.T) {
	for _, forged := range [][]byte{annotated(deliveryCountHeader, long(5)),
		application(str(deliveryCountHeader), long(5)),
		section(amqp10.SectionHeader, list(5, []byte("@@@@\x52\x05")))} {
		s := mustPublish(t, forged, dataSection)
		s.Redelivered = true // a classic queue adds no count of its own
		if got := deliver(t, &s).Header[amqp10.HeaderDeliveryCount]; got != "uint 0" {
			t.Errorf("%q: got %s", forged, got)
		}
	}
}

func TestDeathsWrittenByPublisher(t *testing.T) {
	many := slices.Repeat(message.Array{strings.Repeat("k", 300)}, 2)
	p := withHeaders(field("x-opt-deaths", "same name"), field("x-death", message.Array{"text", message.Table{},
		message.Table{field("queue", true), field("count", int8(-1)), field("time", "now"),
			field("original-expiration", "soon"), field("routing-keys", append(many, nil))}}))
	key := "string " + many[0].(string)
	checkAnnotations(t, deliver(t, &Stored{Props: p.Append(nil)}), map[string]string{"x-opt-deaths": "array(map(), " +
		"map(symbol ttl, null, symbol count, ulong 0, symbol routing-keys, array(" + key + ", " + key + ")))"})
}

func TestMergeAnnotations(t *testing.T) {
	bare := slices.Concat(withField(amqp10.PropertyContentType, amqp10.AppendSymbol(nil, "text/plain")),
		application(str("k"), str("v")), dataSection)
	s := mustPublish(t, section(amqp10.SectionHeader, list(1, amqp10.AppendBool(nil, true))),
		annotated("x-kept", str("1"), "x-replaced", str("old")), bare)
	changes := pairs("x-replaced", amqp10.AppendSymbol(nil, "new"), str("x-added"), long(2), "x-delay", long(5),
		// A consumer may not set these.
		"x-cc", list(1, str("secret")), "x-opt-deaths", list(0, nil), "x-death", list(0, nil), "x-exchange", str("x"),
		"x-delivery-count", long(0), "x-basic-priority", amqp10.AppendUbyte(nil, 9), "k", str("new"), long(1), long(1))
	wantProps := message.Properties{Flags: message.FlagContentType | message.FlagHeaders | message.FlagDeliveryMode,
		ContentType: "text/plain", DeliveryMode: 2, Headers: message.Table{field("k", "v"), field("x-kept", "1"),
			field("x-replaced", "new"), field("x-added", int64(2)), field("x-delay", int64(5))}}
	for replaced, native := range map[string][]byte{"symbol new": s.Native, "string new": nil} {
		s.Native = native
		merged := merge(t, merge(t, s, changes), changes)
		if !bytes.Equal(merged.Props, wantProps.Append(nil)) || (merged.Native == nil) != (native == nil) {
			t.Errorf("got %q and %q", merged.Props, merged.Native)
		}
		d := deliver(t, &merged)
		checkAnnotations(t, d,
			map[string]string{"x-kept": "string 1", "x-replaced": replaced, "x-added": "long 2", "x-delay": "long 5"})
		if d.Bare != string(bare) {
			t.Errorf("got %q", d.Bare)
		}
	}
}

func TestFailedMergeKeepsTheMessage(t *testing.T) {
	s := mustPublish(t, annotated("x-a", str(strings.Repeat("a", maxPropertiesSize-100))), dataSection)
	for _, annotations := range [][]byte{nil, str("text"), pairs("x-b", long(1))[:4], append(pairs(), 0x40),
		pairs("x-b", str(strings.Repeat("b", 100)))} {
		out, props, native, err := MergeAnnotations([]byte(prefix), s.Props, s.Native, annotations)
		if err == nil || string(out) != prefix || !bytes.Equal(props, s.Props) || !bytes.Equal(native, s.Native) {
			t.Errorf("%q: %v", annotations, err)
		}
	}
}

func TestEnvelopeThatDoesNotApplyIsIgnored(t *testing.T) {
	published := mustPublish(t, withField(amqp10.PropertySubject, str("s")), dataSection)
	for name, change := range map[string]func(s *Stored){
		"another kind": func(s *Stored) { s.Native = append([]byte{2}, s.Native[1:]...) },
		"truncated":    func(s *Stored) { s.Native = s.Native[:len(s.Native)-1] },
		"shorter body": func(s *Stored) { s.Body = s.Body[:2] },
		"longer body":  func(s *Stored) { s.Body = []byte("longer") },
	} {
		s := published
		change(&s)
		want := AppendAMQP10(nil, s.Route, s.Props, s.Body)
		if got := joinDelivery(t, &s); !bytes.Equal(got, want) || !bytes.Equal(AppendStreamMessage(nil, &s), want) {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestStreamMessageHasPlainDeaths(t *testing.T) {
	bare := append(slices.Clone(dataSection), footerSection...)
	s := mustPublish(t, annotated("x-a", str("v"), "x-death", str("forged")), bare)
	s.Props = edit(t, s.Props, func(p *message.Properties) {
		setHeader(p, "x-death", message.Array{message.Table{field("queue", "q")}})
	})
	d := decode(t, AppendStreamMessage([]byte(prefix), &s)[len(prefix):])
	checkAnnotations(t, d, map[string]string{"x-a": "string v", "x-death": "list(map(symbol queue, string q))"})
	if d.Bare != string(bare) {
		t.Errorf("got %q", d.Bare)
	}
}

func TestStreamEnvelope(t *testing.T) {
	for _, r := range load(t, "to-amqp091") {
		s := Stored{}
		_, s.Route, s.Props, s.Native, s.Body = AppendStreamEnvelope([]byte(prefix), r.AMQP10, "in")
		route, props, body := to091(t, r.AMQP10)
		if !bytes.Equal(s.Route, route) || !bytes.Equal(s.Props, props) || !bytes.Equal(s.Body, body) {
			t.Errorf("%s: got %q, %q and %q", r.Name, s.Route, s.Props, s.Body)
		}
		var m amqp10.Message
		valid := m.Parse(r.AMQP10) == nil && m.BodySections > 0 && !m.OutOfOrder
		if got := deliver(t, &s).Bare; valid != (s.Native != nil) || valid && got != string(r.AMQP10[m.BareStart:]) {
			t.Errorf("%s: got %q from the envelope %q", r.Name, got, s.Native)
		}
	}
}

func TestGroupID(t *testing.T) {
	beyondAppID := strings.Repeat("g", 300)
	for want, sections := range map[string][]byte{
		"g":         append(annotated("x-a", str("v")), withField(amqp10.PropertyGroupID, str("g"))...),
		beyondAppID: withField(amqp10.PropertyGroupID, str(beyondAppID)),
		"":          append(withField(amqp10.PropertySubject, str("s")), application(str("k"), str("v"))...),
	} {
		if got := GroupID(mustPublish(t, sections, dataSection).Native); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := GroupID(mustPublish(t, dataSection).Native); got != nil {
		t.Errorf("got %q from a message without properties", got)
	}
}

func TestDeliveryOfEmptyContent(t *testing.T) {
	if got, want := joinDelivery(t, &Stored{}), AppendAMQP10(nil, nil, nil, nil); !bytes.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
