package amqp10

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

var typeNames = strings.Fields("null bool ubyte ushort uint ulong byte short int long float double decimal char " +
	"timestamp uuid binary string symbol list map array")

// format prints v and everything in it through the accessors.
func format(v Value) string {
	s := typeNames[v.Type()]
	if d := v.Descriptor(); d.Type() != Null {
		s = "@" + format(d) + " " + s
	}
	switch v.Type() {
	case Null:
		return s
	case Bool:
		return fmt.Sprint(s, ":", v.Bool())
	case Ubyte, Ushort, Uint, Ulong, Char:
		return fmt.Sprint(s, ":", v.Uint())
	case Byte, Short, Int, Long, Timestamp:
		return fmt.Sprint(s, ":", v.Int())
	case Float, Double:
		return fmt.Sprint(s, ":", v.Float())
	case String, Symbol:
		return s + ":" + string(v.Bytes())
	case Binary, UUID, Decimal:
		return s + ":" + hex.EncodeToString(v.Bytes())
	}
	var elements []string
	for e := v.Elements(); e.Len() > 0; {
		elements = append(elements, format(e.Next()))
	}
	return s + "[" + strings.Join(elements, ", ") + "]"
}

// values has every format code of the specification.
var values = map[string]string{
	"40": "null", "41": "bool:true", "42": "bool:false", "5601": "bool:true", "5600": "bool:false",
	"50fe": "ubyte:254", "60fffe": "ushort:65534", "43": "uint:0", "52fe": "uint:254", "70fffffffe": "uint:4294967294",
	"44": "ulong:0", "53fe": "ulong:254", "80ffffffffffffffff": "ulong:18446744073709551615",
	"51fe": "byte:-2", "61ff00": "short:-256", "54fe": "int:-2", "7180000000": "int:-2147483648",
	"557f": "long:127", "81fffffffffffffffe": "long:-2", "723fc00000": "float:1.5", "823ff8000000000000": "double:1.5",
	"7401020304": "decimal:01020304", "840102030405060708": "decimal:0102030405060708",
	"94000102030405060708090a0b0c0d0e0f": "decimal:000102030405060708090a0b0c0d0e0f",
	"98000102030405060708090a0b0c0d0e0f": "uuid:000102030405060708090a0b0c0d0e0f",
	"73000000e9":                         "char:233", "83ffffffffffffffff": "timestamp:-1",
	"a001ff": "binary:ff", "b000000001ff": "binary:ff", "a10161": "string:a", "b10000000161": "string:a",
	"a300": "symbol:", "b30000000161": "symbol:a",
	"45": "list[]", "c00100": "list[]", "c003024145": "list[bool:true, list[]]", "d0000000050000000140": "list[null]",
	"c10100": "map[]", "c10502a3016b41": "map[symbol:k, bool:true]", "d100000006000000024344": "map[uint:0, ulong:0]",
	"e00402540102": "array[int:1, int:2]", "f00000000700000001a10161": "array[string:a]",
	"e0020040": "array[]", "e00100": "array[]", "e00501c0020141": "array[list[bool:true]]",
	"005307 41": "@ulong:7 bool:true", "00a30164 005301 40": "@symbol:d null",
	"e00702 005307 50 01 02": "array[@ulong:7 ubyte:1, @ulong:7 ubyte:2]",
}

func TestCut(t *testing.T) {
	for encoded, want := range values {
		b := testkit.Unhex(t, encoded)
		v, rest, err := Cut(append(b, "next"...))
		if err != nil || format(v) != want || string(rest) != "next" {
			t.Errorf("%s: got %s, %q, %v; want %s", encoded, format(v), rest, err, want)
		}
		for n := range len(b) {
			if _, _, err := Cut(b[:n]); !errors.Is(err, errTruncated) {
				t.Errorf("first %d bytes of %s: got %v", n, encoded, err)
			}
		}
	}
}

var malformedValues = map[string]error{
	"01": errCode, "46": errCode, "ff": errCode, "c00201 57": errCode, "e003 01 57 00": errCode,
	"00 a10161 40": errDescriptor, "00 00 00 00": errDescriptor,
	"b0ffffffff00": errTruncated, "c000": errTruncated, "c00201 a1": errTruncated, "c00302 5001": errTruncated,
	"c00202 40": errCount, "c00301 4040": errCount, "d000000005ffffffff40": errCount, "e00101": errCount,
	"f000000005ffffffff40": errCount, "e00401 50 0102": errCount,
	"c10201 40": errOddMap, "c10404 404040": errOddMap, "c10302 5001": errOddMap, "c10300 4040": errCount,
}

