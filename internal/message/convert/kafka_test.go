package convert

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// appended is the time at which the stream accepted a message.
const appended = 5000

// withKafkaHeaders adds pairs of name and value to r. The value "null" is null.
func withKafkaHeaders(r records.Record, pairs ...string) *records.Record {
	for pair := range slices.Chunk(pairs, 2) {
		value := []byte(pair[1])
		if pair[1] == "null" {
			value = nil
		}
		r.HeaderData, r.HeaderCount = records.AppendHeader(r.HeaderData, pair[0], value), r.HeaderCount+1
	}
	return &r
}

func describeRecord(r *records.Record) string {
	quote := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return fmt.Sprintf("%q", b)
	}
	s, count := fmt.Sprint(r.Timestamp, " ", quote(r.Key), " ", quote(r.Value)), 0
	for name, value := range r.Headers() {
		s, count = fmt.Sprintf("%s %s=%s", s, name, quote(value)), count+1
	}
	if count != r.HeaderCount {
		return "wrong header count"
	}
	return s
}

// fromKafka converts a record to both protocols, checks what holds for any record, and returns the
// headers of the AMQP 0-9-1 message.
func fromKafka(t *testing.T, r *records.Record) message.Table {
	t.Helper()
	out, route, props, body := AppendKafkaAsAMQP091([]byte(prefix), r, "in")
	p, err := message.ParseProperties(props)
	if err != nil || len(props) > maxPropertiesSize || !bytes.Equal(body, r.Value) ||
		string(out) != prefix+"\x00\x02in"+string(props) {
		t.Fatalf("got the message %.200q: %v", out, err)
	}
	encoded, ok := bytes.CutPrefix(AppendKafkaAsAMQP10([]byte(prefix), r), []byte(prefix))
	var direct, indirect ToKafka
	want := describeRecord(direct.FromAMQP091(route, props, body, appended))
	if got := describeRecord(indirect.FromAMQP10(encoded, appended)); !ok || got != want {
		t.Fatalf("the protocols differ: AMQP 1.0 has %.200s, and AMQP 0-9-1 has %.200s", got, want)
	}
	return p.Headers
}

func TestFromKafka(t *testing.T) {
	plain := records.Record{Timestamp: records.NoTimestamp, Value: []byte("body")}
	omitted := func(n int64) message.Field { return field("x-kafka-omitted", n) }
	for name, c := range map[string]struct {
		record *records.Record
		want   message.Table
	}{
		"value only": {&plain, nil},
		"tombstone": {&records.Record{Timestamp: 1234, Key: []byte("k")},
			message.Table{field("x-kafka-key", "k"), field("x-kafka-null", true), field("x-kafka-timestamp", int64(1234))}},
		"empty key and value": {&records.Record{Key: []byte{}, Value: []byte{}},
			message.Table{field("x-kafka-key", ""), field("x-kafka-timestamp", int64(0))}},
		"binary key": {&records.Record{Timestamp: -1, Key: []byte{0xff}, Value: []byte{}},
			message.Table{field("x-kafka-key", []byte{0xff})}},
		"headers": {withKafkaHeaders(plain, "x-a", "é", "d", "first", "b", "\xff", "d", "last", "n", "null", "", ""),
			message.Table{field("", ""), field("b", []byte{0xff}), field("d", "last"), field("n", nil), field("x-a", "é")}},
		"bad names": {withKafkaHeaders(plain, strings.Repeat("n", 256), "", "\xff", "", strings.Repeat("n", 255), ""),
			message.Table{field(strings.Repeat("n", 255), ""), omitted(2)}},
		"reserved names": {withKafkaHeaders(plain, "x-kafka-key", "k", "x-kafka-null", "1", "x-stream-offset", "1"),
			message.Table{omitted(3)}},
		"large header": {withKafkaHeaders(plain, "a", strings.Repeat("v", maxPropertiesSize), "b", "v"),
			message.Table{field("b", "v"), omitted(1)}},
		"large key": {&records.Record{Timestamp: -1, Key: make([]byte, maxPropertiesSize), Value: []byte{}},
			message.Table{omitted(1)}},
	} {
		if got := fromKafka(t, c.record); fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", c.want) {
			t.Errorf("%s: got %.300v, want %.300v", name, got, c.want)
		}
	}
}

func TestManyKafkaHeadersFitInFrame(t *testing.T) {
	var pairs []string
	for i := range 20_000 {
		pairs = append(pairs, fmt.Sprint(i), "v")
	}
	headers := fromKafka(t, withKafkaHeaders(records.Record{Key: []byte("k")}, pairs...))
	if omitted, _ := headers.Get("x-kafka-omitted"); omitted != int64(20_000+4-len(headers)) {
		t.Errorf("%d headers are left, and %v are reported as omitted", len(headers), omitted)
	}
}

