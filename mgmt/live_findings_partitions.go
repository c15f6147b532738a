package mgmt

import (
	"fmt"
	"strings"
)

// maxNamedPartitions is how many partitions a finding names.
const maxNamedPartitions = 10

// partitionFindings reports the damaged super streams and Kafka topics. Every node words them identically, so that
// groupFindings lists each of them once.
func (d *diagnosis) partitionFindings() (all []finding) {
	const effect = "; Kafka clients cannot use a missing partition, and stream clients send keys to other " +
		"partitions than before"
	for _, t := range d.broker.Views.PartitionFaults() {
		add := func(code string, numbers []int, text, fix string) {
			named := list{}
			for _, n := range numbers[:min(len(numbers), maxNamedPartitions)] {
				named = append(named, n)
			}
			f := nodeFinding(code, fmt.Sprintf("topic or super stream %q in virtual host %q %s", t.Name, t.VHost, text),
				fix, object{{"partitions", named}, {"count", len(numbers)}})
			f.queue.vhost, f.exchange = t.VHost, t.Name
			all = append(all, f)
		}
		binding := func(n int) string {
			return fmt.Sprintf("to exchange %q with its former binding key (%d by default) and the argument "+
				"x-stream-partition-order = %[2]d", t.Name, n)
		}
		if t.Lost != nil {
			add("partition_lost", t.Lost, "has no stream for "+namePartitions(t.Lost)+effect,
				fmt.Sprintf("declare the stream of partition %d again if it was deleted, and bind it %s. A new stream "+
					"is empty; only a backup has the deleted messages", t.Lost[0], binding(t.Lost[0])))
		}
		if t.Unbound != nil {
			add("partition_unbound", t.Unbound, "has no binding for "+namePartitions(t.Unbound)+effect,
				fmt.Sprintf("bind stream %q %s", fmt.Sprint(t.Name, "-", t.Unbound[0]), binding(t.Unbound[0])))
		}
		if t.Misnumbered != nil {
			add("partition_misnumbered", nil, "has misnumbered partitions, which Kafka clients cannot use: "+
				t.Misnumbered.Error(),
				"replace the binding, so that each stream has its own x-stream-partition-order, counting from 0")
		}
	}
	return all
}

// namePartitions returns a text such as "partitions 1, 2".
func namePartitions(numbers []int) string {
	if len(numbers) == 1 {
		return fmt.Sprint("partition ", numbers[0])
	}
	named := numbers[:min(len(numbers), maxNamedPartitions)]
	text := "partitions " + strings.ReplaceAll(strings.Trim(fmt.Sprint(named), "[]"), " ", ", ")
	if more := len(numbers) - len(named); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
