package program

import (
	"cmp"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// kafkaOptions translates the settings of the Kafka protocol. Its listeners are optional, so that another
// program on port 9092 does not keep the node from serving its other clients.
func kafkaOptions(o config.Options) server.Kafka {
	t := o.Kafka
	return server.Kafka{
		Listeners:      listeners(t.TCP, t.TLS),
		Disabled:       !config.PluginEnabled(o.Plugins, config.KafkaPlugin),
		Optional:       true,
		Sockets:        pluginSockets(t.PluginListeners),
		AdvertisedHost: t.AdvertisedHost, AdvertisedPort: t.AdvertisedPort,
		AdvertisedTLSHost: t.AdvertisedTLSHost, AdvertisedTLSPort: t.AdvertisedTLSPort,
		MaxConnections:        t.MaxConnections,
		AllowAnonymous:        t.AllowAnonymous,
		AutoCreateTopics:      t.AutoCreateTopics,
		DefaultPartitions:     t.DefaultPartitions,
		InitialRebalanceDelay: cmp.Or(t.InitialRebalanceDelay, -1),
	}
}