func TestToKafka(t *testing.T) {
	all := message.Properties{Flags: 0xfffc &^ message.FlagHeaders, ContentType: "a", ContentEncoding: "b",
		DeliveryMode: 2,
		Priority:     3, CorrelationID: "c", ReplyTo: "d", Expiration: "4", MessageID: "e", Timestamp: 5, Type: "f",
		UserID: "g",
		AppID:  "h", ClusterID: "i"}
	var converter ToKafka // is reused, as in a fetch
	for _, c := range []struct {
		exchange   string
		properties message.Properties
		body, want string
	}{
		{"", withHeaders(field("x-kafka-key", "k"), field("x-kafka-null", true), field("x-kafka-timestamp", int32(7))),
			"", `7 "k" null`},
		{"", message.Properties{}, "", `5000 null ""`},
		{"orders", message.Properties{}, "v", `5000 null "v" x-exchange="orders" x-routing-key="key"`},
		{"", all, "v", `5000 null "v" content_type="a" content_encoding="b" delivery_mode="2" priority="3" correlation_id="c" ` +
			`reply_to="d" expiration="4" message_id="e" timestamp="5" type="f" user_id="g" app_id="h"`},
		{"", withHeaders(field("x-kafka-key", int64(42)), field("x-kafka-timestamp", int64(appended+1))), "v", `5000 "42" "v"`},
		{"", withHeaders(field("x-kafka-null", true), field("x-kafka-timestamp", "7"), field("x-stream-offset", int64(1))),
			"v", `5000 null "v" x-kafka-null="true" x-kafka-timestamp="7"`},
		{"", withHeaders(field("a", message.Array{"x"}), field("t", message.Table{}), field("b", []byte{0xff}), field("v", nil),
			field("e", ""), field("i", int8(-1)), field("l", int64(math.MinInt64)), field("f", float32(0.1)),
			field("d", 2.5),
			field("D", message.Decimal{Scale: 2, Value: 256}), field("T", message.Timestamp(9))),
			"v", `5000 null "v" b="\xff" v=null e="" i="-1" l="-9223372036854775808" f="0.1" d="2.5" D="2.56" T="9"`},
	} {
		var body []byte
		r := converter.FromAMQP091(message.AppendRoute(nil, c.exchange, "key"), c.properties.Append(nil),
			append(body, c.body...), appended)
		if got := describeRecord(r); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
	if got := describeRecord(converter.FromAMQP10([]byte("not AMQP"), appended)); got != `5000 null "not AMQP"` {
		t.Errorf("got %s", got)
	}
}

func FuzzFromKafka(f *testing.F) {
	f.Add(int64(1), []byte("key"), []byte("value"), "name", "x-name", "text")
	f.Fuzz(func(t *testing.T, timestamp int64, key, value []byte, name1, name2, text string) {
		r := withKafkaHeaders(records.Record{Timestamp: timestamp, Key: key, Value: value}, name1, text, name2, text)
		_, _, props, _ := AppendKafkaAsAMQP091(nil, r, "in")
		if _, err := message.ScanProperties(props); err != nil {
			t.Fatal(err)
		}
		if _, _, body := to091(t, AppendKafkaAsAMQP10(nil, r)); !bytes.Equal(body, value) {
			t.Errorf("got the body %q", body)
		}
	})
}

func FuzzToKafka(f *testing.F) {
	for _, r := range load(f, "to-amqp091") {
		f.Add([]byte(r.AMQP10))
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var converter ToKafka
		var w records.Builder
		r := converter.FromAMQP10(encoded, appended)
		batch := w.Append(nil, 0, r)
		w.Finish(batch)
		_, _, body := to091(t, encoded)
		if info, err := records.Validate(batch); err != nil || info.MaxTimestamp > appended ||
			!bytes.Equal(r.Value, body) {
			t.Errorf("got %s: %v", describeRecord(r), err)
		}
	})
}

func BenchmarkFromKafka(b *testing.B) {
	r := withKafkaHeaders(records.Record{Timestamp: 1, Key: []byte("key"), Value: make([]byte, 128)}, "trace", "0123456789")
	buf := make([]byte, 0, 1024)
	b.Run("amqp091", func(b *testing.B) {
		for b.Loop() {
			AppendKafkaAsAMQP091(buf, r, "stream")
		}
	})
	b.Run("amqp10", func(b *testing.B) {
		for b.Loop() {
			AppendKafkaAsAMQP10(buf, r)
		}
	})
}
