package history

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
)

// Header is the name of the table header that holds an Outcome.
const Header = "x-outcome"

// MaxIDBytes is the length of the longest ID that an Outcome records. The ID is already in the message,
// and repeating a longer one could make the properties exceed a consumer's frame size.
const MaxIDBytes = 1024

var results = [...]string{"acked", "rejected", "expired", "maxlen", "delivery_limit", "cancelled"}

// Results returns the valid values of Outcome.Result.
func Results() []string { return slices.Clone(results[:]) }

// Outcome says how a message left its queue. The header omits empty strings and zero times.
type Outcome struct {
	Queue, ID, Result string
	Attempts          int64  // number of deliveries
	Consumer          string // the consumer tag of the last delivery
	// The times of the publication, the last delivery and the completion, in Unix milliseconds.
	PublishedAt, DeliveredAt, FinishedAt int64
}

// Failed reports whether the message was neither processed nor withdrawn.
func (o *Outcome) Failed() bool { return o.Result != "acked" && o.Result != "cancelled" }

// Processing returns the milliseconds from the last delivery to the completion, or false if they are unknown. An
// expired, dropped or cancelled message may have waited in its queue since that delivery.
func (o *Outcome) Processing() (ms int64, ok bool) {
	endsDelivery := o.Result == "acked" || o.Result == "rejected" || o.Result == "delivery_limit"
	return o.FinishedAt - o.DeliveredAt, endsDelivery && o.DeliveredAt > 0 && o.FinishedAt >= o.DeliveredAt
}

// The fields of the header.
const (
	fieldQueue       = "queue"
	fieldID          = "id"
	fieldResult      = "result"
	fieldAttempts    = "attempts"
	fieldConsumer    = "consumer"
	fieldPublishedAt = "published-at"
	fieldDeliveredAt = "delivered-at"
	fieldFinishedAt  = "finished-at"
)

// AppendProperties appends the valid, encoded properties props to dst, with o as the first header. It
// drops any x-outcome that the publisher has set. It splices the encoding instead of parsing it, because
// it runs for every finished message.
func (o *Outcome) AppendProperties(dst, props []byte) []byte {
	before, headers, after := splitAtHeaders(props)
	if bytes.Contains(headers, []byte(Header)) {
		if t, err := message.ParseFields(headers); err == nil {
			headers = message.AppendTable(nil, WithoutOutcome(t))[4:]
		}
	}
	dst = binary.BigEndian.AppendUint16(dst, binary.BigEndian.Uint16(before)|message.FlagHeaders)
	dst = append(dst, before[2:]...)
	outer := len(dst)
	dst = append(message.AppendShortString(message.AppendUint32(dst, 0), Header), 'F')
	inner := len(dst)
	dst = o.appendFields(message.AppendUint32(dst, 0))
	binary.BigEndian.PutUint32(dst[inner:], uint32(len(dst)-inner-4))
	dst = append(dst, headers...)
	binary.BigEndian.PutUint32(dst[outer:], uint32(len(dst)-outer-4))
	return append(dst, after...)
}

func (o *Outcome) appendFields(dst []byte) []byte {
	if len(o.ID) <= MaxIDBytes {
		dst = appendText(dst, fieldID, o.ID) // first, because the index reads nothing else
	}
	dst = appendText(appendText(dst, fieldQueue, o.Queue), fieldResult, o.Result)
	dst = appendText(appendInt(dst, fieldAttempts, o.Attempts), fieldConsumer, o.Consumer)
	dst = appendTime(appendTime(dst, fieldPublishedAt, o.PublishedAt), fieldDeliveredAt, o.DeliveredAt)
	return appendTime(dst, fieldFinishedAt, o.FinishedAt)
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

// outcomeFields returns the encoded fields of the x-outcome in encoded properties, or nil.
func outcomeFields(props []byte) []byte {
	_, headers, _ := splitAtHeaders(props)
	return findField(headers, Header, 'F')
}

// idOf returns the ID in the x-outcome of encoded properties, or nil. It does not allocate.
func idOf(props []byte) []byte { return findField(outcomeFields(props), fieldID, 'S') }

// ParseOutcome returns the x-outcome in encoded properties, or false if there is none. Any client may
// publish to a history stream, so a field of the wrong type is left empty.
func ParseOutcome(props []byte) (o Outcome, ok bool) {
	fields := outcomeFields(props)
	t, err := message.ParseFields(fields)
	if len(fields) == 0 || err != nil {
		return o, false
	}
	text := func(name string) string { return string(findField(fields, name, 'S')) }
	number := func(name string) int64 {
		v, _ := t.Get(name)
		n, _ := message.Int(v)
		return n
	}
	return Outcome{Queue: text(fieldQueue), ID: text(fieldID), Result: text(fieldResult),
		Attempts: number(fieldAttempts), Consumer: text(fieldConsumer), PublishedAt: number(fieldPublishedAt),
		DeliveredAt: number(fieldDeliveredAt), FinishedAt: number(fieldFinishedAt)}, true
}

// Failed is the Filter.Result that selects every result for which Outcome.Failed is true.
const Failed = "failed"

// Filter selects finished messages. A zero field matches any outcome.
type Filter struct {
	ID, Queue, Result string
	Name              string
	NameBy            selector.Selector // see the function Name
	Since, Until      int64             // FinishedAt is at least Since and less than Until
	SkipCancelled     bool
}

// Match returns the outcome of a message, and reports whether there is one and the message passes f.
func (f *Filter) Match(c *queue.Content) (Outcome, bool) {
	if f.ID != "" && string(idOf(c.Props)) != f.ID || f.Name != "" && Name(c, f.NameBy) != f.Name {
		return Outcome{}, false
	}
	o, ok := ParseOutcome(c.Props)
	return o, ok && (f.Queue == "" || f.Queue == o.Queue) &&
		(f.Result == "" || f.Result == o.Result || f.Result == Failed && o.Failed()) &&
		(f.Since == 0 || o.FinishedAt >= f.Since) && (f.Until == 0 || o.FinishedAt < f.Until) &&
		(!f.SkipCancelled || o.Result != "cancelled")
}

// clockSkew is how far the clock of a queue's node may be ahead of that of the stream's node.
const clockSkew = 10 * time.Minute

// EarliestStored returns the Unix milliseconds before which the stream has stored no match. Until gives no such
// bound, because a copy can wait for its stream for any time.
func (f *Filter) EarliestStored() int64 { return f.Since - clockSkew.Milliseconds() }
