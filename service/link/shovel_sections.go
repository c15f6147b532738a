package link

import (
	"maps"
	"math"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// sectionEdits is what a shovel changes in the messages for an AMQP 1.0 destination. A section without changes keeps
// its bytes.
type sectionEdits struct {
	annotations, application pairEdits
	properties               [amqp10.PropertyFields][]byte // encoded values; nil keeps the message's
	hasProperties            bool
	timestamp                bool
	ignored                  []string // the keys of dest-properties that name no property
}

// pairEdits holds the changes of a map section.
type pairEdits struct {
	replaced map[string]bool // the message's pairs with these keys are left out
	added    []byte          // encoded keys and values
	count    int             // of added
}

const timestampAnnotation = "x-opt-shovelled-timestamp"

// add sets a key to an encoded value, or removes it if value is nil. The first call for a key applies.
func (e *pairEdits) add(appendKey func([]byte, string) []byte, key string, value []byte) {
	if e.replaced == nil {
		e.replaced = map[string]bool{}
	}
	if !e.replaced[key] && value != nil {
		e.added, e.count = append(appendKey(e.added, key), value...), e.count+1
	}
	e.replaced[key] = true
}

// propertyTypes lists the fields of the properties section, in their order.
var propertyTypes = [amqp10.PropertyFields]struct {
	name string
	typ  amqp10.Type
}{
	{"message_id", amqp10.String}, {"user_id", amqp10.Binary}, {"to", amqp10.String}, {"subject", amqp10.String},
	{"reply_to", amqp10.String}, {"correlation_id", amqp10.String}, {"content_type", amqp10.Symbol},
	{"content_encoding", amqp10.Symbol}, {"absolute_expiry_time", amqp10.Timestamp},
	{"creation_time", amqp10.Timestamp}, {"group_id", amqp10.String}, {"group_sequence", amqp10.Uint},
	{"reply_to_group_id", amqp10.String},
}

// read reads dest-properties, dest-application-properties and dest-message-annotations.
func (e *sectionEdits) read(p *params) {
	e.application.read(p, "dest-application-properties", amqp10.AppendString[string])
	e.annotations.read(p, "dest-message-annotations", amqp10.AppendSymbol[string])
	var fields message.Table
	p.table(&fields, "dest-properties")
	for _, f := range fields {
		i := 0
		for i < len(propertyTypes) && propertyTypes[i].name != f.Name {
			i++
		}
		if i == len(propertyTypes) { // RabbitMQ accepts any key
			e.ignored = append(e.ignored, f.Name)
			continue
		}
		value, want := encodeProperty(propertyTypes[i].typ, f.Value)
		if e.properties[i], e.hasProperties = value, true; value == nil {
			p.wrong("dest-properties."+f.Name, want, f.Value)
		}
	}
}

// encodeProperty returns an encoded value, or nil and the kind of value that the property needs.
func encodeProperty(typ amqp10.Type, v any) (encoded []byte, want string) {
	text, isText := v.(string)
	n, isNumber := v.(int64)
	if parsed, err := strconv.ParseInt(text, 10, 64); err == nil { // RabbitMQ accepts only strings
		n, isNumber = parsed, true
	}
	switch {
	case typ == amqp10.Timestamp && isNumber:
		return amqp10.AppendTimestamp(nil, n), ""
	case typ == amqp10.Timestamp:
		return nil, "a number of milliseconds since 1970"
	case typ == amqp10.Uint && isNumber && n >= 0 && n <= math.MaxUint32:
		return amqp10.AppendUint(nil, uint32(n)), ""
	case typ == amqp10.Uint:
		return nil, "a number between 0 and 4294967295"
	case !isText:
		return nil, "binary"
	case typ == amqp10.Binary:
		return amqp10.AppendBinary(nil, text), ""
	case typ == amqp10.Symbol:
		return amqp10.AppendSymbol(nil, text), ""
	}
	return amqp10.AppendString(nil, text), ""
}

func (e *pairEdits) read(p *params, key string, appendKey func([]byte, string) []byte) {
	var fields message.Table
	p.table(&fields, key)
	for _, f := range fields {
		switch v := f.Value.(type) {
		case string:
			e.add(appendKey, f.Name, amqp10.AppendString(nil, v))
		case int64:
			e.add(appendKey, f.Name, amqp10.AppendLong(nil, v))
		case float64:
			e.add(appendKey, f.Name, amqp10.AppendDouble(nil, v))
		case bool:
			e.add(appendKey, f.Name, amqp10.AppendBool(nil, v))
		default:
			p.wrong(key+"."+f.Name, "a string, a number or a boolean", v)
		}
	}
}

// sectionEdits returns the edits of the shovel's definition, with the annotations that the shovel itself sets.
func (r *runner) sectionEdits() *sectionEdits {
	s := r.def.shovel
	e := s.sections
	a := &e.annotations
	a.replaced, a.added = maps.Clone(a.replaced), append([]byte(nil), a.added...)
	appendKey := amqp10.AppendSymbol[string]
	if s.forwardHeaders {
		a.add(appendKey, "x-opt-shovelled-by", amqp10.AppendString(nil, r.m.broker.Nodes.ClusterName()))
		a.add(appendKey, "x-opt-shovel-type", amqp10.AppendString(nil, r.def.Kind))
		a.add(appendKey, "x-opt-shovel-name", amqp10.AppendString(nil, r.def.Name))
	}
	if e.timestamp = s.timestampHeader && !a.replaced[timestampAnnotation]; e.timestamp {
		a.add(appendKey, timestampAnnotation, nil)
	}
	// A broker accepts a message that a CC key has routed, which would hide a missing destination queue.
	if !isExchangeAddress(s.dest.amqp10.Address) {
		a.add(appendKey, "x-cc", nil)
	}
	return &e
}

// warnOfIgnored logs the keys of dest-properties that have no effect.
func (r *runner) warnOfIgnored() {
	for _, key := range r.def.shovel.sections.ignored {
		r.logger.Warn("shovel ignores a key of dest-properties that is not an AMQP 1.0 property; "+
			"correct it, or move it to dest-application-properties", "key", broker.EscapeForLog(key))
	}
}

// apply appends the edited sections that precede the body, and returns them with the rest of the message. head is the
// start of a valid message, and may end anywhere in the body.
func (e *sectionEdits) apply(dst, head []byte) (out, rest []byte) {
	var sections [amqp10.SectionData - amqp10.SectionHeader]section
	for {
		code, value, after, err := amqp10.CutSection(head)
		if err != nil || code >= amqp10.SectionData {
			break
		}
		sections[code-amqp10.SectionHeader], head = section{value, head[:len(head)-len(after)]}, after
	}
	// The delivery annotations were meant for the shovel.
	header, annotations, properties, application := sections[0], sections[2], sections[3], sections[4]
	dst = append(dst, header.encoded...)
	dst = e.annotations.apply(dst, amqp10.SectionMessageAnnotations, annotations, e.timestamp)
	if e.hasProperties {
		dst = e.appendProperties(dst, properties.value)
	} else {
		dst = append(dst, properties.encoded...)
	}
	return e.application.apply(dst, amqp10.SectionApplicationProperties, application, false), head
}

// section is a section of a message. It is zero if the message has none.
type section struct {
	value   amqp10.Value
	encoded []byte
}

func (e *pairEdits) apply(dst []byte, code uint64, s section, timestamp bool) []byte {
	if len(e.replaced) == 0 || s.encoded == nil && e.count == 0 && !timestamp {
		return append(dst, s.encoded...)
	}
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, code))
	count := e.count
	for pairs := s.value.Elements(); pairs.Len() > 0; {
		from := pairs.Unread()
		if key, _ := pairs.Next(), pairs.Next(); !e.replaced[string(key.Bytes())] {
			dst, count = append(dst, from[:len(from)-len(pairs.Unread())]...), count+1
		}
	}
	if dst = append(dst, e.added...); timestamp {
		dst, count = amqp10.AppendLong(amqp10.AppendSymbol(dst, timestampAnnotation), time.Now().UnixMilli()), count+1
	}
	return amqp10.EndMap(dst, start, count)
}

func (e *sectionEdits) appendProperties(dst []byte, original amqp10.Value) []byte {
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionProperties))
	fields := original.Elements()
	for _, value := range e.properties {
		from := fields.Unread()
		if fields.Next(); value == nil {
			value = from[:len(from)-len(fields.Unread())]
		}
		if dst = append(dst, value...); len(value) == 0 {
			dst = amqp10.AppendNull(dst)
		}
	}
	return amqp10.EndList(dst, start, len(e.properties))
}
