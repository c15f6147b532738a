package selector

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/units"
)

func withHeader(v any) []byte {
	headers := message.Table{{Name: "before", Value: message.Array{"x"}}, {Name: "h", Value: v}}
	return (&message.Properties{Flags: message.FlagHeaders | message.FlagContentType, ContentType: "text",
		Headers: headers}).Append(nil)
}

func TestGroupIDBeyondAppID(t *testing.T) {
	for _, id := range []string{"", "short", strings.Repeat("g", 300)} {
		encoded, start := amqp10.Begin(amqp10.AppendDescriptor(nil, amqp10.SectionProperties))
		for range amqp10.PropertyGroupID {
			encoded = amqp10.AppendNull(encoded)
		}
		encoded = amqp10.EndList(amqp10.AppendString(encoded, id), start, amqp10.PropertyGroupID+1)
		encoded = amqp10.AppendBinary(amqp10.AppendDescriptor(encoded, amqp10.SectionData), "body")
		_, route, props, native, _ := convert.AppendStreamEnvelope(nil, encoded, "q")
		if got := GroupID.Key(route, props, native); string(got) != id || native == nil {
			t.Errorf("got %q, want %q", got, id)
		}
	}
}

func TestIDThatIsNoShortString(t *testing.T) {
	long := strings.Repeat("i", 300)
	for want, id := range map[string][]byte{"\xff\x00": amqp10.AppendBinary(nil, "\xff\x00"), long: amqp10.AppendString(nil, long)} {
		encoded, start := amqp10.Begin(amqp10.AppendDescriptor(nil, amqp10.SectionProperties))
		encoded = amqp10.EndList(append(encoded, id...), start, 1)
		encoded = amqp10.AppendBinary(amqp10.AppendDescriptor(encoded, amqp10.SectionData), "body")
		_, route, props, native, _ := convert.AppendStreamEnvelope(nil, encoded, "q")
		if got := Selector("message-id").Key(route, props, native); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestKey(t *testing.T) {
	route := message.AppendRoute(nil, "exchange", "key")
	all := (&message.Properties{Flags: 0xfffc, ContentType: "1", ContentEncoding: "2", DeliveryMode: 2,
		Headers: message.Table{{Name: "h", Value: "header"}}, CorrelationID: "correlation", ReplyTo: "3",
		Expiration: "4", MessageID: "message", Timestamp: 5, Type: "type", UserID: "user", AppID: "app"}).Append(nil)
	for s, want := range map[Selector]string{"header:h": "header", "routing-key": "key", "message-id": "message",
		"correlation-id": "correlation", "type": "type", "app-id": "app", "user-id": "user", "header:other": "",
		"group-id": "app"} {
		if got := string(s.Key(route, all, nil)); got != want || !s.Valid() {
			t.Errorf("%s selects %q, want %q", s, got, want)
		}
		if got := s.Key(route, []byte{0, 0}, nil); len(got) > 0 && s != "routing-key" {
			t.Errorf("%s selects %q from a message without properties", s, got)
		}
	}
	for _, s := range []Selector{"", "header:", "Header:x", "reply-to", Selector("header:" + string(make([]byte, 256)))} {
		if s.Valid() {
			t.Errorf("%q is valid", s)
		}
	}
	const h Selector = "header:h"
	for _, v := range []any{int8(42), uint8(42), int16(42), uint16(42), int32(42), uint32(42), int64(42), []byte("42")} {
		if props := withHeader(v); h.KeyHash(route, props, nil) != Hash([]byte("42")) {
			t.Errorf("%T selects %q", v, h.Key(route, props, nil))
		}
	}
	for _, v := range []any{"", nil, true, 4.2, message.Table{}} {
		if h.KeyHash(route, withHeader(v), nil) != 0 {
			t.Errorf("%#v is a key", v)
		}
	}
	props := withHeader(int64(math.MinInt64))
	if n := testing.AllocsPerRun(10, func() { h.KeyHash(route, props, nil) }); n > 0 {
		t.Errorf("KeyHash allocates %v times", n)
	}
}

// Hashes are stored, so changing them would regroup the messages of an upgraded node.
func TestHashIsStable(t *testing.T) {
	if got := Hash([]byte("tenant-1")); got != 0x82b94b9e8abe94cd {
		t.Errorf("got %#x", got)
	}
}

func TestDueTime(t *testing.T) {
	at := time.Date(2026, 12, 29, 8, 34, 0, 0, time.UTC).UnixMilli()
	for _, c := range []struct {
		value any
		want  int64
	}{
		{message.Timestamp(at / 1000), at}, {at, at}, {float64(at) - 0.5, at}, {"1798533240000", at},
		{nil, 0}, {"", 0}, {int32(5), 5}, {int64(-5), 0},
		{at / 1000, at}, {int32(at / 1000), at}, {float64(at/1000) + 0.25, at + 250}, {"1798533240", at}, // seconds
		{"1798533240.25", at + 250}, {"1.79853324E9", at}, {" 1798533240000\n", at},
		{"2026-12-29T08:34:00+00:00", at}, {"2026-12-29 08:34:00.250000", at + 250}, // Python
		{"2026-12-29T08:34Z", at}, {"2026-12-29T14:04+05:30", at}, {"2026-12-29T08:34", at}, // Java
		{"2026-12-29T09:34:01.25+01:00[Europe/Paris]", at + 1250}, {"2026-12-29T03:34:00.000-0500", at},
		{"2026-12-29T08:34:00.249000001Z", at + 250}, {"2026-12-29 09:34:00 +0100 CET m=+0.1", at}, // Go
		{"2026-12-29T08:34:00.000Z", at}, // JavaScript
		{[]byte("2026-12-29t10:34:00,5+02"), at + 500}, {"2026-12-29", at - (8*60+34)*60_000},
	} {
		if got, ok := DueTime(withHeader(c.value), "h"); got != c.want || !ok {
			t.Errorf("%v: got %d, %v, want %d", c.value, got, ok, c.want)
		}
	}
	for _, v := range []any{"soon", "Invalid Date", "+255479-11-28T14:13:20.000Z", "2026-02-30T00:00:00Z", "2026-12-29T",
		"2026-12-29T24:00:00Z", "2026-12-29T08:34:00.Z", "2026-12-29T08:34:00+1", "2026-12-29T08:34:00 CET",
		"99999999999999999999999", at * 1000, float32(at), "5s", "Tue, 29 Dec 2026 08:34:00 GMT",
		true, math.NaN(), math.Inf(1), message.Timestamp(math.MaxUint64), message.Table{}} {
		if got, ok := DueTime(withHeader(v), "h"); ok {
			t.Errorf("%v is the time %d", v, got)
		}
	}
}

func FuzzSelect(f *testing.F) {
	f.Add(withHeader("2026-12-29T09:34:01.25+01:00"), "2026-12-29T09:34:01.25+01:00")
	f.Fuzz(func(t *testing.T, props []byte, text string) {
		for _, s := range []Selector{"header:h", "app-id"} {
			if key := s.Key(nil, props, nil); (len(key) == 0) != (s.KeyHash(nil, props, nil) == 0) {
				t.Errorf("%s: the key %q does not match its hash", s, key)
			}
		}
		DueTime(props, "h")
		want, err := time.Parse(time.RFC3339Nano, text)
		got, ok := units.ScanTime([]byte(text))
		if err == nil && ok && (got < want.UnixMilli() || got > want.UnixMilli()+1) {
			t.Errorf("%q: got %d, want %d", text, got, want.UnixMilli())
		}
	})
}

func TestWithDueTimeKeepsTheFormat(t *testing.T) {
	const at = 1903852800250
	for _, c := range []struct {
		old, want any
		now       int64
	}{
		{int64(1), int64(at), 0}, {int64(1), int64(at + 1), at + 1}, {1.0, float64(at), 0},
		{message.Timestamp(1), message.Timestamp(1903852801), 0}, {message.Timestamp(1), message.Timestamp(1903852800), at},
		{int32(2e9), int64(1903852801), 0}, {2e9, 1903852800.25, 0}, {"2000000000", "1903852800", at},
		{"1", "1903852800250", 0}, {[]byte("1"), []byte("1903852800250"), 0},
		{"2031-01-01T00:00:00+01:00[Europe/Zurich]", "2030-05-01T08:00:00.250+00:00", 0},
		{"2031-01-01T00:00:00Z", "2030-05-01T08:00:00.250Z", 0}, {"2031-01-01", "2030-05-01T08:00:00.250", 0},
		{nil, "2030-05-01T08:00:00.250+00:00", 0},
	} {
		if got, _ := WithDueTime(withHeader(c.old), nil, "h", at, c.now); string(got) != string(withHeader(c.want)) {
			t.Errorf("%v became %q, want %v", c.old, got, c.want)
		}
	}
}
