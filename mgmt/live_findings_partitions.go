package mgmt

import (
	"fmt"

	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// maxNamedPartitions is how many partitions a finding names.
const maxNamedPartitions = 10

// partitionFindings reports the damaged super streams and Kafka topics.
func (d *diagnosis) partitionFindings() (all []diagnose.Finding) {
	for _, t := range d.broker.Views.PartitionFaults() {
		add := func(code string, numbers []int, evidence ...any) {
			named := numbers[:min(len(numbers), maxNamedPartitions)]
			f := diagnose.New(code, append(evidence, "partitions", named, "count", len(numbers))...).In(t.VHost)
			f.Exchange = t.Name
			all = append(all, f)
		}
		if t.Lost != nil {
			add("partition_lost", t.Lost)
		}
		if t.Unbound != nil {
			add("partition_unbound", t.Unbound, "stream", fmt.Sprint(t.Name, "-", t.Unbound[0]))
		}
		if t.Misnumbered != nil {
			add("partition_misnumbered", []int{}, "error", t.Misnumbered.Error())
		}
	}
	return all
}
