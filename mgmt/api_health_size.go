package mgmt

import "fmt"

// clusterSizeHealth fails while fewer nodes are running than Settings.TargetClusterSize. It is the
// startup probe of RabbitMQ's cluster operator and needs no login, so it asks no other node.
func (c *request) clusterSizeHealth() error {
	target, b := c.srv.opt.API.TargetClusterSize, c.broker()
	online := max(1, len(b.Nodes.List())-b.Nodes.Unreachable()) // a standalone node lists no nodes
	if online >= target {
		return c.respondHealthy()
	}
	// RabbitMQ's text
	return c.respondUnhealthy(fmt.Sprintf("target cluster size not reached: %d of %d nodes are online", online, target),
		field{"online", online}, field{"target", target})
}
