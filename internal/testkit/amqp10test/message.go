package amqp10test

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// Message is a durable message. Empty properties are null.
type Message struct {
	Annotations                               Fields
	ID, UserID, To, Subject, ReplyTo, GroupID string
	Body                                      string
}

// Fields is a map with symbols as keys, and Map is one with strings. A value is one of them, nil, a bool, an int, a
// string, a []byte, a time.Time or a []any.
type (
	Fields map[string]any
	Map    map[string]any
)

type (
	symbol    string
	described struct {
		descriptor symbol
		value      any
	}
)

// Encode returns the message for Link.Send.
func (m Message) Encode() []byte {
	b := appendSection(nil, amqp10.SectionHeader, []any{true})
	if m.Annotations != nil {
		b = appendSection(b, amqp10.SectionMessageAnnotations, m.Annotations)
	}
	return append(b, m.Bare()...)
}

// Bare returns the bare message and its footer. Every value has its longest encoding, a list ends with nulls, and the
// body has two data sections, so a server that encodes any part again changes these bytes.
func (m Message) Bare() []byte {
	b := appendSection(m.appendProperties(nil), amqp10.SectionApplicationProperties, Map{"number": 1, "flag": true})
	b = appendSection(b, amqp10.SectionData, []byte(m.Body[:len(m.Body)/2]))
	b = appendSection(b, amqp10.SectionData, []byte(m.Body[len(m.Body)/2:]))
	return appendSection(b, amqp10.SectionFooter, Fields{"x-signature": []byte{0, 1}})
}

func (m Message) appendProperties(b []byte) []byte {
	fields := make([]any, 13)
	for i, value := range map[int]string{amqp10.PropertyMessageID: m.ID, amqp10.PropertyTo: m.To,
		amqp10.PropertySubject: m.Subject, amqp10.PropertyReplyTo: m.ReplyTo, amqp10.PropertyGroupID: m.GroupID} {
		if value != "" {
			fields[i] = value
		}
	}
	if m.UserID != "" {
		fields[amqp10.PropertyUserID] = []byte(m.UserID)
	}
	return appendSection(b, amqp10.SectionProperties, fields)
}

func appendSection(b []byte, section uint64, value any) []byte {
	return appendValue(binary.BigEndian.AppendUint64(append(b, 0, 0x80), section), value)
}

// appendValue appends the longest encoding of a value.
func appendValue(b []byte, value any) []byte {
	sized := func(constructor byte, content []byte) []byte {
		return append(binary.BigEndian.AppendUint32(append(b, constructor), uint32(len(content))), content...)
	}
	compound := func(constructor byte, elements []any) []byte {
		content := binary.BigEndian.AppendUint32(nil, uint32(len(elements)))
		for _, e := range elements {
			content = appendValue(content, e)
		}
		return sized(constructor, content)
	}
	switch v := value.(type) {
	case nil:
		return amqp10.AppendNull(b)
	case bool:
		return amqp10.AppendWideBool(b, v)
	case int:
		return binary.BigEndian.AppendUint64(append(b, 0x81), uint64(v))
	case time.Time:
		return amqp10.AppendTimestamp(b, v.UnixMilli())
	case []byte:
		return sized(0xb0, v)
	case string:
		return sized(0xb1, []byte(v))
	case symbol:
		return sized(0xb3, []byte(v))
	case described:
		return appendValue(appendValue(append(b, 0), v.descriptor), v.value)
	case []any:
		return compound(0xd0, v)
	case Fields:
		return compound(0xd1, pairs[symbol](v))
	case Map:
		return compound(0xd1, pairs[string](v))
	}
	panic(fmt.Sprintf("amqp10test cannot encode a %T", value))
}

// pairs returns the keys and values of m, sorted by key.
func pairs[Key ~string](m map[string]any) (all []any) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		all = append(all, Key(key), m[key])
	}
	return all
}

// Delivery is a received message.
type Delivery struct {
	Message            // without Annotations; Body is the joined data sections, or the text of a value
	Bare        []byte // as received, with the footer
	Redelivered bool   // first-acquirer is false

	id      uint32
	encoded []byte
}

// Encoded returns the whole message as it was received.
func (d Delivery) Encoded() []byte { return d.encoded }

func (d *Delivery) parse() error {
	var m amqp10.Message
	if err := m.Parse(d.encoded); err != nil {
		return err
	}
	var header [amqp10.HeaderFirstAcquirer + 1]amqp10.Value
	var properties [amqp10.PropertyGroupID + 1]amqp10.Value
	m.Header.Fields(header[:])
	m.Properties.Fields(properties[:])
	text := func(i int) string { return string(properties[i].Bytes()) }
	d.Message = Message{ID: text(amqp10.PropertyMessageID), UserID: text(amqp10.PropertyUserID),
		To: text(amqp10.PropertyTo), Subject: text(amqp10.PropertySubject), ReplyTo: text(amqp10.PropertyReplyTo),
		GroupID: text(amqp10.PropertyGroupID)}
	d.Bare, d.Redelivered = d.encoded[m.BareStart:], !header[amqp10.HeaderFirstAcquirer].Bool()
	for rest := d.encoded[m.BodyStart:m.BodyEnd]; len(rest) > 0; {
		_, v, after, err := amqp10.CutSection(rest)
		if err != nil {
			return err
		}
		d.Body, rest = d.Body+string(v.Bytes()), after
	}
	return nil
}
