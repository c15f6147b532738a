package convert

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// recording is one message in both encodings. The files in testdata were recorded from RabbitMQ
// 4.2.5: each message was published to a stream with one protocol and consumed with the other.
type recording struct {
	Name               string
	AMQP10             hexBytes
	Route, Props, Body hexBytes
	Failed             bool // RabbitMQ closed the connection with INTERNAL_ERROR, so there is no result
}

type hexBytes []byte

func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.AppendDecode(nil, text)
	return err
}

func load(t testing.TB, name string) (recordings []recording) {
	t.Helper()
	b, err := os.ReadFile("testdata/" + name + ".json")
	if err == nil {
		err = json.Unmarshal(b, &recordings)
	}
	if err != nil || len(recordings) == 0 {
		t.Fatalf("%s has %d recordings: %v", name, len(recordings), err)
	}
	return recordings
}

func withHeaders(fields ...message.Field) message.Properties {
	return message.Properties{Flags: message.FlagHeaders, Headers: fields}
}

func field(name string, value any) message.Field { return message.Field{Name: name, Value: value} }

// result091 is an AMQP 0-9-1 message from the default exchange.
type result091 struct {
	key   string
	props message.Properties
	body  string
}

// different091 holds our results for the messages that RabbitMQ cannot convert or converts worse.
var different091 = map[string]result091{
	"long content type":          {"in", message.Properties{}, "body"},
	"id as long":                 {"in", message.Properties{Flags: message.FlagMessageID, MessageID: "5"}, "body"},
	"reply-to with a bad escape": {"in", message.Properties{Flags: message.FlagReplyTo, ReplyTo: "a%2"}, "body"},
	"uuid application property":  {"in", withHeaders(field("k", "urn:uuid:550e8400-e29b-41d4-a716-446655440000")), "body"},
	"char application property":  {"in", withHeaders(field("k", "é")), "body"},
	"array application property": {"in", withHeaders(field("k", message.Array{int32(1), int32(2)})), "body"},
	"described annotation":       {"in", withHeaders(field("x-k", "v")), "body"},
	"ulong in list":              {"in", withHeaders(field("k", message.Array{int64(1)})), "body"},
	"map with integer key":       {"in", withHeaders(field("k", message.Table{})), "body"},
	"reserved annotation keys":   {"in", withHeaders(field("x-a", "v")), "body"},
	"string as annotation key":   {"k", withHeaders(field("x-a", "v")), "body"},
	"no body":                    {"in", message.Properties{Flags: message.FlagMessageID, MessageID: "id"}, ""},
	"application properties before properties": {"in", message.Properties{Flags: message.FlagMessageID | message.FlagHeaders,
		MessageID: "id", Headers: message.Table{field("k", true)}}, "body"},
	"null data":        {"in", message.Properties{}, ""},
	"null annotations": {"in", message.Properties{}, "body"},
	"text":             {"in", message.Properties{}, "plain text"},
	"empty":            {"in", message.Properties{}, ""},
	"truncated":        {"in", message.Properties{}, "\x00Su\xa0\x04bod"},
	"trailing bytes":   {"in", message.Properties{}, "\x00Su\xa0\x04body\x01"},
}

// withoutOffset removes the header that a stream adds on delivery.
func withoutOffset(t *testing.T, props []byte) []byte {
	p, err := message.ParseProperties(props)
	if err != nil {
		t.Fatal(err)
	}
	p.Headers = slices.DeleteFunc(p.Headers, func(f message.Field) bool { return f.Name == offsetHeader })
	if len(p.Headers) == 0 {
		p.Flags &^= message.FlagHeaders
	}
	return p.Append(nil)
}

func TestAMQP091MatchesRabbitMQ(t *testing.T) {
	for _, r := range load(t, "to-amqp091") {
		t.Run(r.Name, func(t *testing.T) {
			if d, ok := different091[r.Name]; ok {
				r.Route, r.Props, r.Body = message.AppendRoute(nil, "", d.key), d.props.Append(nil), []byte(d.body)
			} else if r.Failed {
				t.Fatal("different091 has no expectation")
			}
			route, props, body := to091(t, r.AMQP10)
			got := fmt.Sprintf("%q %q %q", route, props, body)
			if want := fmt.Sprintf("%q %q %q", []byte(r.Route), withoutOffset(t, r.Props), []byte(r.Body)); got != want {
				t.Errorf("\n got %s\nwant %s", got, want)
			}
		})
	}
}

const (
	plainHeader = "\x00Sp\xc0\x06\x05B@@AC"
	routePairs  = "\xa3\x0ax-exchange\xa1\x0aamq.direct\xa3\x0dx-routing-key\xa1\x03key"
	plainRoute  = "\x00Sr\xc1\x2d\x04" + routePairs
	plainBody   = "\x00Su\xa0\x04body"
)

