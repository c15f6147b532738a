package filter

import (
	"slices"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// property describes a field of the properties section.
type property struct {
	name string
	typ  amqp10.Type
}

// anyID stands for the four types of a message ID.
const anyID = amqp10.Null

// properties is indexed by the position of a field in its section.
var properties = [amqp10.PropertyFields]property{
	{"message-id", anyID},
	{"user-id", amqp10.Binary},
	{"to", amqp10.String},
	{"subject", amqp10.String},
	{"reply-to", amqp10.String},
	{"correlation-id", anyID},
	{"content-type", amqp10.Symbol},
	{"content-encoding", amqp10.Symbol},
	{"absolute-expiry-time", amqp10.Timestamp},
	{"creation-time", amqp10.Timestamp},
	{"group-id", amqp10.String},
	{"group-sequence", amqp10.Uint},
	{"reply-to-group-id", amqp10.String},
}

// propertyNamed returns the position of a property, or -1.
func propertyNamed(name string) int {
	return slices.IndexFunc(properties[:], func(p property) bool { return p.name == name })
}

func (p property) accepts(t amqp10.Type) bool {
	if p.typ == anyID {
		return t == amqp10.Ulong || t == amqp10.UUID || t == amqp10.Binary || t == amqp10.String
	}
	return t == p.typ
}

// field identifies the part of a message that an identifier or a condition reads.
type field struct {
	section  uint8  // amqp10.SectionHeader, SectionProperties or SectionApplicationProperties
	position int    // in the header or the properties
	key      string // in the application properties
}

func applicationProperty(key string) field {
	return field{section: amqp10.SectionApplicationProperties, key: key}
}

const defaultPriority = 4

// read returns the value of f in m. found tells an application property that is null from a missing one.
// As in RabbitMQ, an application property that filters cannot compare, such as a list, is missing.
func (f *field) read(m *amqp10.Message) (v value, found bool) {
	switch f.section {
	case amqp10.SectionHeader:
		if v = element(m.Header, f.position); v.kind == null {
			v = unsigned(defaultPriority) // the only field of the header that filters can read
		}
		return v, true
	case amqp10.SectionProperties:
		return element(m.Properties, f.position), true
	}
	for e := m.ApplicationProperties.Elements(); e.Len() > 0; {
		key, each := e.Next(), e.Next()
		if string(key.Bytes()) == f.key && plainType(key) == amqp10.String {
			if v = valueOf(each); v.kind != null || plainType(each) == amqp10.Null {
				return v, true
			}
		}
	}
	return value{}, false
}

func element(list amqp10.Value, position int) value {
	e := list.Elements()
	if position >= e.Len() {
		return value{}
	}
	for range position {
		e.Next()
	}
	return valueOf(e.Next())
}
