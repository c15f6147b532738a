package mgmt

import (
	"slices"

	"github.com/leveretmq/leveret/broker"
)

// deprecatedFeature is a feature that RabbitMQ deprecates. Leveret keeps those that it implements.
type deprecatedFeature struct {
	name, phase, docURL, providedBy string
	unsupported                     bool // Leveret has never implemented it
}

const (
	permittedByDefault = "permitted_by_default"
	announcements      = "https://blog.rabbitmq.com/posts/2021/08/4.0-deprecation-announcements/"
)

var deprecatedFeatures = []deprecatedFeature{
	{"amqp_address_v1", permittedByDefault, "https://www.rabbitmq.com/docs/amqp#addresses", providerCore, true},
	{"classic_queue_mirroring", "removed", announcements + "#removal-of-classic-queue-mirroring", providerCore, true},
	{"global_qos", permittedByDefault, announcements + "#removal-of-global-qos", providerCore, false},
	{"management_metrics_collection", permittedByDefault, announcements + "#disable-metrics-delivery-via-the-management-api--ui", providerAgent, false},
	{"queue_master_locator", permittedByDefault, "", providerCore, false},
	{"ram_node_type", permittedByDefault, announcements + "#removal-of-ram-nodes", providerCore, true},
	{"transient_nonexcl_queues", permittedByDefault, announcements + "#removal-of-transient-non-exclusive-queues", providerCore, false},
}

func (c *request) deprecatedColumns() []column[deprecatedFeature] {
	return []column[deprecatedFeature]{
		{"name", func(d deprecatedFeature) any { return d.name }},
		{"state", func(d deprecatedFeature) any {
			if d.unsupported || !c.broker().Compat.PermitsDeprecated(d.name) {
				return "denied"
			}
			return "permitted"
		}},
		{"desc", func(deprecatedFeature) any { return "" }},
		{"deprecation_phase", func(d deprecatedFeature) any { return d.phase }},
		{"doc_url", func(d deprecatedFeature) any { return d.docURL }},
		{"provided_by", func(d deprecatedFeature) any { return d.providedBy }},
	}
}

func (c *request) deprecated() error {
	return respondRows(c, c.deprecatedColumns(), deprecatedFeatures)
}

// deprecatedInUse lists the deprecated features whose use can be detected.
func (c *request) deprecatedInUse() error {
	all := slices.DeleteFunc(slices.Clone(deprecatedFeatures), func(d deprecatedFeature) bool {
		return d.name != "transient_nonexcl_queues" || !c.hasTransientQueues()
	})
	return respondRows(c, c.deprecatedColumns(), all)
}

// hasTransientQueues reports whether any queue is neither durable nor exclusive.
func (c *request) hasTransientQueues() bool {
	return slices.ContainsFunc(c.broker().QueueRefs(allVHosts), broker.QueueRef.IsTransient)
}