// different10 holds our results for the messages that RabbitMQ cannot convert or converts otherwise.
var different10 = map[string]string{
	// RabbitMQ wraps around to 1 ms.
	"expiration beyond 32 bits": "\x00Sp\xc0\x0a\x05B@p\xff\xff\xff\xffAC" + plainRoute + plainBody,
	"malformed uuid": plainHeader + plainRoute + "\x00Ss\xc0\x5a\x06\xa1\x2durn:uuid:550e8400-e29b-41d4-a716-44665544000g@@@@" +
		"\xa1\x24550e8400-e29b-41d4-a716-446655440000" + plainBody,
	"other strings that are not UTF-8": plainHeader + "\x00Sr\xc1\x3e\x06\xa3\x0cx-basic-type\xa1\x01\xff" + routePairs +
		"\x00Ss\xc0\x1c\x0b@@@@\xa1\x0b/queues/%FF@\xa3\x01\xff@@@\xa1\x01\xff" + plainBody,
	"decimal header": plainHeader + plainRoute + "\x00St\xc1\x0a\x02\xa1\x01k\xa1\x042.56" + plainBody,
	"NaN header":     plainHeader + plainRoute + "\x00St\xc1\x0d\x02\xa1\x01k\x82\x7f\xf8\x00\x00\x00\x00\x00\x00" + plainBody,
	// Only the order of the annotations differs.
	"route headers": plainHeader + "\x00Sr\xc1\x35\x06\xa3\x03x-a\xa1\x01v" + routePairs + plainBody,
	// RabbitMQ writes the key twice.
	"x-basic-type header": plainHeader + "\x00Sr\xc1\x3e\x06\xa3\x0cx-basic-type\xa1\x01t" + routePairs + plainBody,
	"type amqp-1.0 with text": plainHeader + "\x00Sr\xc1\x45\x06\xa3\x0cx-basic-type\xa1\x08amqp-1.0" + routePairs +
		"\x00Su\xa0\x0aplain text",
	// RabbitMQ replaces the section with this header, which its AMQP 1.0 plugin wrote before 4.0.
	"x-amqp-1.0-properties": plainHeader + "\x00Sr\xc1\x53\x06\xa3\x15x-amqp-1.0-properties\xa0\x0d\x00Ss\xc0\x08\x01\xa1\x05other" +
		routePairs + "\x00Ss\xc0\x05\x01\xa1\x02id" + plainBody,
}

func TestAMQP10MatchesRabbitMQ(t *testing.T) {
	for _, r := range load(t, "to-amqp10") {
		t.Run(r.Name, func(t *testing.T) {
			want := []byte(r.AMQP10)
			if d, ok := different10[r.Name]; ok {
				want = []byte(d)
			}
			if got := to10(t, r.Route, r.Props, r.Body); !bytes.Equal(got, want) {
				t.Errorf("\n got %q\nwant %q", got, want)
			}
		})
	}
}

// The .NET client leaves a pair with an empty key out of a map, but includes it in the count. RabbitMQ
// 4.2.5 converts the pairs that are present.
func TestMapWithMissingPairs(t *testing.T) {
	for section, want := range map[string]message.Properties{
		"\x00St\xd1\x00\x00\x00\x0a\x00\x00\x00\x04\xa1\x01k\xa1\x01v": withHeaders(field("k", "v")),
		"\x00St\xd1\x00\x00\x00\x04\x00\x00\x00\x02":                   {},
	} {
		_, props, body := to091(t, []byte(section+plainBody))
		if !bytes.Equal(props, want.Append(nil)) || string(body) != "body" {
			t.Errorf("%q: got %q and %q", section, props, body)
		}
	}
}

// The message was encoded by rabbitmq-stream-js-client 1.0.0, which writes annotation keys as strings.
func TestMessageOfJavaScriptClient(t *testing.T) {
	encoded, err := hex.DecodeString(strings.Join([]string{"005372d10000000c00000002a103782d61a10162",
		"005373d00000001f0000000da10269644040404040a30a746578742f706c61696e404040404040",
		"005374d10000001200000004a1016ba10176a1016e7100000007", "005375a004626f6479"}, ""))
	if err != nil {
		t.Fatal(err)
	}
	want := message.Properties{Flags: message.FlagMessageID | message.FlagContentType | message.FlagHeaders,
		MessageID: "id", ContentType: "text/plain",
		Headers: message.Table{field("k", "v"), field("n", int32(7)), field("x-a", "b")}}
	if _, props, body := to091(t, encoded); !bytes.Equal(props, want.Append(nil)) || string(body) != "body" {
		t.Errorf("got %q and %q", props, body)
	}
}
