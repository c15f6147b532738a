package broker

import (
	"math/bits"
	"slices"
	"sync/atomic"
)

// SizeLimits holds the upper bounds, in bytes, of the buckets of MessageSizes. RabbitMQ's histogram
// has the same buckets.
var SizeLimits = [8]int{100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 50_000_000, 100_000_000}

// MessageSizes is a histogram of the body sizes of published messages.
type MessageSizes struct {
	Bytes uint64
	// Counts has one non-cumulative bucket for each entry of SizeLimits, and a last bucket for
	// larger messages.
	Counts [len(SizeLimits) + 1]uint64
}

// sizeTally is the size histogram of one batch.
type sizeTally struct {
	bytes  uint64
	used   uint32 // bit set of the non-zero counts; usually only one bit is set
	counts [len(SizeLimits) + 1]uint32
}

func (s *sizeTally) count(size int) {
	s.bytes += uint64(size)
	n := 0
	for n < len(SizeLimits) && size > SizeLimits[n] { // most messages are small
		n++
	}
	s.used |= 1 << n
	s.counts[n]++
}

// messageSizes is MessageSizes with atomic fields.
type messageSizes struct {
	bytes  atomic.Uint64
	counts [len(SizeLimits) + 1]atomic.Uint64
}

// take adds the counts of s and resets s.
func (m *messageSizes) take(s *sizeTally) {
	m.bytes.Add(s.bytes)
	for ; s.used != 0; s.used &= s.used - 1 {
		n := bits.TrailingZeros32(s.used)
		m.counts[n].Add(uint64(s.counts[n]))
		s.counts[n] = 0
	}
	s.bytes = 0
}

// MessageSizes returns the histogram of the messages that were published since startup with the given protocols,
// or with any if none is given. It covers only the messages of Publishers.
func (vw *Views) MessageSizes(of ...Protocol) (sum MessageSizes) {
	for p := range Protocols {
		if len(of) > 0 && !slices.Contains(of, p) {
			continue
		}
		m := &vw.totals.sizes[p]
		sum.Bytes += m.bytes.Load()
		for i := range sum.Counts {
			sum.Counts[i] += m.counts[i].Load()
		}
	}
	return sum
}
