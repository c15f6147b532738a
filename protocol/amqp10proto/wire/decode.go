package wire

import (
	"encoding/binary"
	"iter"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// Raw is a valid value in its encoding, which is passed on unchanged. nil stands for null.
type Raw []byte

// Value returns the decoded form of r.
func (r Raw) Value() amqp10.Value {
	v, _, _ := amqp10.Cut(r) // an error leaves null, which nil stands for
	return v
}

// Pairs yields the keys and values of a map. It yields nothing for other types.
func (r Raw) Pairs() iter.Seq2[Raw, Raw] {
	return func(yield func(key, value Raw) bool) {
		if len(r) == 0 || r[0] != 0xc1 && r[0] != 0xd1 {
			return
		}
		d, _ := compound(r)
		for d.left > 1 && len(d.b) > 0 && yield(d.raw(), d.raw()) {
		}
	}
}

// Lookup returns the value of a map's string or symbol key, or null.
func (r Raw) Lookup(key string) amqp10.Value {
	for k, v := range r.Pairs() {
		if string(k.Value().Bytes()) == key {
			return v.Value()
		}
	}
	return amqp10.Value{}
}

// Optional is a uint field that may be null.
type Optional struct {
	N   uint32
	Set bool
}

// Some returns an Optional that is set.
func Some(n uint32) Optional { return Optional{n, true} }

// Or returns the value, or def if it is not set.
func (o Optional) Or(def uint32) uint32 {
	if o.Set {
		return o.N
	}
	return def
}

// decoder reads the fields of a list in order. It reads format codes itself, because decoding a transfer through
// amqp10.Value would take longer than routing its message. A field beyond the end of the list is null. After the first
// error, every field is null.
type decoder struct {
	b     []byte // the fields that have not been read
	left  uint32 // their number
	index int    // the number of fields read
	rest  []byte // what follows the list
	err   *Error
}

// unknownCode stands for a descriptor that this package does not know.
const unknownCode = ^uint64(0)

// open returns the descriptor and the fields of the described list at the start of b.
func open(b []byte) (code uint64, d decoder) {
	if len(b) > 3 && b[0] == 0 && b[1] == 0x53 {
		code, b = uint64(b[2]), b[3:]
	} else if code, b = cutDescriptor(b); b == nil {
		return unknownCode, decoder{err: Errorf(DecodeError, "expected a described list")}
	}
	if b[0] == 0x45 {
		return code, decoder{rest: b[1:]}
	}
	d, ok := compound(b)
	if !ok || b[0] != 0xc0 && b[0] != 0xd0 {
		return code, decoder{err: Errorf(DecodeError, "the list of %s is malformed or truncated", Name(code))}
	}
	return code, d
}

// cutDescriptor reads a descriptor in any encoding. rest is nil unless a value follows it.
func cutDescriptor(b []byte) (code uint64, rest []byte) {
	if len(b) == 0 || b[0] != 0 {
		return 0, nil
	}
	v, rest, err := amqp10.Cut(b[1:])
	switch {
	case err != nil || len(rest) == 0:
		return 0, nil
	case v.Type() == amqp10.Ulong:
		return v.Uint(), rest
	}
	for code, name := range descriptorNames {
		if v.Type() == amqp10.Symbol && string(v.Bytes()) == "amqp:"+name+":list" {
			return code, rest
		}
	}
	return unknownCode, rest
}

// compound reads the size and the count of the list or map at the start of b.
func compound(b []byte) (d decoder, ok bool) {
	var size, count, width uint64
	switch {
	case b[0]&0x10 == 0 && len(b) >= 3:
		size, count, width = uint64(b[1]), uint64(b[2]), 1
	case b[0]&0x10 != 0 && len(b) >= 9:
		size, count, width = uint64(binary.BigEndian.Uint32(b[1:])), uint64(binary.BigEndian.Uint32(b[5:])), 4
	default:
		return d, false
	}
	end := 1 + width + size
	if size < width || end > uint64(len(b)) || count > size-width {
		return d, false
	}
	return decoder{b: b[1+2*width : end], left: uint32(count), rest: b[end:]}, true
}

// fail records that the last field is not what the specification requires.
func (d *decoder) fail(want string) {
	if d.err == nil {
		d.err = Errorf(DecodeError, "field %d must be %s", d.index, want)
	}
	d.left = 0
}

// adopt takes over the error of a nested list.
func (d *decoder) adopt(nested *decoder) {
	if nested.err != nil && d.err == nil {
		d.err, d.left = Errorf(DecodeError, "in field %d, %s", d.index, nested.err.Description), 0
	}
}

// next moves to the next field, and returns false if it is null.
func (d *decoder) next() bool {
	if d.index++; d.left == 0 {
		return false
	}
	d.left--
	if len(d.b) == 0 {
		d.fail("present, but the list ends before it")
		return false
	}
	if d.b[0] == 0x40 {
		d.b = d.b[1:]
		return false
	}
	return true
}

// cut reads the field that next has moved to, in any encoding.
func (d *decoder) cut() (v amqp10.Value, raw Raw) {
	v, rest, err := amqp10.Cut(d.b)
	if err != nil {
		d.fail("well-formed: " + err.Error())
		return v, nil
	}
	raw, d.b = d.b[:len(d.b)-len(rest)], rest
	return v, raw
}

func (d *decoder) raw() (raw Raw) {
	if d.next() {
		_, raw = d.cut()
	}
	return raw
}

// typed reads a field that is null or has the type t.
func (d *decoder) typed(t amqp10.Type, want string) (v amqp10.Value, raw Raw) {
	if !d.next() {
		return v, nil
	}
	if v, raw = d.cut(); v.Type() != t {
		d.fail(want)
		return amqp10.Value{}, nil
	}
	return v, raw
}

func (d *decoder) uint() Optional {
	if !d.next() {
		return Optional{}
	}
	switch b := d.b; {
	case b[0] == 0x43:
		d.b = b[1:]
		return Some(0)
	case b[0] == 0x52 && len(b) >= 2:
		d.b = b[2:]
		return Some(uint32(b[1]))
	case b[0] == 0x70 && len(b) >= 5:
		d.b = b[5:]
		return Some(binary.BigEndian.Uint32(b[1:]))
	}
	d.fail("a uint")
	return Optional{}
}

// required returns a mandatory field that was just read.
func (d *decoder) required(o Optional) uint32 {
	if !o.Set {
		d.fail("set")
	}
	return o.N
}

// flag reads a boolean as 0 or 1.
func (d *decoder) flag() Optional {
	if !d.next() {
		return Optional{}
	}
	switch b := d.b; {
	case b[0] == 0x41 || b[0] == 0x42:
		d.b = b[1:]
		return Some(uint32(b[0] & 1))
	case b[0] == 0x56 && len(b) >= 2:
		d.b = b[2:]
		return Some(uint32(min(b[1], 1)))
	}
	d.fail("a boolean")
	return Optional{}
}

func (d *decoder) bool() bool { return d.flag().N != 0 }

func (d *decoder) ubyte() Optional {
	v, raw := d.typed(amqp10.Ubyte, "a ubyte")
	return Optional{uint32(v.Uint()), raw != nil}
}

func (d *decoder) ushort() Optional {
	v, raw := d.typed(amqp10.Ushort, "a ushort")
	return Optional{uint32(v.Uint()), raw != nil}
}

func (d *decoder) ulong() uint64 {
	v, _ := d.typed(amqp10.Ulong, "a ulong")
	return v.Uint()
}

func (d *decoder) binary() []byte {
	if b := d.b; d.left > 0 && len(b) >= 2 && b[0] == 0xa0 && len(b)-2 >= int(b[1]) {
		d.next()
		d.b = b[2+int(b[1]):]
		return b[2 : 2+int(b[1])]
	}
	v, _ := d.typed(amqp10.Binary, "a binary")
	return v.Bytes()
}

func (d *decoder) string() string {
	v, _ := d.typed(amqp10.String, "a string")
	return string(v.Bytes())
}

func (d *decoder) requiredString() string {
	v, _ := d.typed(amqp10.String, "a string")
	if v.Type() == amqp10.Null {
		d.fail("set")
	}
	return string(v.Bytes())
}

func (d *decoder) symbol() string {
	v, _ := d.typed(amqp10.Symbol, "a symbol")
	return string(v.Bytes())
}

func (d *decoder) rawMap() Raw {
	_, raw := d.typed(amqp10.Map, "a map")
	return raw
}

// symbols reads a field of multiple symbols, which is one symbol or an array of them.
func (d *decoder) symbols() (all []string) {
	v := d.raw().Value()
	if v.Type() == amqp10.Symbol {
		return []string{string(v.Bytes())}
	}
	if v.Type() != amqp10.Array && v.Type() != amqp10.Null {
		d.fail("a symbol or an array of symbols")
		return nil
	}
	for e := v.Elements(); e.Len() > 0; {
		all = append(all, string(e.Next().Bytes()))
	}
	return all
}
