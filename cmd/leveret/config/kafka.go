package config

import (
	"math"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
	"github.com/leveretmq/leveret/server"
)

// KafkaPlugin is the plugin that enables the Kafka protocol.
const KafkaPlugin = "leveret_kafka"

func kafkaKeys(s *server.Kafka, t *Listeners) []key {
	return append(t.pluginKeys("kafka.", &s.Sockets, &s.MaxConnections),
		key{name: "kafka.advertised_host", set: hostName(&s.AdvertisedHost)},
		key{name: "kafka.advertised_tls_host", set: hostName(&s.AdvertisedTLSHost)},
		key{name: "kafka.advertised_port", set: integer(&s.AdvertisedPort, 1, math.MaxUint16)},
		key{name: "kafka.advertised_tls_port", set: integer(&s.AdvertisedTLSPort, 1, math.MaxUint16)},
		key{name: "kafka.allow_anonymous", set: optional(&s.AllowAnonymous, boolean)},
		key{name: "kafka.auto_create_topics", set: boolean(&s.AutoCreateTopics)},
		key{name: "kafka.default_partitions", set: integer(&s.DefaultPartitions, 1, broker.MaxPartitions)},
		key{name: "kafka.initial_rebalance_delay",
			set: zeroMeans(-1, &s.InitialRebalanceDelay,
				millisecondsBetween(&s.InitialRebalanceDelay, 0, time.Minute))},
		key{name: "kafka.transaction_max_timeout",
			set: millisecondsBetween(&s.TransactionMaxTimeout, time.Second, txn.Retention)},
	)
}

// finishKafka decides which Kafka listeners open. It must run after ssl_options is complete.
func (l *loader) finishKafka() {
	o, t := l.options, &l.options.Listen.Kafka
	l.finishPluginListeners(t, KafkaPlugin, "kafka", "9092")
	if len(t.TLS) > 0 && len(o.Listen.TLS) == 0 { // otherwise ssl_options has been checked
		l.checkTLS("ssl_options", o.TLS)
	}
	if o.Kafka.AllowAnonymous != nil && *o.Kafka.AllowAnonymous && o.Protocol.Anonymous.Off {
		l.warn("kafka.allow_anonymous has no effect, because anonymous_login_user names no user with a password")
	}
}

// kafkaValues returns the settings for rabbitmqctl environment.
func (o *Options) kafkaValues() Values {
	s := &o.Kafka
	v := o.Listen.Kafka.pluginValues(&s.Sockets, s.MaxConnections)
	v["advertised_host"], v["advertised_port"] = s.AdvertisedHost, s.AdvertisedPort
	v["advertised_tls_host"], v["advertised_tls_port"] = s.AdvertisedTLSHost, s.AdvertisedTLSPort
	v["auto_create_topics"], v["default_partitions"] = s.AutoCreateTopics, s.DefaultPartitions
	v["initial_rebalance_delay"] = int(s.InitialRebalanceDelay.Milliseconds())
	v["transaction_max_timeout"] = int(s.TransactionMaxTimeout.Milliseconds())
	if s.AllowAnonymous != nil {
		v["allow_anonymous"] = *s.AllowAnonymous
	}
	return v
}
