package mgmt

import (
	"encoding/base64"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// argumentsHash returns the part of a binding's properties key that identifies its arguments. The
// result does not depend on their order. It equals RabbitMQ's hash, so that keys that clients
// stored from one broker also work with the other.
func argumentsHash(t message.Table) string {
	t = slices.Clone(t)
	slices.SortStableFunc(t, func(x, y message.Field) int { return strings.Compare(x.Name, y.Name) })
	h := termHash(0)
	h.table(t)
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, uint32(h)))
}

// termHash computes Erlang's phash2 with a range of 32 bits, which Erlang guarantees to be the same
// on all machines and versions. It supports the terms that RabbitMQ builds from a field table: a
// {Name, Type, Value} tuple for each field.
type termHash uint32

// Each kind of term is mixed in with its own multiple of goldenRatio.
const (
	goldenRatio = 0x9e3779b9

	hashSmallInt    = 1 // integers of up to 28 bits
	hashNil         = 2
	hashAtom        = 3
	hashTuple       = 9
	hashNegativeBig = 10
	hashPositiveBig = 11
	hashFloat       = 12
	hashBinary      = 13
)

// jenkinsMix is the mix step of Bob Jenkins's 1996 hash function.
func jenkinsMix(a, b, c uint32) (x, y, z uint32) {
	for _, by := range [...][3]uint{{13, 8, 13}, {12, 16, 5}, {3, 10, 15}} {
		a = (a - b - c) ^ c>>by[0]
		b = (b - c - a) ^ a<<by[1]
		c = (c - a - b) ^ b>>by[2]
	}
	return a, b, c
}

func (h *termHash) add(x, y, kind uint32) {
	_, _, c := jenkinsMix(kind*goldenRatio+x, kind*goldenRatio+y, uint32(*h))
	*h = termHash(c)
}

// endList adds the empty list, which terminates every Erlang list.
func (h *termHash) endList() { h.add(2, 0, hashNil) }

func (h *termHash) table(t message.Table) {
	for _, f := range t {
		h.add(3, 0, hashTuple)
		h.binary(f.Name)
		h.typed(f.Value)
	}
	h.endList()
}

// typed adds the type name of a value, and then the value.
func (h *termHash) typed(v any) {
	h.atom(message.TypeName(v))
	switch v := v.(type) {
	case bool:
		h.atom(strconv.FormatBool(v))
	case string:
		h.binary(v)
	case []byte:
		h.binary(string(v))
	case float32:
		h.float(float64(v))
	case float64:
		h.float(v)
	case message.Timestamp:
		h.positive(uint64(v))
	case message.Decimal:
		h.add(2, 0, hashTuple)
		h.integer(int64(v.Scale))
		h.integer(int64(v.Value))
	case message.Table:
		h.table(v)
	case message.Array:
		for _, e := range v {
			h.add(2, 0, hashTuple)
			h.typed(e)
		}
		h.endList()
	case nil:
		h.atom("undefined")
	default:
		n, _ := message.Int(v)
		h.integer(n)
	}
}

const smallIntLimit = 1 << 27 // the first integer that needs more than 28 bits

func (h *termHash) integer(n int64) {
	switch {
	case n >= 0:
		h.positive(uint64(n))
	case n >= -smallIntLimit:
		h.add(uint32(-n), 0, hashSmallInt)
		h.add(uint32(n), 0, hashSmallInt)
	default:
		h.add(uint32(-n), uint32(uint64(-n)>>32), hashNegativeBig)
	}
}

func (h *termHash) positive(n uint64) {
	if n < smallIntLimit {
		h.add(uint32(n), 0, hashSmallInt)
		return
	}
	h.add(uint32(n), uint32(n>>32), hashPositiveBig)
}

func (h *termHash) float(f float64) {
	bits := math.Float64bits(f + 0) // -0 counts as 0
	h.add(uint32(bits>>32), uint32(bits), hashFloat)
}

// atom adds an atom, using the hash function of Erlang's atom table.
func (h *termHash) atom(name string) {
	sum := uint32(0)
	for _, c := range []byte(name) {
		sum = sum<<4 + uint32(c)
		if top := sum & 0xf0000000; top != 0 {
			sum ^= top>>24 ^ top
		}
	}
	h.add(sum, 0, hashAtom)
}

func (h *termHash) binary(s string) {
	a, b, c := uint32(goldenRatio), uint32(goldenRatio), uint32(*h)+hashBinary*goldenRatio%(1<<32)
	rest := []byte(s)
	for ; len(rest) >= 12; rest = rest[12:] {
		a, b, c = jenkinsMix(a+littleEndian32(rest), b+littleEndian32(rest[4:]), c+littleEndian32(rest[8:]))
	}
	if s != "" {
		last := append(make([]byte, 0, 12), rest...)[:12]
		_, _, c = jenkinsMix(a+littleEndian32(last), b+littleEndian32(last[4:]),
			c+littleEndian32(last[8:])<<8+uint32(len(s)))
	}
	*h = termHash(c)
}

func littleEndian32(b []byte) uint32 { return binary.LittleEndian.Uint32(b) }
