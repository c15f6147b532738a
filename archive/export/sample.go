package export

import (
	"slices"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/stream"
)

const sampleBytes = 100

// Sample returns the first message of p as an export shows it, or nil if p has none.
func Sample(p stream.Page) (first *archive.Sample) {
	e := encoder{inspect: func(route, body []byte) {
		if first == nil && len(route) > 0 {
			n := 1 + int(route[0]) // a route is two short strings
			first = &archive.Sample{Exchange: string(route[1:n]), RoutingKey: string(route[n+1:]),
				Body: slices.Clone(body[:min(len(body), sampleBytes)])}
		}
	}}
	_ = e.Encode(p) // only a write can fail
	return first
}
