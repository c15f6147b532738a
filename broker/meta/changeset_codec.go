package meta

import (
	"errors"

	"github.com/leveretmq/leveret/internal/codec"
)

// Changes are encoded one after another for other nodes. Each consists of a flags byte, the key
// and, unless it is a deletion, the value. The key and the value have varint length prefixes.
const (
	changeTransient = 1 << iota
	changeHasValue
)

var errCorruptChanges = errors.New("changes from another node are corrupt")

// AppendChanges appends the encoding of cs to dst.
func AppendChanges(dst []byte, cs []Change) []byte {
	for _, c := range cs {
		flags := byte(0)
		if c.Transient {
			flags = changeTransient
		}
		if c.Value != nil {
			flags |= changeHasValue
		}
		dst = append(dst, flags)
		dst = codec.AppendBytes(dst, c.Key)
		if c.Value != nil {
			dst = codec.AppendBytes(dst, c.Value)
		}
	}
	return dst
}

// ParseChanges parses what AppendChanges wrote. The keys and values alias b.
func ParseChanges(b []byte) (cs []Change, err error) {
	for r := codec.NewReader(b); r.More(); {
		flags := r.Byte()
		c := Change{Transient: flags&changeTransient != 0, Key: r.Bytes()}
		if flags&changeHasValue != 0 {
			c.Value = r.Bytes() // not nil, even if it is empty
		}
		if r.Failed() || flags >= changeHasValue<<1 {
			return nil, errCorruptChanges
		}
		cs = append(cs, c)
	}
	return cs, nil
}
