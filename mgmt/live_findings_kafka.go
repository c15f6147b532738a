package mgmt

import (
	"maps"
	"net"
	"slices"

	"github.com/leveretmq/leveret/mgmt/diagnose"
)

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

func (d *diagnosis) kafkaFindings() []diagnose.Finding {
	if d.node.Kafka == nil {
		return nil
	}
	status := d.node.Kafka()
	if len(status.Nodes) == 0 {
		return nil
	}
	return slices.Concat(d.kafkaListenerFindings(status), d.kafkaAddressFindings(status))
}

// kafkaListenerFindings reports the nodes that lead streams, but lack a kind of listener that this node
// has. Kafka clients use a partition only on its leader.
func (d *diagnosis) kafkaListenerFindings(status KafkaStatus) (all []diagnose.Finding) {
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
		f := diagnose.New("kafka_listener", "leader", node, "listener", listener)
		f.Delayed = true // a node that starts or stops has no listener for a moment
		all = append(all, f)
	}
	return all
}

// kafkaAddressFindings reports the advertised addresses that no client can use.
func (d *diagnosis) kafkaAddressFindings(status KafkaStatus) (all []diagnose.Finding) {
	nodesByAddress := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(status.Nodes)) {
		for _, a := range slices.Compact([]string{status.Nodes[node].Plain, status.Nodes[node].TLS}) {
			if a != "" {
				nodesByAddress[a] = append(nodesByAddress[a], node)
			}
		}
	}
	for address, nodes := range nodesByAddress {
		f := diagnose.New("kafka_address", "address", address, "nodes", nodes)
		if host, _, _ := net.SplitHostPort(address); net.ParseIP(host).IsUnspecified() {
			all = append(all, f.As("unspecified"))
		} else if len(nodes) > 1 {
			all = append(all, f)
		}
	}
	if err, node := status.CertificateError, d.broker.NodeName(); err != nil {
		all = append(all, diagnose.New("kafka_address", "address", status.Nodes[node].TLS, "nodes", []string{node},
			"error", err.Error()).As("certificate"))
	}
	return all
}
