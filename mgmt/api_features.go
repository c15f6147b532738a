package mgmt

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
)

// feature is a RabbitMQ feature flag. In Leveret all flags are always enabled. They are listed
// because clients check some of them by name.
type feature struct{ name, description, docURL, providedBy string }

// featureRow is a row in the list of feature flags.
type featureRow struct {
	feature
	required bool // RabbitMQ 4 does not start if the flag is disabled
}

const (
	providerCore  = "rabbit"
	providerAgent = "rabbitmq_management_agent"
)

var features = []feature{
	{"classic_mirrored_queue_version", "Versions of replicated classic queues", "", providerCore},
	{"classic_queue_type_delivery_support", "Common delivery protocol of queue types", "", providerCore},
	{"direct_exchange_routing_v2", "Optimized routing for direct exchanges", "", providerCore},
	{"drop_unroutable_metric", "Count dropped unroutable messages", "", providerAgent},
	{"empty_basic_get_metric", "Count basic.get requests on empty queues", "", providerAgent},
	{"feature_flags_v2", "Feature flags subsystem, version 2", "", providerCore},
	{"implicit_default_bindings", "Bindings of the default exchange are not stored", "", providerCore},
	{"listener_records_in_ets", "Track listeners outside the metadata store", "", providerCore},
	{"maintenance_mode_status", "Maintenance mode status of nodes", "", providerCore},
	{"quorum_queue", "Quorum queues", "https://www.rabbitmq.com/quorum-queues.html", providerCore},
	{"stream_queue", "Streams", "https://www.rabbitmq.com/stream.html", providerCore},
	{"stream_sac_coordinator_unblock_group", "Unblock a group of stream consumers when its active consumer is stuck", "", providerCore},
	{"stream_single_active_consumer", "Single active consumers of streams", "https://www.rabbitmq.com/stream.html", providerCore},
	{"tracking_records_in_ets", "Track connections outside the metadata store", "", providerCore},
	{"user_limits", "Per-user connection and channel limits", "", providerCore},
	{"virtual_host_metadata", "Descriptions and tags of virtual hosts", "", providerCore},
}

// newerFeatures were added in RabbitMQ 3.11 to 4.2.
var newerFeatures = []feature{
	{"detailed_queues_endpoint", "The endpoint /api/queues/detailed", "", providerAgent},
	{"khepri_db", "Log-based metadata store", "", providerCore},
	{"message_containers", "Store messages in their original format", "", providerCore},
	{"message_containers_deaths_v2", "Count dead-lettering per reason", "", providerCore},
	{"quorum_queue_non_voters", "Quorum queue replicas are non-voters until they catch up", "", providerCore},
	{"rabbit_exchange_type_local_random", "Exchanges of type x-local-random", "", providerCore},
	{"rabbitmq_4.0.0", "Features of RabbitMQ 4.0", "", providerCore},
	{"rabbitmq_4.1.0", "Features of RabbitMQ 4.1", "", providerCore},
	{"rabbitmq_4.2.0", "Features of RabbitMQ 4.2", "", providerCore},
	{"restart_streams", "Streams can be restarted", "", providerCore},
	{"stream_filtering", "Stream filtering", "https://www.rabbitmq.com/stream.html", providerCore},
	{"stream_update_config_command", "Update the configuration of a running stream", "", providerCore},
}

var featureColumns = []column[featureRow]{
	{"name", func(f featureRow) any { return f.name }},
	{"desc", func(f featureRow) any { return f.description }},
	{"doc_url", func(f featureRow) any { return f.docURL }},
	{"state", func(featureRow) any { return "enabled" }},
	{"stability", func(f featureRow) any { return f.either("required", "stable") }},
	{"require_level", func(f featureRow) any { return f.either("hard", "none") }},
	{"experiment_level", func(featureRow) any { return "supported" }},
	{"callbacks", func(featureRow) any { return list{} }},
	{"provided_by", func(f featureRow) any { return f.providedBy }},
}

func (f featureRow) either(required, optional string) string {
	if f.required {
		return required
	}
	return optional
}

func (c *request) features() error {
	var all []featureRow
	for _, f := range features {
		all = append(all, featureRow{f, c.srv.isRabbitMQ4()})
	}
	if c.srv.isRabbitMQ4() {
		for _, f := range newerFeatures {
			all = append(all, featureRow{f, false})
		}
		slices.SortFunc(all, func(x, y featureRow) int { return strings.Compare(x.name, y.name) })
	}
	return respondRows(c, featureColumns, all)
}

// enableFeature also accepts the newer flags at every compatibility level, because upgrade scripts
// enable them.
func (c *request) enableFeature() error {
	if !slices.ContainsFunc(slices.Concat(features, newerFeatures),
		func(f feature) bool { return f.name == c.vars["name"] }) {
		return badRequest("unsupported")
	}
	return c.respondNoContent()
}

// extensions lists the scripts of RabbitMQ's management UI.
func (c *request) extensions() error { return c.respond(list{object{{"javascript", "dispatcher.js"}}}) }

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
	return slices.ContainsFunc(c.broker().Views.QueueRefs(allVHosts), broker.QueueRef.IsTransient)
}
