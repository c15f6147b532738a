package export

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
)

var file = archive.ExportFile{VHost: "/", Stream: "orders", ID: "1f", First: 7, Time: time.UnixMilli(86_400_001)}

// pageOf returns the batches in their stored form, from the first offset of file on.
func pageOf(t *testing.T, batches ...stream.Batch) stream.Page {
	p := stream.Page{Offset: file.First, End: file.First}
	for _, b := range batches {
		r := b.Record(nil)
		size := uint32(r.Size())
		if r.IsBatch {
			size |= 1 << 31
		}
		p.Data = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(p.Data, size),
			uint64(file.Time.UnixMilli()))
		p.Data, p.End = append(p.Data, payload(r.Route, r.Props, r.Body)...), p.End+uint64(b.Count)
	}
	if !p.Valid() {
		t.Fatal("the page does not decode")
	}
	return p
}

func payload(route, props, body []byte) []byte {
	return bytes.Join([][]byte{route, binary.LittleEndian.AppendUint32(nil, uint32(len(props))), props, body}, nil)
}

func amqpBatch(p message.Properties, body string) stream.Batch {
	return stream.Batch{Count: 1, Data: payload(message.AppendRoute(nil, "x", "rk"), p.Append(nil), []byte(body))}
}

func encode(t *testing.T, p stream.Page) (string, *encoder) {
	var compressed bytes.Buffer
	e := JSONLines{}.NewEncoder(&compressed, file)
	if err := errors.Join(e.Encode(p), e.Close()); err != nil {
		t.Fatal(err)
	}
	r, err := gzip.NewReader(&compressed)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text), e.(*encoder)
}

func TestEveryFormatBecomesLines(t *testing.T) {
	entry := func(m []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(m))), m...) }
	encoded := convert.AppendAMQP10(nil, message.AppendRoute(nil, "", "orders"), []byte{0, 0}, []byte("entry"))
	inner := append(entry([]byte("raw")), entry(nil)...)
	subBatch := binary.BigEndian.AppendUint32([]byte{0x80, 0, 2}, uint32(len(inner)))
	var builder records.Builder
	kafka := builder.Append(nil, 0, &records.Record{Timestamp: 5, Key: []byte{0xff}, Value: []byte("v"), HeaderCount: 1,
		HeaderData: records.AppendHeader(nil, "h", []byte("1"))})
	kafka = builder.Append(kafka, 1, &records.Record{Timestamp: 6, Key: []byte{}})
	builder.Finish(kafka)

	got, _ := encode(t, pageOf(t,
		amqpBatch(message.Properties{Flags: message.FlagHeaders | message.FlagMessageID, MessageID: "id",
			Headers: message.Table{
				{Name: "x-kafka-key", Value: "k"}, {Name: "a", Value: message.Array{int32(1), "\xff", nil}}}}, "a\n\"b\""),
		stream.Batch{Format: stream.FormatLost, Count: 2},
		stream.Batch{Format: stream.FormatEntries, Count: 3, Entries: 2,
			Data: bytes.Join([][]byte{subBatch, entry(inner), entry(encoded)}, nil)},
		stream.Batch{Format: stream.FormatKafka, Count: 2, Entries: 1, Data: kafka},
		amqpBatch(message.Properties{}, "\xff\x00")))

	line := func(offset, key, headers, properties, body string) string {
		h, _ := json.Marshal(headers)
		p, _ := json.Marshal(properties)
		return `{"offset":` + offset + `,"timestamp":"1970-01-02T00:00:00.001Z",` + key + `,"headers":` + string(h) +
			`,"properties":` + string(p) + "," + body + "}\n"
	}
	const noKey, direct = `"key":null,"key_base64":null`, `{"exchange":"","routing_key":"orders"}`
	want := line("7", `"key":"k","key_base64":null`, `{"a":[1,{"base64":"/w=="},null]}`,
		`{"exchange":"x","routing_key":"rk","message_id":"id"}`, `"body":"a\n\"b\"","body_base64":null`) +
		line("10", noKey, `{}`, direct, `"body":"raw","body_base64":null`) +
		line("11", noKey, `{}`, direct, `"body":"","body_base64":null`) +
		line("12", noKey, `{}`, `{"exchange":"","routing_key":"orders","delivery_mode":1}`, `"body":"entry","body_base64":null`) +
		line("13", `"key":null,"key_base64":"/w=="`, `{"h":"1","x-kafka-timestamp":5}`, direct, `"body":"v","body_base64":null`) +
		line("14", `"key":"","key_base64":null`, `{"x-kafka-null":true,"x-kafka-timestamp":6}`, direct, `"body":null,"body_base64":null`) +
		line("15", noKey, `{}`, `{"exchange":"x","routing_key":"rk"}`, `"body":null,"body_base64":"/wA="`)
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestTextOfAnAMQP10Value(t *testing.T) {
	const value, footer = "\x00\x53\x77", "\x00\x53\x78\xc1\x01\x00"
	for sections, text := range map[string]string{
		value + "\xa1\x02{}":                      `"{}"`,
		value + "\xa1\x00":                        `""`,
		value + "\xa3\x01s":                       `"s"`,
		value + "\xa0\x01b" + footer:              `"b"`,
		value + "\xa0\x01\xff":                    "null",
		value + "\xc1\x01\x00":                    "null",
		value + "\xa1\x09cut":                     "null",
		value + "\xa1\x01a" + value + "\xa1\x01b": "null",
	} {
		entry := append(binary.BigEndian.AppendUint32(nil, uint32(len(sections))), sections...)
		got, _ := encode(t, pageOf(t, amqpBatch(message.Properties{Flags: message.FlagType, Type: "amqp-1.0"}, sections),
			stream.Batch{Format: stream.FormatEntries, Count: 1, Entries: 1, Data: entry},
			amqpBatch(message.Properties{}, sections)))
		for i, text := range []string{text, text, "null"} {
			want := `"body":` + text + `,"body_base64":"` + base64.StdEncoding.EncodeToString([]byte(sections)) + `"}`
			if line := strings.Split(got, "\n")[i]; !strings.HasSuffix(line, want) {
				t.Errorf("%q: got %s, want %s", sections, line, want)
			}
		}
	}
}

