package config

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// The plugins that enable MQTT. The second depends on the first.
const (
	MQTTPlugin    = "rabbitmq_mqtt"
	WebMQTTPlugin = "rabbitmq_web_mqtt"
)

// MQTT configures MQTT. All settings except the listeners also apply to Web MQTT.
type MQTT struct {
	PluginListeners
	AllowAnonymous               bool
	DefaultUser, DefaultPassword string // RabbitMQ 3's keys; see Options.MQTTAnonymous
	CertificateLogin             bool
	ClientIDFrom, SANType        string // an empty ClientIDFrom allows any client ID
	SANIndex                     int
	IgnoreColons                 bool
	DisconnectUnauthorized       bool
	LoginTimeout                 time.Duration // 0 means no limit

	VHost, Exchange         string
	Sparkplug, StrictTopics bool
	QuorumQueues            bool

	Prefetch          int // 0 means no limit
	MailboxLimit      int // 0 means no limit
	TopicAliasMaximum int
	MaxSubscriptions  int
	MaxRetained       int
	MaxRetainedBytes  uint64
	MaxSessionExpiry  uint32 // seconds
	MaxConnectBytes   int
	MaxPacketBytes    int // 0 follows max_message_size

	subscriptionTTL *uint32 // seconds; see finishMQTT
	invalid         bool    // see keepClosed
}

func defaultMQTT() MQTT {
	return MQTT{PluginListeners: defaultPluginListeners(), AllowAnonymous: true, SANType: "dns",
		DisconnectUnauthorized: true, LoginTimeout: 10 * time.Second, VHost: "/", Exchange: "amq.topic", Prefetch: 10,
		MailboxLimit: 200, TopicAliasMaximum: 16, MaxSubscriptions: 1000, MaxRetained: 1_000_000,
		MaxRetainedBytes: 1 << 30, MaxSessionExpiry: 86400, MaxConnectBytes: 64 << 10}
}

const (
	// mqttNeverExpires is the session expiry interval that means forever.
	mqttNeverExpires = math.MaxUint32
	// maxMQTTPacketBytes is the largest size that a packet's header can state.
	maxMQTTPacketBytes = 1<<28 - 1
)

func mqttKeys(t *MQTT) []key {
	return append(keepClosed(&t.invalid, append(t.socketKeys("mqtt"), []key{
		{name: "mqtt.allow_anonymous", set: boolean(&t.AllowAnonymous)},
		{name: "mqtt.default_user", set: nonEmptyString(&t.DefaultUser)},
		{name: "mqtt.default_pass", set: nonEmptyString(&t.DefaultPassword)},
		{name: "mqtt.ssl_cert_login", set: boolean(&t.CertificateLogin)},
		{name: "mqtt.ssl_cert_client_id_from",
			set: oneOf(&t.ClientIDFrom, "distinguished_name", "subject_alternative_name")},
		{name: "mqtt.ssl_cert_login_san_type", set: oneOf(&t.SANType, "dns", "ip", "email", "uri", "other_name")},
		{name: "mqtt.ssl_cert_login_san_index", set: integer(&t.SANIndex, 0, 255)},
		{name: "mqtt.ignore_colons_in_username", set: boolean(&t.IgnoreColons)},
		{name: "mqtt.disconnect_on_unauthorized", set: boolean(&t.DisconnectUnauthorized)},
		{name: "mqtt.login_timeout", set: milliseconds(&t.LoginTimeout)},
		{name: "mqtt.vhost", set: nonEmptyString(&t.VHost)},
		{name: "mqtt.exchange", set: nonEmptyString(&t.Exchange)},
		{name: "mqtt.sparkplug", set: boolean(&t.Sparkplug)},
		{name: "mqtt.strict_topics", set: boolean(&t.StrictTopics)},
		{name: "mqtt.durable_queue_type", set: boolChoice(&t.QuorumQueues, "quorum", "classic")},
		{name: "mqtt.prefetch", set: capped(&t.Prefetch, 0, math.MaxUint16)},
		{name: "mqtt.mailbox_soft_limit", set: capped(&t.MailboxLimit, 0, math.MaxInt32)},
		{name: "mqtt.topic_alias_maximum", set: capped(&t.TopicAliasMaximum, 0, math.MaxUint16)},
		{name: "mqtt.max_subscriptions", set: integer(&t.MaxSubscriptions, 1, math.MaxInt32)},
		{name: "mqtt.max_retained_messages", set: integer(&t.MaxRetained, 1, math.MaxInt32)},
		{name: "mqtt.max_retained_bytes", set: t.maxRetainedBytes},
		{name: "mqtt.max_session_expiry_interval_seconds", set: t.maxSessionExpiry},
		{name: "mqtt.subscription_ttl", set: t.setSubscriptionTTL},
		{name: "mqtt.max_packet_size_unauthenticated", set: capped(&t.MaxConnectBytes, 1, maxMQTTPacketBytes)},
		{name: "mqtt.max_packet_size_authenticated", set: capped(&t.MaxPacketBytes, 1, maxMQTTPacketBytes)},
	}...)), ignoredMQTTKeys(t)...)
}

