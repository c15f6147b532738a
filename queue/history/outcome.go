package history

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Header is the name of the table header that holds an Outcome.
const Header = "x-outcome"

// MaxIDBytes is the length of the longest ID that an Outcome records. The ID is already in the message,
// and repeating a longer one could make the properties exceed a consumer's frame size.
const MaxIDBytes = 1024

// The results with which a message leaves its queue, besides the reasons of dead letters.
const (
	Acked     = "acked"
	Cancelled = "cancelled"
)

// Continued is the result of a message whose task goes on in another message, which gets its own entry.
const Continued = "continued"

// The results that only an amendment has.
const (
	Succeeded = "succeeded"
	Raised    = "raised"
	Retried   = "retried"
	Dismissed = "dismissed"
)

var results = [...]string{Acked, "rejected", "expired", "maxlen", "delivery_limit", Cancelled,
	Succeeded, Raised, Retried, Continued, Dismissed}

// Results returns the valid values of Outcome.Result.
func Results() []string { return slices.Clone(results[:]) }

// IsFailure reports whether a task with this result was neither processed nor withdrawn.
func IsFailure(result string) bool {
	switch result {
	case Acked, Cancelled, Succeeded, Retried, Continued, Dismissed:
		return false
	}
	return true
}

// Outcome says how a message left its queue. Times are in Unix milliseconds. The header omits empty strings and zero
// times.
type Outcome struct {
	Queue, ID, Result       string
	Key                     string    // what key-by selects
	Attempts                int64     // number of deliveries
	Attempt                           // the last one
	Earlier                 []Attempt // oldest first
	PublishedAt, FinishedAt int64
	BodyOmitted             bool
	Amendment
}

// Attempt describes one delivery.
type Attempt struct {
	Consumer string // the tag
	queue.Worker
	DeliveredAt int64
	Error       string
}

// AttemptOf converts a delivery.
func AttemptOf(a *queue.Attempt) Attempt {
	out := Attempt{Consumer: a.Consumer, Worker: a.Worker}
	if !a.DeliveredAt.IsZero() {
		out.DeliveredAt = a.DeliveredAt.UnixMilli()
	}
	if a.Error != "" {
		out.Error = Shorten(a.Error, queue.MaxErrorBytes)
	}
	return out
}

// Amendment is the part of an Outcome that is set if it replaces the result of an earlier entry.
type Amendment struct {
	AmendsSeq    int64 // the offset of that entry plus 1
	AmendsResult string
	AmendedAt    int64
	By           string // the user who has dismissed the failure, or the worker that has reported the result
	Traceback    string
}

// Failed reports whether the result is a failure.
func (o *Outcome) Failed() bool { return IsFailure(o.Result) }

// Decides reports whether the entry is the latest outcome of its task if no other follows.
func (o *Outcome) Decides() bool { return decides(o.Result) }

// decides is false for the results of runs that had a successor, because they can be stored after its result.
func decides(result string) bool { return result != Retried && result != Continued }

// Processing returns the milliseconds from the last delivery to the completion, or false if they are unknown. An
// expired, dropped or cancelled message may have waited in its queue since that delivery.
func (o *Outcome) Processing() (ms int64, ok bool) {
	endsDelivery := slices.Contains([]string{Acked, "rejected", "delivery_limit", Succeeded, Raised, Retried}, o.Result)
	return o.FinishedAt - o.DeliveredAt, endsDelivery && o.DeliveredAt > 0 && o.FinishedAt >= o.DeliveredAt
}

// The fields of the header.
const (
	fieldQueue        = "queue"
	fieldID           = "id"
	fieldKey          = "key"
	fieldResult       = "result"
	fieldAttempts     = "attempts"
	fieldConsumer     = "consumer"
	fieldConnection   = "connection"
	fieldHost         = "host"
	fieldUser         = "user"
	fieldError        = "error"
	fieldEarlier      = "earlier-attempts"
	fieldPublishedAt  = "published-at"
	fieldDeliveredAt  = "delivered-at"
	fieldFinishedAt   = "finished-at"
	fieldBodyOmitted  = "body-omitted"
	fieldAmendsSeq    = "amends-seq"
	fieldAmendsResult = "amends-result"
	fieldAmendedAt    = "amended-at"
	fieldBy           = "by"
	fieldTraceback    = "traceback"
)

