package convert

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// queued is one message in testdata/queues.json, which was recorded from RabbitMQ 4.2.5. Each message was
// published to two queues, and consumed from one with AMQP 0-9-1 and from the other with AMQP 1.0.
//
// After a comma, the name has the queue type, if that is not classic, and what happened first: the outcome
// of an earlier AMQP 1.0 delivery, or the timestamp and routing node interceptors. A rejected message was
// consumed from a dead-letter queue.
type queued struct {
	Name                          string
	Published                     hexBytes // with AMQP 1.0
	PublishedProps, PublishedBody hexBytes // with AMQP 0-9-1
	Refused                       bool
	Route, Props, Body            hexBytes // nil if RabbitMQ closed the consumer's connection
	Redelivered                   bool
	AMQP10                        hexBytes // nil if RabbitMQ closed the consumer's connection
}

func loadQueued(t testing.TB) (recordings []queued) {
	t.Helper()
	b, err := os.ReadFile("testdata/queues.json")
	if err == nil {
		err = json.Unmarshal(b, &recordings)
	}
	if err != nil || len(recordings) == 0 {
		t.Fatalf("%d recordings: %v", len(recordings), err)
	}
	return recordings
}

// store does what the broker does with the message of a recording until it is delivered. It copies the
// headers that the broker sets from what RabbitMQ's AMQP 0-9-1 consumer got.
func (r *queued) store(t *testing.T) (s Stored, err error) {
	s = Stored{Props: r.PublishedProps, Body: r.PublishedBody}
	if r.PublishedProps == nil {
		if s, err = publish(t, r.Published); err != nil {
			return s, err
		}
	}
	s.Route, s.Redelivered = message.AppendRoute(nil, "amq.direct", "key"), r.Redelivered
	if strings.HasSuffix(r.Name, "quorum, modified") {
		s = merge(t, s, pairs("x-opt-a", str("new"), "x-opt-b", amqp10.AppendLong(nil, 2)))
	}
	if r.Props == nil || !strings.Contains(r.Name, ", ") {
		return s, nil
	}
	recorded := parseProperties(t, r.Props)
	s.Route, s.Props = r.Route, edit(t, s.Props, func(p *message.Properties) {
		for _, f := range recorded.Headers {
			if ownedHeader([]byte(f.Name)) != notOwned {
				setHeader(p, f.Name, f.Value)
			}
		}
		if strings.HasSuffix(r.Name, "rejected") {
			p.Flags &^= message.FlagExpiration
		}
		if strings.HasSuffix(r.Name, "stream") && !p.Has(message.FlagDeliveryMode) {
			p.Flags, p.DeliveryMode = p.Flags|message.FlagDeliveryMode, 1
		}
		if strings.HasSuffix(r.Name, "intercepted") && recorded.Has(message.FlagTimestamp) {
			p.Flags, p.Timestamp = p.Flags|message.FlagTimestamp, recorded.Timestamp
		}
	})
	return s, nil
}

// refusals holds our error for each message that AppendEnvelope refuses, and nil for those that only RabbitMQ
// refuses.
var refusals = map[string]error{
	"no body": ErrNoBody, "empty": ErrNoBody, "only a header": ErrNoBody,

	"application properties before properties": ErrOutOfOrder, "footer before body": ErrOutOfOrder,
	"user that is not UTF-8": ErrUserID, "user with NUL": ErrUserID, "long user-id": ErrUserID,
	"user-id with NUL": ErrUserID, "user-id as number": ErrUserID,
	"x-cc string": ErrCC, "x-cc array": ErrCC, "x-cc symbols": ErrCC, "text": errMalformed,

	// RabbitMQ accepts these, and passes them on unchecked or fails when it delivers them.
	"annotations after properties": ErrOutOfOrder, "properties after body": ErrOutOfOrder,
	"properties after the body": ErrOutOfOrder, "x-cc null": ErrCC,
	"truncated": errMalformed, "trailing bytes": errMalformed,

	// RabbitMQ ends the session with an internal error.
	"array application property": nil, "described annotation": nil, "reserved annotation keys": nil,
	"string as annotation key": nil, "null annotations": nil, "user-id as string": nil, "0-9-1 NaN header": nil,
}

func TestRefusalsMatchRabbitMQ(t *testing.T) {
	for _, r := range loadQueued(t) {
		s, err := r.store(t)
		want, listed := refusals[r.Name]
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", r.Name, err, want)
		}
		if !r.Refused || listed {
			continue
		}
		// The broker refuses the others, because their user-id is not the publisher's.
		if p := parseProperties(t, s.Props); !p.Has(message.FlagUserID) || p.UserID == "guest" {
			t.Errorf("%s: RabbitMQ refuses the message", r.Name)
		}
	}
}

// differentProps holds our properties where they are not RabbitMQ's.
var differentProps = map[string]message.Properties{
	"application property CC":               {},
	"application property BCC":              {},
	"application property x-delivery-count": {},
	"forged count":                          {},
	"forged offset":                         {},
	"stored x-stream-offset":                {},
	"reply-to pseudo-queue":                 {},
	"reply-to with a bad escape":            {Flags: message.FlagReplyTo, ReplyTo: "a%2"},
	"x-opt-delivery-time":                   withHeaders(field("x-opt-delivery-time", int64(1700000000123))),
}

