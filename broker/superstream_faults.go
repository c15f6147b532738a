package broker

import (
	"fmt"
	"slices"
	"strconv"
)

// PartitionFaults describes the damage to a super stream or Kafka topic, whose streams and bindings any client can
// delete one by one.
//
// No definition holds the number of partitions, so a super stream whose last partition was deleted is simply a
// smaller one.
type PartitionFaults struct {
	VHost, Name string
	Lost        []int // the partition numbers that have no stream
	Unbound     []int // the numbers N for which the stream NAME-N exists, but is not bound
	Misnumbered error // if it is set, the lists are empty
}

// PartitionFaults returns the damaged super streams of all virtual hosts, in no order.
func (vw *Views) PartitionFaults() (all []PartitionFaults) {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	for _, v := range vw.vhosts {
		for _, x := range v.exchanges {
			if !isSuperStream(x) {
				continue
			}
			f := PartitionFaults{VHost: v.name, Name: x.def.Name}
			f.Lost, f.Unbound, f.Misnumbered = vw.missingPartitions(x)
			if f.Lost != nil || f.Unbound != nil || f.Misnumbered != nil {
				all = append(all, f)
			}
		}
	}
	return all
}

// missingPartitions returns the fields of PartitionFaults. mu must be held.
func (top *topology) missingPartitions(x *exchangeRef) (lost, unbound []int, misnumbered error) {
	streams, err := numberPartitions(top.partitionBindings(x))
	if err != nil {
		return nil, nil, err
	}
	for n := range MaxPartitions {
		if n < len(streams) && streams[n] != "" {
			continue
		}
		name := x.def.Name + "-" + strconv.Itoa(n)
		switch q, boundAs := x.vhost.queues[name], slices.Index(streams, name); {
		case boundAs > n:
			return nil, nil, fmt.Errorf("stream '%s' is bound with %s %d instead of %d", name, partitionOrderArg,
				boundAs, n)
		case q != nil && q.IsStream() && !top.isPartitionOfSuperStream(q):
			unbound = append(unbound, n)
		case n < max(len(streams), 1):
			lost = append(lost, n)
		default:
			return lost, unbound, nil
		}
	}
	return lost, unbound, nil
}
