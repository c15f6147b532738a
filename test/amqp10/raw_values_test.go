package amqp10_test

// This file encodes the values that the raw client sends, and prints any value in the notation of the recordings.

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// The AMQP types that Go lacks. Other Go types map to their namesakes; an int is a long.
type (
	symbol      string
	symbols     []string       // an array of symbols
	timestamp   int64          // Unix milliseconds
	stringMap   map[string]any // a map whose keys are strings
	symbolMap   map[string]any // a map whose keys are symbols
	encoded     []byte         // sent as it is
	with        map[string]any // the fields of a composite, by name
	describedAs struct {
		descriptor, value any
	}
	composite struct {
		name   string
		fields with
	}
)

// compositeTypes is copied from the specification. A field is name[:type][=default]; the type "symbols" stands
// for a symbol with multiple="true". A section that is not a list has no fields.
var compositeTypes = map[uint64]string{
	0x10: "open container-id hostname max-frame-size:uint=4294967295 channel-max:ushort=65535 idle-time-out:uint outgoing-locales:symbols incoming-locales:symbols offered-capabilities:symbols desired-capabilities:symbols properties",
	0x11: "begin remote-channel:ushort next-outgoing-id:uint incoming-window:uint outgoing-window:uint handle-max:uint=4294967295 offered-capabilities:symbols desired-capabilities:symbols properties",
	0x12: "attach name handle:uint role snd-settle-mode:ubyte=2 rcv-settle-mode:ubyte=0 source target unsettled incomplete-unsettled=false initial-delivery-count:uint max-message-size:ulong=0 offered-capabilities:symbols desired-capabilities:symbols properties",
	0x13: "flow next-incoming-id:uint incoming-window:uint next-outgoing-id:uint outgoing-window:uint handle:uint delivery-count:uint link-credit:uint available:uint drain=false echo=false properties",
	0x14: "transfer handle:uint delivery-id:uint delivery-tag message-format:uint=0 settled=false more=false rcv-settle-mode:ubyte state resume=false aborted=false batchable=false",
	0x15: "disposition role first:uint last:uint settled=false state batchable=false",
	0x16: "detach handle:uint closed=false error",
	0x17: "end error",
	0x18: "close error",
	0x1d: "error condition description info",
	0x23: "received section-number:uint section-offset:ulong",
	0x24: "accepted",
	0x25: "rejected error",
	0x26: "released",
	0x27: "modified delivery-failed undeliverable-here message-annotations",
	0x28: "source address durable:uint=0 expiry-policy=:session-end timeout:uint=0 dynamic=false dynamic-node-properties distribution-mode filter default-outcome outcomes:symbols capabilities:symbols",
	0x29: "target address durable:uint=0 expiry-policy=:session-end timeout:uint=0 dynamic=false dynamic-node-properties capabilities:symbols",
	0x2b: "delete-on-close",
	0x30: "coordinator capabilities:symbols",
	0x34: "transactional-state txn-id outcome",
	0x40: "sasl-mechanisms sasl-server-mechanisms:symbols",
	0x41: "sasl-init mechanism initial-response hostname",
	0x42: "sasl-challenge challenge",
	0x43: "sasl-response response",
	0x44: "sasl-outcome code:ubyte additional-data",
	0x70: "header durable=false priority:ubyte=4 ttl:uint first-acquirer=false delivery-count:uint=0",
	0x71: "delivery-annotations",
	0x72: "message-annotations",
	0x73: "properties message-id user-id to subject reply-to correlation-id content-type content-encoding absolute-expiry-time creation-time group-id group-sequence:uint reply-to-group-id",
	0x74: "application-properties",
	0x75: "data",
	0x76: "amqp-sequence",
	0x77: "amqp-value",
	0x78: "footer",
}

type compositeField struct{ name, kind, standard string }

func compositeType(code uint64) (name string, fields []compositeField) {
	name, rest, _ := strings.Cut(compositeTypes[code], " ")
	for word := range strings.FieldsSeq(rest) {
		var f compositeField
		word, f.standard, _ = strings.Cut(word, "=")
		f.name, f.kind, _ = strings.Cut(word, ":")
		fields = append(fields, f)
	}
	return name, fields
}

