package config

import "time"

// KafkaPlugin is the plugin that enables the Kafka protocol.
const KafkaPlugin = "leveret_kafka"

// Kafka configures the Kafka protocol.
type Kafka struct {
	PluginListeners
	AllowAnonymous        *bool // nil follows auth_mechanisms
	AutoCreateTopics      bool
	DefaultPartitions     int
	InitialRebalanceDelay time.Duration
}

func defaultKafka() Kafka {
	return Kafka{PluginListeners: defaultPluginListeners(), AutoCreateTopics: true, DefaultPartitions: 1,
		InitialRebalanceDelay: 3 * time.Second}
}

// maxKafkaPartitions equals broker.MaxPartitions.
const maxKafkaPartitions = 1000

func kafkaKeys(t *Kafka) []key {
	return append(t.keys("kafka"),
		key{name: "kafka.allow_anonymous", set: func(s Setting) error {
			t.AllowAnonymous = new(bool)
			return boolean(t.AllowAnonymous)(s)
		}},
		key{name: "kafka.auto_create_topics", set: boolean(&t.AutoCreateTopics)},
		key{name: "kafka.default_partitions", set: integer(&t.DefaultPartitions, 1, maxKafkaPartitions)},
		key{name: "kafka.initial_rebalance_delay", set: millisecondsBetween(&t.InitialRebalanceDelay, 0, time.Minute)},
	)
}

// finishKafka decides which Kafka listeners open. It must run after ssl_options is complete.
func (l *loader) finishKafka() {
	o, t := l.options, &l.options.Kafka
	l.finishPluginListeners(&t.PluginListeners, KafkaPlugin, "kafka", "9092")
	if len(t.TLS) > 0 && len(o.Listen.TLS) == 0 { // otherwise ssl_options has been checked
		l.checkTLS("ssl_options", o.TLS)
	}
	if t.AllowAnonymous != nil && *t.AllowAnonymous && o.Login.AnonymousDisabled() {
		l.warn("kafka.allow_anonymous has no effect, because anonymous_login_user names no user with a password")
	}
}

// values returns the settings for rabbitmqctl environment.
func (t *Kafka) values() Values {
	v := t.PluginListeners.values()
	v["auto_create_topics"], v["default_partitions"] = t.AutoCreateTopics, t.DefaultPartitions
	v["initial_rebalance_delay"] = int(t.InitialRebalanceDelay.Milliseconds())
	if t.AllowAnonymous != nil {
		v["allow_anonymous"] = *t.AllowAnonymous
	}
	return v
}

// AnonymousDisabled reports whether no client can log in without credentials.
func (l *Login) AnonymousDisabled() bool {
	return l.AnonymousUser == "none" || l.AnonymousUser == "" || l.AnonymousPassword == ""
}