func TestCutRefusesMalformedValues(t *testing.T) {
	for encoded, want := range malformedValues {
		if _, _, err := Cut(testkit.Unhex(t, encoded)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", encoded, err, want)
		}
	}
}

// nest returns null inside the given number of lists.
func nest(levels int) []byte {
	b := AppendNull(nil)
	for range levels {
		list, start := Begin(nil)
		b = EndList(append(list, b...), start, 1)
	}
	return b
}

func TestNestingLimit(t *testing.T) {
	if _, _, err := Cut(nest(MaxNesting)); err != nil {
		t.Error(err)
	}
	if _, _, err := Cut(nest(MaxNesting + 1)); !errors.Is(err, ErrTooDeep) {
		t.Errorf("got %v, want ErrTooDeep", err)
	}
}

func TestAppend(t *testing.T) {
	list := func(size int) []byte {
		b, start := Begin([]byte{codeNull})
		return EndList(AppendBinary(b, make([]byte, size-2)), start, 1)[1:]
	}
	empty, _ := Begin(nil)
	for _, c := range []struct {
		got    []byte
		prefix string
		size   int
	}{
		{AppendBool(AppendWideBool(AppendNull(nil), true), false), "40 5601 42", 4},
		{AppendUbyte(AppendUshort(AppendByte(AppendShort(nil, -2), -2), 1), 1), "61fffe 51fe 600001 5001", 10},
		{AppendUint(AppendUint(AppendUint(nil, 0), 255), 256), "43 52ff 7000000100", 8},
		{AppendUlong(AppendUlong(AppendUlong(nil, 0), 255), 256), "44 53ff 800000000000000100", 12},
		{AppendInt(AppendInt(AppendInt(nil, -128), 127), 128), "5480 547f 7100000080", 9},
		{AppendLong(AppendLong(nil, -128), -129), "5580 81ffffffffffffff7f", 11},
		{AppendDouble(AppendFloat(nil, 1.5), math.Inf(1)), "723fc00000 827ff0000000000000", 14},
		{AppendUUID(AppendTimestamp(nil, 1), [16]byte{7}), "830000000000000001 9807", 26},
		{AppendSymbol(AppendDescriptor(nil, SectionValue), "a"), "005377 a30161", 6},
		{AppendString(nil, make([]byte, 255)), "a1ff", 257},
		{AppendString(nil, make([]byte, 256)), "b100000100", 261},
		{EndList(slices.Clone(empty), 0, 0), "45", 1},
		{EndMap(slices.Clone(empty), 0, 0), "c10100", 3},
		{list(254), "c0ff01 a0fc", 257},
		{list(255), "d00000010300000001 a0fd", 264},
	} {
		if !bytes.HasPrefix(c.got, testkit.Unhex(t, c.prefix)) || len(c.got) != c.size {
			t.Errorf("got %x, want %d bytes that start with %s", c.got, c.size, c.prefix)
		}
	}
}

const allSections = "005370 c0020141  005371 c10100  005372 c10502a3016141  005373 c00401a10169  005374 c10502a1016b42" +
	"005375 a0026162  005375 b00000000163  005378 c10100"

func metadata(m *Message) []Value {
	return []Value{m.Header, m.DeliveryAnnotations, m.MessageAnnotations, m.Properties,
		m.ApplicationProperties, m.Footer}
}

