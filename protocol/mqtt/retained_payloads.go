package mqtt

import (
	"bytes"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"weak"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
)

// sharedPayloads keeps one copy of each large retained payload that is being sent. The store reads a copy for each
// subscription, so a fleet of slow devices that fetch a firmware image would otherwise exhaust the node's memory.
type sharedPayloads struct {
	mu sync.Mutex // guards the following fields
	// bodies holds the payloads by their hash. Their first reference is never released; the garbage collector frees
	// them when no page and no output refers to them.
	bodies  map[uint64]weak.Pointer[message.Body]
	sweepAt int // the length of bodies at which the freed entries are removed
}

var payloadSeed = maphash.MakeSeed()

func isLarge(m state.Message) bool { return len(m.Body) >= frontend.MinRefBytes }

// share replaces the large payloads of a page by shared ones.
func (p *sharedPayloads) share(page []state.Message) {
	if !slices.ContainsFunc(page, isLarge) {
		return
	}
	for i, m := range page { // all messages are copied, because they may be parts of one allocation
		if !isLarge(m) {
			page[i].Content = m.Clone()
			continue
		}
		shared := p.get(m.Body)
		m.Body = nil
		page[i].Content = m.Clone()
		page[i].Body, page[i].Shared = shared.Bytes(), shared
	}
}

// get returns the shared copy of a payload.
func (p *sharedPayloads) get(payload []byte) *message.Body {
	hash := maphash.Bytes(payloadSeed, payload)
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.bodies[hash].Value(); b != nil && bytes.Equal(b.Bytes(), payload) {
		return b
	}
	if p.bodies == nil {
		p.bodies = map[uint64]weak.Pointer[message.Body]{}
	}
	if len(p.bodies) >= p.sweepAt {
		maps.DeleteFunc(p.bodies, func(_ uint64, b weak.Pointer[message.Body]) bool { return b.Value() == nil })
		p.sweepAt = 2*len(p.bodies) + 1
	}
	b := message.NewBody(bytes.Clone(payload))
	p.bodies[hash] = weak.Make(b)
	return b
}