func TestLargeBodiesAreEncodedInPieces(t *testing.T) {
	text, data := "a"+strings.Repeat("€\x01😀", 1<<18), strings.Repeat("\xff\x00", 1<<20)
	lines, e := encode(t, pageOf(t, amqpBatch(message.Properties{}, text), amqpBatch(message.Properties{}, data)))
	var first, second struct {
		Body   string
		Base64 string `json:"body_base64"`
	}
	d := json.NewDecoder(strings.NewReader(lines))
	if err := errors.Join(d.Decode(&first), d.Decode(&second)); err != nil {
		t.Fatal(err)
	}
	if first.Body != text || second.Base64 != base64.StdEncoding.EncodeToString([]byte(data)) {
		t.Error("a body has changed")
	}
	if cap(e.text) > 10*pieceBytes {
		t.Errorf("the buffer has grown to %d bytes", cap(e.text))
	}
}

func TestKeysAreSafeForAnyName(t *testing.T) {
	if got, want := (JSONLines{}).Key(file), "vhost=%2F/stream=orders/date=1970-01-02/1f-00000000000000000007.jsonl.gz"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, name := range []string{"..", "../a", "a=b/c=d", "100% +1", `*?[\]`, "\n\x00", "größe", "NULL", strings.Repeat("a", 248)} {
		value := strings.TrimPrefix(partition("stream", name), "stream=")
		if decoded, err := url.QueryUnescape(value); err != nil || decoded != name || value == "NULL" ||
			strings.ContainsAny(value, "/= +*?[]\\\n\x00") {
			t.Errorf("%q becomes %q", name, value)
		}
	}
	long := strings.Repeat("€", 84)
	a, b := partition("stream", long+"a"), partition("stream", long+"b")
	if decoded, err := url.QueryUnescape(a); a == b || len(a) > maxDirectoryBytes || err != nil ||
		!utf8.ValidString(decoded) {
		t.Errorf("two long names become %s and %s", a, b)
	}
}
