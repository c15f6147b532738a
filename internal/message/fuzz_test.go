package message

import (
	"bytes"
	"errors"
	"testing"
)

// FuzzTable checks that ParseFields, ScanTable and validFields agree on valid tables, and that a
// decoded table survives a round trip.
func FuzzTable(f *testing.F) {
	for _, c := range valueTypeCases {
		f.Add([]byte("\x01a" + c.encoded))
	}
	f.Add([]byte("\x01k?\x00"))
	f.Add([]byte("\x01kL\xff\xff\xff\xff\xff\xff\xff\xff"))
	f.Add([]byte(nestedFields(MaxNesting, false)))
	f.Add([]byte(nestedFields(MaxNesting+2, true)))
	f.Fuzz(func(t *testing.T, b []byte) {
		table, err := ParseFields(b)
		if valid := validFields(b, 0); valid != (err == nil) {
			t.Fatalf("valid: %t, but ParseFields says %v", valid, err)
		}
		i := 0
		scanned := ScanTable(b, func(name []byte, _ byte, _ []byte) bool {
			if err == nil && table[i].Name != string(name) {
				t.Fatalf("field %d is %q or %q", i, name, table[i].Name)
			}
			i++
			return true
		})
		if err != nil {
			return
		}
		if scanned != nil || i != len(table) {
			t.Fatalf("scanned %d of %d, error %v", i, len(table), scanned)
		}
		encoded := AppendTable(nil, table)
		again, rest, err := ParseTable(encoded)
		if err != nil || len(rest) != 0 || !bytes.Equal(AppendTable(nil, again), encoded) {
			t.Fatalf("%v\nbecame %v, error %v", table, again, err)
		}
	})
}

// FuzzProperties checks that ScanProperties and ParseProperties agree, including on errors.
func FuzzProperties(f *testing.F) {
	all := allProperties()
	f.Add(all.Append(nil))
	for _, c := range singlePropertyCases {
		f.Add(c.props.Append(nil))
	}
	f.Add([]byte("\x80\x00\x05a"))
	f.Add([]byte("\x00\x03"))
	f.Add([]byte("\x20\x00\x00\x00\x00\x04\x01k?\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		v, scanned := ScanProperties(b)
		p, parsed := ParseProperties(b)
		if (scanned == nil) != (parsed == nil) {
			t.Fatalf("scanned: %v, parsed: %v", scanned, parsed)
		}
		if parsed != nil {
			checkProperties541(t, scanned)
			checkProperties541(t, parsed)
			return
		}
		checkView(t, v, p)
		encoded := p.Append(nil)
		again, err := ParseProperties(encoded)
		if err != nil || !bytes.Equal(again.Append(nil), encoded) {
			t.Fatalf("%+v\nbecame %+v, error %v", p, again, err)
		}
	})
}

// Malformed headers, which no consumer could decode, are rejected at any nesting depth.
func TestScanPropertiesChecksHeaders(t *testing.T) {
	for _, fields := range []string{
		"\x01k?\x00", "\x01kS\x00\x00\x00\x09a", "\x01kF\x00\x00\x00\x03\x01k?", "\x01kA\x00\x00\x00\x01?", "\x05k",
		"\x01kA\x00\x00\x00\x08F\x00\x00\x00\x03\x01kt",
	} {
		_, err := ScanProperties(append([]byte{0x20, 0}, withLength(fields)...))
		checkProperties541(t, err)
	}
	for _, fields := range []string{nestedFields(MaxNesting+2, false), nestedFields(MaxNesting+2, true),
		nestedFields(20000, true)} {
		if _, err := ScanProperties(append([]byte{0x20, 0}, withLength(fields)...)); !errors.Is(err, ErrTooDeep) {
			t.Errorf("got %v, want ErrTooDeep", err)
		}
	}
	for _, c := range valueTypeCases {
		p := Properties{Flags: FlagHeaders, Headers: Table{{"a", c.value}}}
		if _, err := ScanProperties(p.Append(nil)); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
