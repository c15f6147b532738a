package metrics

import (
	"maps"
	"slices"
)

// faults writes the metrics of testing mode, which are Leveret extensions.
func (x *scrape) faults() {
	injector, testing := x.src.Broker.Faults.Injector(), 0.0
	x.family("faults_injected_total", counter, "Faults injected in testing mode, by rules and by the header x-fault")
	if injector != nil {
		testing = 1
		hits := injector.Hits()
		for _, action := range slices.Sorted(maps.Keys(hits)) {
			x.sample("faults_injected_total", label("action", string(action)), float64(hits[action]))
		}
	}
	x.family("testing_mode", gauge, "1 if the node runs in testing mode")
	x.sample("testing_mode", "", testing)
}
