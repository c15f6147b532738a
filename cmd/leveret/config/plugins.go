package config

import "slices"

// The plugins that make a node run shovels and federation links.
const (
	ShovelPlugin     = "rabbitmq_shovel"
	FederationPlugin = "rabbitmq_federation"
)

// PrometheusPlugin is both built in and configurable: a node always serves metrics, and the plugin makes it listen on
// all interfaces.
const PrometheusPlugin = "rabbitmq_prometheus"

const federationCommonPlugin = "rabbitmq_federation_common"

// These plugins only enable the WebSocket plugins that they depend on. Leveret serves no example pages.
const (
	webMQTTExamplesPlugin  = "rabbitmq_web_mqtt_examples"
	webSTOMPExamplesPlugin = "rabbitmq_web_stomp_examples"
)

// The plugins that enable shovels, and those that enable federation.
var (
	shovelPlugins     = []string{ShovelPlugin, "rabbitmq_shovel_management", "rabbitmq_shovel_prometheus"}
	federationPlugins = []string{FederationPlugin, "rabbitmq_exchange_federation", "rabbitmq_federation_management",
		"rabbitmq_federation_prometheus", "rabbitmq_queue_federation"}
)

// ConfigurablePlugins are the plugins whose features are on if enabled_plugins lists them.
var ConfigurablePlugins = slices.Concat(
	[]string{KafkaPlugin, "rabbitmq_event_exchange", StreamPlugin, StreamManagementPlugin, PrometheusPlugin},
	shovelPlugins, federationPlugins, []string{federationCommonPlugin},
	[]string{MQTTPlugin, STOMPPlugin, WebMQTTPlugin, WebSTOMPPlugin, webMQTTExamplesPlugin, webSTOMPExamplesPlugin})

// enablingPlugins lists, for a plugin, the plugins that enable it too. RabbitMQ can federate exchanges without queues,
// and queues without exchanges. Leveret cannot, so either plugin is another name for rabbitmq_federation.
var enablingPlugins = map[string][]string{
	StreamPlugin:                   {StreamManagementPlugin},
	MQTTPlugin:                     {WebMQTTPlugin, webMQTTExamplesPlugin},
	WebMQTTPlugin:                  {webMQTTExamplesPlugin},
	STOMPPlugin:                    {WebSTOMPPlugin, webSTOMPExamplesPlugin},
	WebSTOMPPlugin:                 {webSTOMPExamplesPlugin},
	ShovelPlugin:                   shovelPlugins,
	FederationPlugin:               federationPlugins,
	"rabbitmq_exchange_federation": federationPlugins,
	"rabbitmq_queue_federation":    federationPlugins,
	federationCommonPlugin:         federationPlugins,
}

// PluginEnabled reports whether a list of enabled plugins enables a plugin, by name or as a dependency.
func PluginEnabled(plugins []string, name string) bool {
	return slices.ContainsFunc(plugins, func(p string) bool {
		return p == name || slices.Contains(enablingPlugins[name], p)
	})
}