// Copy returns the entry for a message. It appends the properties to *buf, and shares the rest with c.
func (o *Outcome) Copy(buf *[]byte, c queue.Content) queue.Content {
	from := len(*buf)
	*buf = o.AppendProperties(*buf, c.Props)
	entry := queue.Content{Route: c.Route, Props: (*buf)[from:]}
	if !o.BodyOmitted { // an envelope is valid only with its body
		entry.Body, entry.Shared, entry.Native = c.Body, c.Shared, c.Native
	}
	return entry
}

// AppendProperties appends the valid, encoded properties props to dst, with o as the first header. It
// drops any x-outcome that the publisher has set. It splices the encoding instead of parsing it, because
// it runs for every finished message.
func (o *Outcome) AppendProperties(dst, props []byte) []byte {
	before, headers, after := splitAtHeaders(props)
	if bytes.Contains(headers, []byte(Header)) || o.BodyOmitted && bytes.Contains(headers, []byte(celeryArgs)) {
		if t, err := message.ParseFields(headers); err == nil {
			headers = message.AppendTable(nil, slices.DeleteFunc(t, func(f message.Field) bool {
				return f.Name == Header || o.BodyOmitted && (f.Name == celeryArgs || f.Name == celeryKeywordArgs)
			}))[4:]
		}
	}
	dst = binary.BigEndian.AppendUint16(dst, binary.BigEndian.Uint16(before)|message.FlagHeaders)
	dst, outer := beginSized(append(dst, before[2:]...))
	dst, inner := beginSized(append(message.AppendShortString(dst, Header), 'F'))
	dst = endSized(o.appendFields(dst), inner)
	return append(endSized(append(dst, headers...), outer), after...)
}

// beginSized and endSized enclose the contents of a table or an array.
func beginSized(dst []byte) (out []byte, start int) { return message.AppendUint32(dst, 0), len(dst) }

func endSized(dst []byte, start int) []byte {
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}

func (o *Outcome) appendFields(dst []byte) []byte {
	if len(o.ID) <= MaxIDBytes {
		dst = appendText(dst, fieldID, o.ID)
	}
	if len(o.Key) <= MaxIDBytes {
		dst = appendText(dst, fieldKey, o.Key)
	}
	dst = appendText(appendText(dst, fieldQueue, o.Queue), fieldResult, o.Result) // the index reads no further
	dst = o.Attempt.appendFields(appendInt(dst, fieldAttempts, o.Attempts))
	dst = appendTime(appendTime(dst, fieldPublishedAt, o.PublishedAt), fieldFinishedAt, o.FinishedAt)
	if len(o.Earlier) > 0 {
		var list, table int
		dst, list = beginSized(append(message.AppendShortString(dst, fieldEarlier), 'A'))
		for i := range o.Earlier {
			dst, table = beginSized(append(dst, 'F'))
			dst = endSized(o.Earlier[i].appendFields(dst), table)
		}
		dst = endSized(dst, list)
	}
	if o.BodyOmitted {
		dst = append(message.AppendShortString(dst, fieldBodyOmitted), 't', 1)
	}
	if o.AmendsSeq != 0 {
		dst = appendText(appendInt(dst, fieldAmendsSeq, o.AmendsSeq), fieldAmendsResult, o.AmendsResult)
		dst = appendText(appendTime(dst, fieldAmendedAt, o.AmendedAt), fieldBy, o.By)
		dst = appendText(dst, fieldTraceback, o.Traceback)
	}
	return dst
}