func TestPublishedPropertiesMatchRabbitMQ(t *testing.T) {
	for _, r := range loadQueued(t) {
		s, err := r.store(t)
		if err != nil || r.Props == nil || r.PublishedProps != nil {
			continue
		}
		want, isDifferent := differentProps[r.Name]
		if !isDifferent {
			want = parseProperties(t, r.Props)
		}
		got := parseProperties(t, s.Props)
		if strings.Contains(r.Name, ", ") { // the broker does not sort its headers in
			for _, headers := range []message.Table{got.Headers, want.Headers} {
				slices.SortFunc(headers, func(a, b message.Field) int { return strings.Compare(a.Name, b.Name) })
			}
		}
		if len(want.Headers) == 0 {
			want.Flags &^= message.FlagHeaders
		}
		if !bytes.Equal(got.Append(nil), want.Append(nil)) || !bytes.Equal(s.Body, r.Body) {
			t.Errorf("%s:\n got %q %q\nwant %q %q", r.Name, got.Append(nil), s.Body, want.Append(nil), []byte(r.Body))
		}
	}
}

// differentDeliveries holds the edits that turn RabbitMQ's delivery into ours.
var differentDeliveries = map[string]func(d *delivered){
	"0-9-1 expiration beyond 32 bits": setField(amqp10.HeaderTTL, "uint 4294967295"),
	// RabbitMQ writes the key twice.
	"0-9-1 x-basic-type header": func(d *delivered) { d.Annotations[typeAnnotation] = "string t" },
	// RabbitMQ replaces the section with this header, which its AMQP 1.0 plugin wrote before 4.0.
	"0-9-1 x-amqp-1.0-properties": func(d *delivered) { d.Bare = "\x00Ss\xc0\x05\x01\xa1\x02id" + plainBody },

	// The headers of an AMQP 0-9-1 message do not say whether the publisher or the broker set them.
	"0-9-1 x-death":         takenAsDeadLetter("", "q"),
	"0-9-1 forged deaths":   takenAsDeadLetter("x", "k"),
	"0-9-1 timestamp_in_ms": func(d *delivered) { d.Annotations[receivedAnnotation] = "timestamp 1700000000999" },
	"0-9-1 persistent, intercepted": func(d *delivered) {
		ms, _ := strconv.ParseInt(strings.TrimPrefix(d.Annotations[receivedAnnotation], "timestamp "), 10, 64)
		created := amqp10.AppendTimestamp(nil, ms/1000*1000)
		d.Bare = string(withField(amqp10.PropertyCreationTime, created)) +
			string(application(str(receivedHeader), long(ms))) + d.Bare
	},

	// A dead letter has neither a TTL nor a delivery count.
	"0-9-1 every property, rejected":  setField(amqp10.HeaderTTL, "null"),
	"every section, quorum, rejected": setField(amqp10.HeaderDeliveryCount, "uint 0"),
	"0-9-1 every property, quorum, rejected": func(d *delivered) {
		d.Header[amqp10.HeaderTTL], d.Header[amqp10.HeaderDeliveryCount] = "null", "uint 0"
	},
	"every section, quorum, released":        func(d *delivered) { delete(d.Annotations, deliveryCountHeader) },
	"0-9-1 every property, quorum, released": func(d *delivered) { delete(d.Annotations, deliveryCountHeader) },
}

func setField(position int, value string) func(*delivered) {
	return func(d *delivered) { d.Header[position] = value }
}

func takenAsDeadLetter(exchange, key string) func(*delivered) {
	return func(d *delivered) {
		delete(d.Annotations, deathHeader)
		d.Header[amqp10.HeaderFirstAcquirer] = "false"
		d.Annotations[deathsAnnotation] = "array(map(symbol queue, string q, symbol reason, symbol expired, " +
			"symbol count, ulong 1, symbol first-time, timestamp 1700000000000, " +
			"symbol last-time, timestamp 1700000000000, symbol exchange, string " + exchange +
			", symbol routing-keys, array(string " + key + ")))"
	}
}

// milliseconds matches the part of a time that x-death does not have.
var milliseconds = regexp.MustCompile(`(timestamp \d+)\d{3}`)

func TestDeliveriesMatchRabbitMQ(t *testing.T) {
	for _, r := range loadQueued(t) {
		s, err := r.store(t)
		if err != nil || r.Refused {
			continue
		}
		if strings.HasSuffix(r.Name, "released") { // Leveret does not count this outcome
			s.Props = edit(t, s.Props, func(p *message.Properties) { setHeader(p, deliveryCountHeader, nil) })
		}
		got := deliver(t, &s)
		if r.AMQP10 == nil {
			continue
		}
		want := decode(t, r.AMQP10)
		if strings.HasSuffix(r.Name, "rejected") {
			deaths := want.Annotations[deathsAnnotation]
			want.Annotations[deathsAnnotation] = milliseconds.ReplaceAllString(deaths, "${1}000")
		}
		if change := differentDeliveries[r.Name]; change != nil {
			change(&want)
		}
		if got, want := fmt.Sprintf("%q", got), fmt.Sprintf("%q", want); got != want {
			t.Errorf("%s:\n got %s\nwant %s", r.Name, got, want)
		}
	}
}