func TestParse(t *testing.T) {
	encoded := testkit.Unhex(t, allSections)
	var m Message
	if err := m.Parse(encoded); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, v := range metadata(&m) {
		got = append(got, format(v))
	}
	want := []string{"@ulong:112 list[bool:true]", "@ulong:113 map[]", "@ulong:114 map[symbol:a, bool:true]",
		"@ulong:115 list[string:i]", "@ulong:116 map[string:k, bool:false]", "@ulong:120 map[]"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if m.BodySections != 2 || m.DataSections != 2 || string(m.Data) != "ab" || string(m.AppendData(nil, encoded)) != "abc" ||
		m.BodyEnd-m.BodyStart != 16 || m.FooterEnd != len(encoded) {
		t.Errorf("wrong body: %+v", m)
	}
	var fields [PropertyFields]Value
	m.Properties.Fields(fields[:])
	if format(fields[PropertyMessageID]) != "string:i" || fields[PropertyReplyToGroupID].Type() != Null {
		t.Errorf("wrong fields: %v", fields)
	}
}

func TestParseRefusesMalformedMessages(t *testing.T) {
	for encoded, want := range map[string]error{
		"40": errNoSection, "005379 40": errNoSection, "00a30161 40": errNoSection,
		"005375 a10161": errSectionType, "005372 45": errSectionType,
		"005370 45 005370 45":               errRepeated,
		"005375 a000 005373 45 005375 a000": errSplitBody,
		"005377 c00202 40":                  errCount,
	} {
		if err := new(Message).Parse(testkit.Unhex(t, encoded)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", encoded, err, want)
		}
	}
}

func TestMetadataLimit(t *testing.T) {
	parse := func(size int) error {
		b, start := Begin(AppendDescriptor(testkit.Unhex(t, "005378 c10100"), SectionProperties))
		b = EndList(AppendBinary(b, make([]byte, size-len(b)-5)), start, 1)
		return new(Message).Parse(AppendBinary(AppendDescriptor(b, SectionData), make([]byte, 2*MaxMetadataSize)))
	}
	if err := parse(MaxMetadataSize); err != nil {
		t.Error(err)
	}
	if err := parse(MaxMetadataSize + 1); !errors.Is(err, ErrMetadataTooLarge) {
		t.Errorf("got %v, want ErrMetadataTooLarge", err)
	}
}

// countValues calls every accessor on v and on all that it contains, whatever their types.
func countValues(v Value) int {
	_, _, _, _, _, _ = v.Bool(), v.Uint(), v.Int(), v.Float(), v.Bytes(), v.Descriptor()
	n := 1
	for e := v.Elements(); e.Len() > 0; {
		n += countValues(e.Next())
	}
	return n
}

func FuzzCut(f *testing.F) {
	for encoded := range values {
		f.Add(testkit.Unhex(f, encoded))
	}
	for encoded := range malformedValues {
		f.Add(testkit.Unhex(f, encoded))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		v, rest, err := Cut(b)
		if err != nil {
			return
		}
		b = b[:len(b)-len(rest)]
		if n := countValues(v); n > len(b) {
			t.Fatalf("%d values in %d bytes", n, len(b))
		}
		if _, rest, err := Cut(b); err != nil || len(rest) > 0 {
			t.Fatalf("the value depends on the bytes after it: %v", err)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add(testkit.Unhex(f, allSections))
	f.Add(testkit.Unhex(f, "005376 c0020141 005377 e00402540102"))
	f.Add(AppendBinary(AppendSymbol([]byte{codeDescribed}, "amqp:data:binary"), "body"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var m, body Message
		if m.Parse(b) != nil {
			return
		}
		n := 0
		for _, v := range metadata(&m) {
			n += countValues(v) - 1
		}
		if data := m.AppendData(nil, b); n > len(b) || !bytes.HasPrefix(data, m.Data) {
			t.Fatalf("%d values and data %x in %+v", n, data, m)
		}
		if err := body.Parse(b[m.BodyStart:m.FooterEnd]); err != nil || body.BodySections != m.BodySections {
			t.Fatalf("the body has %d of %d sections: %v", body.BodySections, m.BodySections, err)
		}
	})
}

func TestOrderOfSections(t *testing.T) {
	const header, annotations, properties = "\x00Sp\x45", "\x00Sr\xc1\x01\x00", "\x00Ss\x45"
	const data, value, footer = "\x00Su\xa0\x00", "\x00Sw\x40", "\x00Sx\xc1\x01\x00"
	for _, c := range []struct {
		head, bare string
		outOfOrder bool
	}{
		{"", data, false},
		{header + annotations, properties + data + data + footer, false},
		{annotations + header, value + data, false},
		{"", properties + annotations + data, true},
		{"", data + properties, true},
		{"", footer + data, true},
	} {
		var m Message
		err := m.Parse([]byte(c.head + c.bare))
		if err != nil || m.OutOfOrder != c.outOfOrder || !c.outOfOrder && m.BareStart != len(c.head) {
			t.Errorf("%q: out of order is %v, and the bare message starts at %d: %v", c.head+c.bare, m.OutOfOrder,
				m.BareStart, err)
		}
	}
}

func TestElementsOfArrayShareDescriptor(t *testing.T) {
	v, _, err := Cut([]byte("\xe0\x0b\x02\x00\xa3\x01d\xa1\x01a\x02bc"))
	e := v.Elements()
	for _, want := range []string{"a", "bc"} {
		if got := e.Next(); err != nil || string(got.Bytes()) != want || string(got.Descriptor().Bytes()) != "d" {
			t.Errorf("got %q described by %q, want %q: %v", got.Bytes(), got.Descriptor().Bytes(), want, err)
		}
	}
}