func compositeCode(name string) uint64 {
	for code, definition := range compositeTypes {
		if strings.HasPrefix(definition+" ", name+" ") {
			return code
		}
	}
	panic("unknown composite type " + name)
}

// compose returns a composite. Later fields replace earlier ones.
func compose(name string, fields ...with) composite {
	c := composite{name, with{}}
	for _, f := range fields {
		maps.Copy(c.fields, f)
	}
	return c
}

// section returns a message section that is not a composite.
func section(name string, value any) describedAs { return describedAs{compositeCode(name), value} }

func encodeAll(values ...any) (b []byte) {
	for _, v := range values {
		b = appendAny(b, v)
	}
	return b
}

func appendAny(b []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return amqp10.AppendNull(b)
	case bool:
		return amqp10.AppendBool(b, v)
	case uint8:
		return amqp10.AppendUbyte(b, v)
	case uint16:
		return amqp10.AppendUshort(b, v)
	case uint32:
		return amqp10.AppendUint(b, v)
	case uint64:
		return amqp10.AppendUlong(b, v)
	case int32:
		return amqp10.AppendInt(b, v)
	case int:
		return amqp10.AppendLong(b, int64(v))
	case timestamp:
		return amqp10.AppendTimestamp(b, int64(v))
	case string:
		return amqp10.AppendString(b, v)
	case symbol:
		return amqp10.AppendSymbol(b, v)
	case []byte:
		return amqp10.AppendBinary(b, v)
	case encoded:
		return append(b, v...)
	case symbols:
		array := []byte{byte(len(v)), 0xa3}
		for _, s := range v {
			array = append(append(array, byte(len(s))), s...)
		}
		return append(append(b, 0xe0, byte(len(array))), array...)
	case []any:
		b, start := amqp10.Begin(b)
		return amqp10.EndList(append(b, encodeAll(v...)...), start, len(v))
	case stringMap:
		return appendMap(b, v, amqp10.AppendString[string])
	case symbolMap:
		return appendMap(b, v, amqp10.AppendSymbol[string])
	case describedAs:
		return append(append(b, 0), encodeAll(v.descriptor, v.value)...)
	case composite:
		return appendComposite(b, v)
	}
	panic(fmt.Sprintf("cannot encode a %T", v))
}

func appendMap(b []byte, m map[string]any, appendKey func([]byte, string) []byte) []byte {
	b, start := amqp10.Begin(b)
	for _, key := range slices.Sorted(maps.Keys(m)) {
		b = appendAny(appendKey(b, key), m[key])
	}
	return amqp10.EndMap(b, start, len(m))
}

// appendComposite gives an int the type of its field.
func appendComposite(b []byte, c composite) []byte {
	code := compositeCode(c.name)
	_, fields := compositeType(code)
	var list []any
	found := 0
	for _, f := range fields {
		if found == len(c.fields) {
			break
		}
		v, ok := c.fields[f.name]
		if ok {
			found++
		}
		if n, ok := v.(int); ok && f.kind != "" {
			v = map[string]any{"ubyte": uint8(n), "ushort": uint16(n), "uint": uint32(n), "ulong": uint64(n)}[f.kind]
		}
		list = append(list, v)
	}
	if found < len(c.fields) {
		panic(fmt.Sprintf("unknown field in %v", c))
	}
	return appendAny(b, describedAs{code, list})
}

// compositeOf returns the descriptor of v as a number, or 0 if compositeTypes lacks it.
func compositeOf(v amqp10.Value) uint64 {
	if name, ok := strings.CutPrefix(string(v.Descriptor().Bytes()), "amqp:"); ok {
		name, _, _ = strings.Cut(name, ":")
		for code := range compositeTypes {
			if n, _ := compositeType(code); n == name {
				return code
			}
		}
	}
	if code := v.Descriptor().Uint(); compositeTypes[code] != "" {
		return code
	}
	return 0
}

// fieldOf returns a field of a composite, or null.
func fieldOf(v amqp10.Value, name string) amqp10.Value {
	_, fields := compositeType(compositeOf(v))
	elements := v.Elements()
	for _, f := range fields {
		if e := elements.Next(); f.name == name {
			return e
		}
	}
	return amqp10.Value{}
}