func (a *Attempt) appendFields(dst []byte) []byte {
	dst = appendText(appendText(dst, fieldConsumer, a.Consumer), fieldConnection, a.Connection)
	dst = appendText(appendText(dst, fieldHost, a.Host), fieldUser, a.User)
	return appendText(appendTime(dst, fieldDeliveredAt, a.DeliveredAt), fieldError, a.Error)
}

func appendText(dst []byte, name, value string) []byte {
	if value == "" {
		return dst
	}
	return message.AppendLongString(append(message.AppendShortString(dst, name), 'S'), value)
}

func appendInt(dst []byte, name string, value int64) []byte {
	return message.AppendUint64(append(message.AppendShortString(dst, name), 'l'), uint64(value))
}

func appendTime(dst []byte, name string, ms int64) []byte {
	if ms == 0 {
		return dst
	}
	return appendInt(dst, name, ms)
}

// splitAtHeaders splits encoded properties into the flags with the two properties that precede the
// headers, the fields of the headers, and the rest. It returns nothing if props is truncated.
func splitAtHeaders(props []byte) (before, headers, after []byte) {
	if len(props) < 2 {
		return nil, nil, nil
	}
	flags, at := binary.BigEndian.Uint16(props), 2
	for _, flag := range []uint16{message.FlagContentType, message.FlagContentEncoding} {
		if flags&flag == 0 {
			continue
		}
		if at >= len(props) || at+1+int(props[at]) > len(props) {
			return nil, nil, nil
		}
		at += 1 + int(props[at])
	}
	before, after = props[:at], props[at:]
	if flags&message.FlagHeaders == 0 {
		return before, nil, after
	}
	if len(after) < 4 || uint64(binary.BigEndian.Uint32(after)) > uint64(len(after)-4) {
		return nil, nil, nil
	}
	end := 4 + int(binary.BigEndian.Uint32(after))
	return before, after[4:end], after[end:]
}

// WithoutOutcome removes x-outcome from headers, in place.
func WithoutOutcome(headers message.Table) message.Table {
	return slices.DeleteFunc(headers, func(f message.Field) bool { return f.Name == Header })
}

// findField returns the contents of the first field with a name in an encoded table, if the field is a
// string or a table as typ says. Otherwise it returns nil.
func findField(fields []byte, name string, typ byte) (contents []byte) {
	_ = message.ScanTable(fields, func(n []byte, t byte, value []byte) bool { // a malformed table has no such field
		if string(n) == name && t == typ {
			contents = value[4:]
		}
		return string(n) != name
	})
	return contents
}

// untrustedField starts an x-outcome that a client has published without the permissions of its queue.
const untrustedField = "untrusted"

var untrustedPrefix = message.AppendShortString(nil, untrustedField)

// Distrust marks each x-outcome in headers whose queue the publisher may not read. Consumers still get the header, but
// it is no entry of a history.
func Distrust(headers message.Table, mayRead func(queue string) bool) {
	for i, f := range headers {
		t, ok := f.Value.(message.Table)
		value, _ := t.Get(fieldQueue)
		if name, _ := value.(string); ok && f.Name == Header && (name == "" || !mayRead(name)) {
			t = slices.DeleteFunc(t, func(f message.Field) bool { return f.Name == untrustedField })
			headers[i].Value = slices.Insert(t, 0, message.Field{Name: untrustedField, Value: true})
		}
	}
}

// outcomeFields returns the encoded fields of the x-outcome in encoded properties, or nil.
func outcomeFields(props []byte) []byte {
	_, headers, _ := splitAtHeaders(props)
	if fields := findField(headers, Header, 'F'); !bytes.HasPrefix(fields, untrustedPrefix) {
		return fields
	}
	return nil
}

// head holds the fields of an x-outcome that the index needs. They alias the properties.
type head struct{ id, key, queue, result []byte }

