package mqtttest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// ReadFrame reads exactly one packet.
func ReadFrame(r io.Reader) ([]byte, error) {
	b := make([]byte, 2, 5)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	for b[len(b)-1] > 127 {
		if len(b) == 5 {
			return nil, errors.New("the remaining length has more than 4 bytes")
		}
		b = append(b, 0)
		if _, err := io.ReadFull(r, b[len(b)-1:]); err != nil {
			return nil, err
		}
	}
	n, _ := binary.Uvarint(b[1:])
	header := len(b)
	b = append(b, make([]byte, n)...)
	_, err := io.ReadFull(r, b[header:])
	return b, err
}

// Decode decodes exactly one packet and checks its encoding. CheckFromServer checks its content.
func Decode(b []byte, v Version) (Packet, error) {
	d := decoder{b: b, version: v}
	first := d.uint8()
	p := Packet{Type: Type(first >> 4)}
	if n := d.varint(); int(n) != len(d.b) {
		d.fail("the remaining length is %d, but %d bytes follow", n, len(d.b))
	}
	if p.Type == Publish {
		p.Dup, p.QoS, p.Retain = first&8 != 0, first>>1&3, first&1 != 0
	} else if first&15 != p.Type.flags() {
		d.fail("the flags are %04b", first&15)
	}
	d.body(&p)
	if len(d.b) > 0 {
		d.fail("%d bytes follow the last field", len(d.b))
	}
	if d.err != nil {
		return p, fmt.Errorf("malformed %v [% .64X]: %w", p.Type, b, d.err)
	}
	return p, nil
}

// DecodeProperties decodes properties that are not preceded by their length.
func DecodeProperties(b []byte) (Properties, error) {
	d := decoder{b: b}
	var ps Properties
	for len(d.b) > 0 {
		ps = append(ps, d.property())
	}
	return ps, d.err
}

// decoder records its first error, and then discards the remaining input.
type decoder struct {
	b       []byte
	version Version
	err     error
}

func (d *decoder) fail(format string, args ...any) {
	if d.b = nil; d.err == nil {
		d.err = fmt.Errorf(format, args...)
	}
}

func (d *decoder) take(n int) []byte {
	if n > len(d.b) {
		d.fail("truncated")
		return make([]byte, min(n, 4))
	}
	b := d.b[:n]
	d.b = d.b[n:]
	return b
}

func (d *decoder) uint8() byte    { return d.take(1)[0] }
func (d *decoder) uint16() uint16 { return binary.BigEndian.Uint16(d.take(2)) }
func (d *decoder) binary() string { return string(d.take(int(d.uint16()))) }

func (d *decoder) varint() uint32 {
	n, size := binary.Uvarint(d.b)
	if size > 4 || size != len(binary.AppendUvarint(nil, n)) {
		d.fail("a variable byte integer is truncated or not in its shortest form")
		return 0
	}
	d.take(size)
	return uint32(n)
}

func (d *decoder) text() string {
	s := d.binary()
	if !utf8.ValidString(s) || strings.Contains(s, "\x00") {
		d.fail("%q is not a valid string", s)
	}
	return s
}

func (d *decoder) body(p *Packet) {
	switch p.Type {
	case Connect:
		d.connect(p)
	case Connack:
		flags := d.uint8()
		if flags > 1 {
			d.fail("reserved acknowledge flags are set")
		}
		p.SessionPresent, p.Code, p.Properties = flags == 1, d.uint8(), d.properties()
	case Publish:
		if p.Topic = d.text(); p.QoS > 0 {
			p.ID = d.uint16()
		}
		p.Properties = d.properties()
		p.Payload = string(d.take(len(d.b)))
	case Puback, Pubrec, Pubrel, Pubcomp:
		p.ID = d.uint16()
		d.reason(p)
	case Subscribe, Unsubscribe:
		p.ID, p.Properties = d.uint16(), d.properties()
		for len(d.b) > 0 {
			p.Filters = append(p.Filters, d.filter(p.Type == Subscribe))
		}
	case Suback, Unsuback:
		p.ID, p.Properties = d.uint16(), d.properties()
		if p.Type == Suback || d.version == V5 {
			p.Codes = append(p.Codes, d.take(len(d.b))...)
		}
	case Disconnect, Auth:
		d.reason(p)
	}
}

func (d *decoder) connect(p *Packet) {
	d.text()
	d.version = Version(d.uint8())
	flags := d.uint8()
	p.CleanStart, p.KeepAlive, p.Properties, p.ClientID = flags&2 != 0, d.uint16(), d.properties(), d.text()
	if flags&4 != 0 {
		p.Will = &Packet{QoS: flags >> 3 & 3, Retain: flags&32 != 0,
			Properties: d.properties(), Topic: d.text(), Payload: d.binary()}
	}
	if flags&128 != 0 {
		p.UserName = d.text()
	}
	if flags&64 != 0 {
		p.Password = d.binary()
	}
}

func (d *decoder) filter(withOptions bool) Filter {
	f := Filter{Topic: d.text()}
	if withOptions {
		o := d.uint8()
		f.QoS, f.NoLocal, f.RetainAsPublished, f.RetainHandling = o&3, o&4 != 0, o&8 != 0, o>>4
	}
	return f
}

func (d *decoder) reason(p *Packet) {
	if d.version == V5 && len(d.b) > 0 {
		if p.Code = d.uint8(); len(d.b) > 0 {
			p.Properties = d.properties()
		}
	}
}

func (d *decoder) properties() Properties {
	if d.version != V5 {
		return nil
	}
	ps, err := DecodeProperties(d.take(int(d.varint())))
	if err != nil {
		d.fail("properties: %w", err)
	}
	return ps
}

func (d *decoder) property() Property {
	p := Property{ID: PropertyID(d.uint8())}
	switch p.ID.encoding() {
	case oneByte:
		p.Int = uint32(d.uint8())
	case twoBytes:
		p.Int = uint32(d.uint16())
	case fourBytes:
		p.Int = binary.BigEndian.Uint32(d.take(4))
	case variable:
		p.Int = d.varint()
	case text:
		p.Text = d.text()
	case binaryData:
		p.Text = d.binary()
	case pair:
		p.Name, p.Text = d.text(), d.text()
	default:
		d.fail("unknown property 0x%02X", byte(p.ID))
	}
	return p
}
