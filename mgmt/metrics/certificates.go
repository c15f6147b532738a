package metrics

import (
	"maps"
	"slices"
)

// certificates writes when the node's certificates expire, which is a Leveret extension.
func (x *scrape) certificates() {
	const name = "certificate_expiry_timestamp_seconds"
	x.family(name, gauge, "Unix time at which a TLS certificate or its chain expires")
	if x.src.Certificates == nil {
		return
	}
	all := x.src.Certificates()
	for _, use := range slices.Sorted(maps.Keys(all)) {
		if at := all[use]; !at.IsZero() {
			x.sample(name, label("certificate", use), float64(at.Unix()))
		}
	}
}