// headOf returns the head of the x-outcome in encoded properties. It does not allocate.
func headOf(props []byte) (h head) {
	_ = message.ScanTable(outcomeFields(props), func(name []byte, typ byte, value []byte) bool { // see findField
		if typ == 'S' {
			switch value = value[4:]; { // as in ParseOutcome, the first field with a name counts
			case string(name) == fieldID && h.id == nil:
				h.id = value
			case string(name) == fieldKey && h.key == nil:
				h.key = value
			case string(name) == fieldQueue && h.queue == nil:
				h.queue = value
			case string(name) == fieldResult && h.result == nil:
				h.result = value
			}
		}
		return h.id == nil || h.queue == nil || h.result == nil
	})
	return h
}

// ParseOutcome returns the x-outcome in encoded properties, or false if there is none. A client can
// publish to a history stream, so a field of the wrong type is left empty.
func ParseOutcome(props []byte) (o Outcome, ok bool) {
	var space [20]rawField
	t := splitFields(space[:0], outcomeFields(props))
	if len(t) == 0 {
		return o, false
	}
	o = Outcome{Queue: t.text(fieldQueue), ID: t.text(fieldID), Key: t.text(fieldKey), Result: t.text(fieldResult),
		Attempts: t.integer(fieldAttempts), Attempt: t.attempt(), PublishedAt: t.integer(fieldPublishedAt),
		FinishedAt: t.integer(fieldFinishedAt)}
	omitted := t.find(fieldBodyOmitted)
	o.BodyOmitted = omitted.typ == 't' && omitted.value[0] != 0
	if seq := t.integer(fieldAmendsSeq); seq != 0 {
		o.Amendment = Amendment{seq, t.text(fieldAmendsResult), t.integer(fieldAmendedAt), t.text(fieldBy),
			t.text(fieldTraceback)}
	}
	if earlier := t.find(fieldEarlier); earlier.typ == 'A' {
		all, _ := earlier.decode().(message.Array)
		for _, v := range all {
			if a, ok := v.(message.Table); ok && len(o.Earlier) < queue.MaxEarlierAttempts {
				o.Earlier = append(o.Earlier, splitFields(space[:0], message.AppendTable(nil, a)[4:]).attempt())
			}
		}
	}
	return o, true
}

// rawFields are the fields of a table, which alias its encoding. A search reads up to 100,000 entries, and would spend
// most of its time on the allocations of a message.Table.
type rawFields []rawField

type rawField struct {
	name, value []byte
	typ         byte
}

// splitFields appends the fields of an encoded table to t. It returns nil if they are malformed.
func splitFields(t rawFields, encoded []byte) rawFields {
	if message.ScanTable(encoded, func(name []byte, typ byte, value []byte) bool {
		t = append(t, rawField{name, value, typ})
		return true
	}) != nil {
		return nil
	}
	return t
}

// find returns the first field with a name, or the zero value.
func (t rawFields) find(name string) rawField {
	for i := range t {
		if string(t[i].name) == name {
			return t[i]
		}
	}
	return rawField{}
}

// decode returns the value of f, or nil if it is malformed.
func (f rawField) decode() any {
	t, _ := message.ParseFields(append([]byte{0, f.typ}, f.value...))
	v, _ := t.Get("")
	return v
}

func (t rawFields) text(name string) string {
	if f := t.find(name); f.typ == 'S' {
		return string(f.value[4:])
	}
	return ""
}

func (t rawFields) integer(name string) (n int64) {
	if f := t.find(name); f.typ == 'l' {
		n = int64(binary.BigEndian.Uint64(f.value))
	} else if f.typ != 0 { // a client has published the entry
		n, _ = message.Int(f.decode())
	}
	return n
}

func (t rawFields) attempt() Attempt {
	return Attempt{t.text(fieldConsumer), queue.Worker{Connection: t.text(fieldConnection), Host: t.text(fieldHost),
		User: t.text(fieldUser)}, t.integer(fieldDeliveredAt), t.text(fieldError)}
}
