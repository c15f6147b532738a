package config

import (
	"cmp"
	"math"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
	"github.com/leveretmq/leveret/server"
)

// KafkaPlugin is the plugin that enables the Kafka protocol.
const KafkaPlugin = "leveret_kafka"

// Kafka configures the Kafka protocol.
type Kafka struct {
	Listeners
	server server.Kafka // see ApplyProtocols
}

func defaultKafka() Kafka {
	return Kafka{server: server.Kafka{AutoCreateTopics: true, DefaultPartitions: 1,
		InitialRebalanceDelay: 3 * time.Second}}
}

func kafkaKeys(t *Kafka) []key {
	s := &t.server
	return append(t.pluginKeys("kafka.", &s.MaxConnections),
		key{name: "kafka.advertised_host", set: hostName(&s.AdvertisedHost)},
		key{name: "kafka.advertised_tls_host", set: hostName(&s.AdvertisedTLSHost)},
		key{name: "kafka.advertised_port", set: integer(&s.AdvertisedPort, 1, math.MaxUint16)},
		key{name: "kafka.advertised_tls_port", set: integer(&s.AdvertisedTLSPort, 1, math.MaxUint16)},
		key{name: "kafka.allow_anonymous", set: func(setting Setting) error {
			s.AllowAnonymous = new(bool)
			return boolean(s.AllowAnonymous)(setting)
		}},
		key{name: "kafka.auto_create_topics", set: boolean(&s.AutoCreateTopics)},
		key{name: "kafka.default_partitions", set: integer(&s.DefaultPartitions, 1, broker.MaxPartitions)},
		key{name: "kafka.initial_rebalance_delay", set: millisecondsBetween(&s.InitialRebalanceDelay, 0, time.Minute)},
		key{name: "kafka.transaction_max_timeout",
			set: millisecondsBetween(&s.TransactionMaxTimeout, time.Second, txn.Retention)},
	)
}

// finishKafka decides which Kafka listeners open. It must run after ssl_options is complete.
func (l *loader) finishKafka() {
	o, t := l.options, &l.options.Kafka
	l.finishPluginListeners(&t.Listeners, KafkaPlugin, "kafka", "9092")
	if len(t.TLS) > 0 && len(o.Listen.TLS) == 0 { // otherwise ssl_options has been checked
		l.checkTLS("ssl_options", o.TLS)
	}
	if t.server.AllowAnonymous != nil && *t.server.AllowAnonymous && o.Login.AnonymousDisabled() {
		l.warn("kafka.allow_anonymous has no effect, because anonymous_login_user names no user with a password")
	}
}

func (o *Options) serverKafka() server.Kafka {
	s := o.Kafka.server
	s.Listeners, s.Sockets = o.Kafka.forServer()
	s.Disabled, s.Optional = !PluginEnabled(o.Plugins, KafkaPlugin), true
	s.InitialRebalanceDelay = cmp.Or(s.InitialRebalanceDelay, -1)
	return s
}

// values returns the settings for rabbitmqctl environment.
func (t *Kafka) values() Values {
	s := &t.server
	v := t.pluginValues(s.MaxConnections)
	v["advertised_host"], v["advertised_port"] = s.AdvertisedHost, s.AdvertisedPort
	v["advertised_tls_host"], v["advertised_tls_port"] = s.AdvertisedTLSHost, s.AdvertisedTLSPort
	v["auto_create_topics"], v["default_partitions"] = s.AutoCreateTopics, s.DefaultPartitions
	v["initial_rebalance_delay"] = int(s.InitialRebalanceDelay.Milliseconds())
	v["transaction_max_timeout"] = int(cmp.Or(s.TransactionMaxTimeout, txn.DefaultMaxTimeout).Milliseconds())
	if s.AllowAnonymous != nil {
		v["allow_anonymous"] = *s.AllowAnonymous
	}
	return v
}

// AnonymousDisabled reports whether no client can log in without credentials.
func (l *Login) AnonymousDisabled() bool {
	return l.AnonymousUser == "none" || l.AnonymousUser == "" || l.AnonymousPassword == ""
}