// notation prints v so that equivalent encodings look the same: it sorts maps, and omits the fields that are
// null or have their default. override replaces the text of fields of v, and omits those for which it has "".
func notation(v amqp10.Value, override map[string]string) string {
	name, fields := compositeType(compositeOf(v))
	switch {
	case v.Descriptor().Type() == amqp10.Null:
		return primitiveNotation(v)
	case name == "":
		return "described(" + primitiveNotation(v.Descriptor()) + " " + primitiveNotation(v) + ")"
	case v.Type() != amqp10.List || name == "amqp-value" || name == "amqp-sequence":
		return name + "(" + primitiveNotation(v) + ")"
	}
	var parts []string
	elements := v.Elements()
	for _, f := range fields {
		e := elements.Next()
		text := notation(e, nil)
		if number, ok := strings.CutPrefix(text, f.kind+"("); ok {
			text = strings.TrimSuffix(number, ")")
		} else if f.kind == "symbols" && e.Type() == amqp10.Symbol {
			text = "array[" + text + "]"
		}
		if replacement, ok := override[f.name]; ok && text != "null" {
			text = replacement
		}
		if text != "null" && text != "" && text != f.standard {
			parts = append(parts, f.name+"="+text)
		}
	}
	if len(parts) == 0 {
		return name
	}
	return name + "(" + strings.Join(parts, " ") + ")"
}

func primitiveNotation(v amqp10.Value) string {
	names := strings.Fields("null bool ubyte ushort uint ulong byte short int long float double decimal char timestamp uuid")
	switch t := v.Type(); t {
	case amqp10.Null:
		return "null"
	case amqp10.Bool:
		return strconv.FormatBool(v.Bool())
	case amqp10.Ubyte, amqp10.Ushort, amqp10.Uint, amqp10.Ulong, amqp10.Char:
		return fmt.Sprintf("%s(%d)", names[t], v.Uint())
	case amqp10.Byte, amqp10.Short, amqp10.Int, amqp10.Long, amqp10.Timestamp:
		return fmt.Sprintf("%s(%d)", names[t], v.Int())
	case amqp10.Float, amqp10.Double:
		return fmt.Sprintf("%s(%g)", names[t], v.Float())
	case amqp10.Decimal, amqp10.UUID:
		return fmt.Sprintf("%s(%x)", names[t], v.Bytes())
	case amqp10.Binary:
		return binaryNotation(v.Bytes())
	case amqp10.Symbol:
		return ":" + string(v.Bytes())
	case amqp10.String:
		// RabbitMQ's stack traces and long Erlang terms have several lines, and the first is enough.
		if first, _, more := strings.Cut(string(v.Bytes()), "\n "); more {
			return strconv.Quote(strings.SplitN(first, "\n", 2)[0] + "...")
		}
		return strconv.Quote(string(v.Bytes()))
	}
	var parts []string
	for elements := v.Elements(); elements.Len() > 0; {
		text := notation(elements.Next(), nil)
		if v.Type() == amqp10.Map {
			text += "=" + notation(elements.Next(), nil)
		}
		parts = append(parts, text)
	}
	switch v.Type() {
	case amqp10.Map:
		slices.Sort(parts)
		return "{" + strings.Join(parts, " ") + "}"
	case amqp10.Array:
		return "array[" + strings.Join(parts, " ") + "]"
	}
	return "[" + strings.Join(parts, " ") + "]"
}

func binaryNotation(b []byte) string {
	if len(b) > 64 {
		return fmt.Sprintf("binary(%d bytes, crc %08x)", len(b), crc32.ChecksumIEEE(b))
	}
	return fmt.Sprintf("b%+q", b)
}

// messageNotation prints the sections of a message, and as a binary whatever follows the last valid one.
func messageNotation(b []byte) (text string) {
	for len(b) > 0 {
		v, rest, err := amqp10.Cut(b)
		if err != nil {
			return text + " " + binaryNotation(b)
		}
		text, b = text+" "+notation(v, nil), rest
	}
	return text
}
