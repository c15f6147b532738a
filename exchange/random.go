package exchange

import "math/rand/v2"

const (
	randomType      = "x-random"
	localRandomType = "x-local-random"
)

// random routes to the destination of a random binding (RabbitMQ: x-random).
// x-local-random chooses only among the queues that this node hosts, and routes
// nowhere if there is none.
type random struct {
	*picker
	rand  func() uint64
	local func(Dest) bool // nil means that every destination is a candidate
}

func (r random) Bind(b Binding) Router   { return random{r.with(b), r.rand, r.local} }
func (r random) Unbind(b Binding) Router { return random{r.without(b), r.rand, r.local} }
func (r random) KeyOnly() bool           { return false }
func (r random) PerKey() bool            { return false }

// Seed returns a Message.Seed that depends only on parts.
func Seed(parts ...uint64) uint32 {
	var hash uint64
	for _, part := range parts {
		hash = rand.NewPCG(hash, part).Uint64()
	}
	return max(uint32(hash>>32), 1)
}

func (r random) draw(m Message) uint64 {
	if m.Seed != 0 {
		return uint64(m.Seed)
	}
	return r.rand()
}

func (r random) Route(m Message, out []Dest) []Dest {
	if r.local == nil || m.Forwarded {
		return r.pick(r.draw(m), out)
	}
	start := len(out) // the candidates are collected in out, to avoid an allocation
	for _, d := range r.list() {
		if r.local(d) {
			out = append(out, d)
		}
	}
	if n := uint64(len(out) - start); n > 0 {
		out = append(out[:start], out[start+int(r.draw(m)%n)])
	}
	return out
}