// ignoredMQTTKeys returns the other keys below "mqtt". The last one matches every key.
func ignoredMQTTKeys(t *MQTT) []key {
	const retained = "Leveret always stores retained messages on disk, and replicates them in a cluster"
	return slices.Concat(
		ignoredSocketKeys("mqtt"),
		harmlessWith(missing(retained, "mqtt.retained_message_store"), "rabbit_mqtt_retained_msg_store_dets"),
		internal("Leveret syncs a retained message to disk before it acknowledges the message",
			"mqtt.retained_message_store_dets_sync_interval"),
		missing("Leveret does not add the client ID to messages", "mqtt.message_interceptors.*"),
		unknownPluginKeys("MQTT", "mqtt", &t.invalid),
	)
}

func (t *MQTT) maxRetainedBytes(s Setting) error {
	n, ok := ParseSize(s.Value)
	if !ok || n == 0 {
		return s.errorf("must be a positive size in bytes, with an optional unit (kB, MB, GB, KiB, MiB, GiB)")
	}
	t.MaxRetainedBytes = n
	return nil
}

func (t *MQTT) maxSessionExpiry(s Setting) error {
	if s.Value == "infinity" {
		t.MaxSessionExpiry = mqttNeverExpires
		return nil
	}
	return capped(&t.MaxSessionExpiry, 0, mqttNeverExpires)(s)
}

// setSubscriptionTTL sets the session expiry in the form of RabbitMQ 3.12 and older, in milliseconds.
func (t *MQTT) setSubscriptionTTL(s Setting) error {
	var ms int64 = mqttNeverExpires * 1000
	if s.Value != "undefined" && s.Value != "infinity" && capped(&ms, 0, ms)(s) != nil {
		return s.errorf("must be a number of milliseconds, undefined or infinity")
	}
	t.subscriptionTTL = new(uint32((ms + 999) / 1000))
	return nil
}

// finishMQTT decides which MQTT and Web MQTT listeners open. It must run after ssl_options is complete.
func (l *loader) finishMQTT() {
	o, t := l.options, &l.options.MQTT
	if t.subscriptionTTL != nil && !l.isSet("mqtt.max_session_expiry_interval_seconds") {
		t.MaxSessionExpiry = *t.subscriptionTTL
	}
	l.finishPluginListeners(&t.PluginListeners, MQTTPlugin, "mqtt", "1883")
	l.checkPluginTLS(&t.TLS, "mqtt.listeners.ssl", "ssl_options", o.TLS)
	l.finishWebSocket(&o.WebMQTT, WebMQTTPlugin, "web_mqtt", 15675, 15676)
	if t.invalid {
		t.TCP, t.TLS, o.WebMQTT.TCP, o.WebMQTT.TLS = nil, nil, nil, nil
	}
}

// MQTTAnonymous returns the login of MQTT clients without credentials. The user is empty if they are refused.
func (o *Options) MQTTAnonymous() (user, password string) {
	switch t := &o.MQTT; {
	case !t.AllowAnonymous:
	case t.DefaultUser != "" || t.DefaultPassword != "":
		return cmp.Or(t.DefaultUser, "guest"), cmp.Or(t.DefaultPassword, "guest")
	case !o.Login.AnonymousDisabled():
		return o.Login.AnonymousUser, o.Login.AnonymousPassword
	}
	return "", ""
}

// values returns the settings by their names in RabbitMQ's application rabbitmq_mqtt.
func (t *MQTT) values() Values {
	v := t.socketValues()
	v["allow_anonymous"], v["ssl_cert_login"] = t.AllowAnonymous, t.CertificateLogin
	v["disconnect_on_unauthorized"], v["login_timeout"] = t.DisconnectUnauthorized, durationOrInfinity(t.LoginTimeout)
	v["ignore_colons_in_username"] = t.IgnoreColons
	v["vhost"], v["exchange"], v["sparkplug"], v["strict_topics"] = t.VHost, t.Exchange, t.Sparkplug, t.StrictTopics
	v["prefetch"], v["mailbox_soft_limit"], v["topic_alias_maximum"] = t.Prefetch, t.MailboxLimit, t.TopicAliasMaximum
	v["max_subscriptions"], v["max_retained_messages"] = t.MaxSubscriptions, t.MaxRetained
	v["max_retained_bytes"], v["max_session_expiry_interval_seconds"] = t.MaxRetainedBytes, t.MaxSessionExpiry
	v["max_packet_size_unauthenticated"] = t.MaxConnectBytes
	if t.MaxPacketBytes != 0 {
		v["max_packet_size_authenticated"] = t.MaxPacketBytes
	}
	if t.QuorumQueues {
		v["durable_queue_type"] = "quorum"
	}
	if t.ClientIDFrom != "" {
		v["ssl_cert_client_id_from"] = t.ClientIDFrom
	}
	return v
}
