package mgmt

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
)

// The findings of this file are worded identically on every node that notices them, so that
// groupFindings lists each of them once.

// KafkaStatus describes the Kafka listeners of a cluster, as far as one node knows them.
type KafkaStatus struct {
	// Nodes holds the advertised addresses of this node and of the other nodes that are up. It is empty
	// if this node does not accept Kafka clients.
	Nodes map[string]KafkaAddresses
	// CertificateError says why this node's certificate is not valid for its advertised TLS host.
	CertificateError error
}

// KafkaAddresses are the advertised addresses of a node, as HOST:PORT. An empty address means that the
// node accepts no such connections.
type KafkaAddresses struct{ Plain, TLS string }

func (d *diagnosis) kafkaFindings() []finding {
	if d.node.Kafka == nil {
		return nil
	}
	status := d.node.Kafka()
	if len(status.Nodes) == 0 {
		return nil
	}
	return slices.Concat(d.compactionFindings(), d.kafkaListenerFindings(status), d.kafkaAddressFindings(status))
}

func kafkaFinding(code, severity, text, fix string, evidence object) finding {
	f := nodeFinding(code, text, fix, evidence)
	f.key, f.severity, f.access = text, severity, accessMonitor
	return f
}

// maxNamedTopics is how many topics the text of a finding names.
const maxNamedTopics = 5

// compactionFindings returns one finding for each virtual host that has topics whose compaction waits for
// an operator.
func (d *diagnosis) compactionFindings() (all []finding) {
	growing := map[string][]string{}
	for _, t := range d.broker.TopicsAwaitingCompaction() {
		growing[t.VHost] = append(growing[t.VHost], t.Name)
	}
	for vhost, topics := range growing {
		named := topics[:min(len(topics), maxNamedTopics)]
		names := strings.Trim(fmt.Sprintf("%q", named), "[]")
		if more := len(topics) - len(named); more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		f := nodeFinding("kafka_compaction", fmt.Sprintf("Kafka topics with cleanup.policy=compact in virtual host %q "+
			"are not compacted, because they were created before all nodes supported that: %s", vhost, names),
			"when all nodes are upgraded, run `leveret streams set_topic_config --vhost VHOST TOPIC cleanup.policy=compact`, "+
				"or with compact,delete if topic_config shows that; compaction then deletes all but the latest record of each key",
			object{{"topics", named}, {"count", len(topics)}})
		f.queue.vhost, f.exchange, f.severity = vhost, topics[0], severityWarn
		all = append(all, f)
	}
	return all
}

// kafkaListenerFindings reports the nodes that lead streams, but lack a kind of listener that this node
// has. Kafka clients use a partition only on its leader.
func (d *diagnosis) kafkaListenerFindings(status KafkaStatus) (all []finding) {
	own, lacking := status.Nodes[d.broker.NodeName()], map[string]string{}
	for node, a := range status.Nodes {
		switch {
		case a == KafkaAddresses{}:
			lacking[node] = "Kafka listener"
		case own.Plain != "" && a.Plain == "":
			lacking[node] = "Kafka listener without TLS"
		case own.TLS != "" && a.TLS == "":
			lacking[node] = "Kafka listener with TLS"
		}
	}
	if len(lacking) == 0 {
		return nil
	}
	leads := map[string]bool{}
	for _, ref := range d.broker.Views.QueueRefs(func(string) bool { return true }) {
		if _, _, kind := ref.Identity(); kind == stream {
			leads[ref.Leader()] = true
		}
	}
	for node, listener := range lacking {
		if !leads[node] {
			continue
		}
		f := kafkaFinding("kafka_listener", severityBad, fmt.Sprintf("node %s leads streams but has no open %s, "+
			"so Kafka clients cannot use these partitions", node, listener),
			"enable the plugin leveret_kafka on "+node+" with the same kinds of kafka.listeners as on the other "+
				"nodes; if the node is in maintenance mode, revive it", object{{"leader", node}})
		f.immediate = false // a node that starts or stops has no listener for a moment
		all = append(all, f)
	}
	return all
}

// kafkaAddressFindings reports the advertised addresses that no client can use.
func (d *diagnosis) kafkaAddressFindings(status KafkaStatus) (all []finding) {
	const keys = "kafka.advertised_host and kafka.advertised_port, or their TLS forms,"
	nodesByAddress := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(status.Nodes)) {
		for _, a := range slices.Compact([]string{status.Nodes[node].Plain, status.Nodes[node].TLS}) {
			if a != "" {
				nodesByAddress[a] = append(nodesByAddress[a], node)
			}
		}
	}
	for address, nodes := range nodesByAddress {
		var problem string
		switch host, _, _ := net.SplitHostPort(address); {
		case net.ParseIP(host).IsUnspecified():
			problem = "which stands for all interfaces and is not an address to connect to"
		case len(nodes) > 1:
			problem = "but Kafka clients must reach each node separately, and not through one load balancer address"
		default:
			continue
		}
		all = append(all, kafkaFinding("kafka_address", severityBad, fmt.Sprintf("the advertised Kafka address of %s "+
			"is %s, %s", strings.Join(nodes, " and "), address, problem),
			"set "+keys+" to an address at which clients reach only that node; then restart the node",
			object{{"address", address}, {"nodes", nodes}}))
	}
	if err, node := status.CertificateError, d.broker.NodeName(); err != nil {
		address := status.Nodes[node].TLS
		all = append(all, kafkaFinding("kafka_address", severityWarn, fmt.Sprintf("Kafka clients that verify host "+
			"names reject node %s at its advertised TLS address %s: %v", node, address, err),
			"add the host to the certificate, or set kafka.advertised_tls_host to a name in it and restart the node",
			object{{"address", address}, {"nodes", []string{node}}}))
	}
	return all
}
