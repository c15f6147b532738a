package quorum

import "slices"

// packedAttrs holds the attributes of one block's messages back to back, in sequence order. Every
// message of a scheduled or grouped queue has its own attribute, so a string for each would cost a
// replica several times the memory of its index.
type packedAttrs struct {
	// ends[k] is the offset in data at which the attribute of slot k ends. Slots from len(ends) on
	// have no attribute.
	ends    []uint32
	data    []byte
	garbage int // bytes of data that belong to settled messages
}

// minGarbage is the least garbage for which a block's attributes are copied.
const minGarbage = 1024

func (p *packedAttrs) start(k int) uint32 {
	if k == 0 {
		return 0
	}
	return p.ends[k-1]
}

// get returns the attribute of slot k. The result is valid until the next call of set.
func (p *packedAttrs) get(k int) []byte {
	if k >= len(p.ends) {
		return nil
	}
	return p.data[p.start(k):p.ends[k]:p.ends[k]]
}

// set replaces the attribute of slot k. Messages usually arrive in sequence order, and set then only
// appends.
func (p *packedAttrs) set(k int, attr []byte) {
	if len(attr) == 0 && k >= len(p.ends) {
		return
	}
	p.ends = slices.Grow(p.ends, max(k+1-len(p.ends), 0))
	for len(p.ends) <= k {
		p.ends = append(p.ends, uint32(len(p.data)))
	}
	from, to := p.start(k), p.ends[k]
	p.data = slices.Replace(p.data, int(from), int(to), attr...)
	for i := k; i < len(p.ends); i++ {
		p.ends[i] += uint32(len(attr)) - (to - from)
	}
}

// isMostlyGarbage reports whether compact would free at least three quarters of the data.
func (p *packedAttrs) isMostlyGarbage() bool {
	return p.garbage >= minGarbage && p.garbage >= len(p.data)/4*3
}

// compact drops the attributes of settled messages and the spare capacity of data.
func (p *packedAttrs) compact(isLive func(k int) bool) {
	if len(p.ends) == 0 {
		return
	}
	data, from := make([]byte, 0, max(len(p.data)-p.garbage, 0)), uint32(0)
	for k, to := range p.ends {
		if isLive(k) {
			data = append(data, p.data[from:to]...)
		}
		from, p.ends[k] = to, uint32(len(data))
	}
	p.data, p.garbage = data, 0
}
