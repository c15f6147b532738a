package config

import (
	"cmp"
	"math"
	"slices"

	"github.com/leveretmq/leveret/internal/units"
)

// The plugins that enable MQTT. The second depends on the first.
const (
	MQTTPlugin    = "rabbitmq_mqtt"
	WebMQTTPlugin = "rabbitmq_web_mqtt"
)

const (
	// mqttNeverExpires is the session expiry interval that means forever.
	mqttNeverExpires = math.MaxUint32
	// maxMQTTPacketBytes is the largest size that a packet's header can state.
	maxMQTTPacketBytes = 1<<28 - 1
)

func mqttKeys(o *Options) []key {
	s, t := &o.MQTT, &o.Listen.MQTT
	return append(keepClosed(&t.invalid, append(t.pluginKeys("mqtt.", &s.Sockets, &s.MaxConnections), []key{
		{name: "mqtt.allow_anonymous", set: negated(&s.RefuseAnonymous)},
		{name: "mqtt.default_user", set: nonEmptyString(&s.AnonymousUser)},
		{name: "mqtt.default_pass", set: nonEmptyString(&s.AnonymousPassword)},
		{name: "mqtt.ssl_cert_login", set: boolean(&s.CertificateLogin)},
		{name: "mqtt.ssl_cert_client_id_from",
			set: oneOf(&o.mqttClientID.From, "distinguished_name", "subject_alternative_name")},
		{name: "mqtt.ssl_cert_login_san_type",
			set: oneOf(&o.mqttClientID.SANType, "dns", "ip", "email", "uri", "other_name")},
		{name: "mqtt.ssl_cert_login_san_index", set: integer(&o.mqttClientID.SANIndex, 0, 255)},
		{name: "mqtt.ignore_colons_in_username", set: boolean(&s.IgnoreColons)},
		{name: "mqtt.disconnect_on_unauthorized", set: negated(&s.StayConnected)},
		{name: "mqtt.login_timeout", set: timeout(&s.LoginTimeout)},
		{name: "mqtt.vhost", set: nonEmptyString(&s.VHost)},
		{name: "mqtt.exchange", set: nonEmptyString(&s.Exchange)},
		{name: "mqtt.sparkplug", set: boolean(&s.Sparkplug)},
		{name: "mqtt.strict_topics", set: boolean(&s.StrictTopics)},
		{name: "mqtt.durable_queue_type", set: boolChoice(&s.QuorumQueues, "quorum", "classic")},
		{name: "mqtt.prefetch", set: zeroMeans(math.MaxUint16, &s.Prefetch, capped(&s.Prefetch, 0, math.MaxUint16))},
		{name: "mqtt.mailbox_soft_limit", set: zeroMeans(-1, &s.MailboxLimit, capped(&s.MailboxLimit, 0, math.MaxInt32))},
		{name: "mqtt.topic_alias_maximum",
			set: zeroMeans(-1, &s.TopicAliasMaximum, capped(&s.TopicAliasMaximum, 0, math.MaxUint16))},
		{name: "mqtt.max_subscriptions", set: integer(&s.MaxSubscriptions, 1, math.MaxInt32)},
		{name: "mqtt.max_subscriptions_per_vhost", set: integer(&s.MaxSubscriptionsPerVHost, 1, math.MaxInt32)},
		{name: "mqtt.max_retained_messages", set: integer(&s.MaxRetainedMessages, 1, math.MaxInt32)},
		{name: "mqtt.max_retained_bytes", set: quantity(&s.MaxRetainedBytes, units.Bytes, 1, math.MaxInt64)},
		{name: "mqtt.max_session_bytes", set: quantity(&s.MaxSessionBytes, units.Bytes, 1, math.MaxInt64)},
		{name: "mqtt.max_session_expiry_interval_seconds", set: withUnit(units.Seconds, o.maxSessionExpiry)},
		{name: "mqtt.subscription_ttl", set: o.setSubscriptionTTL},
		{name: "mqtt.max_packet_size_unauthenticated",
			set: withUnit(units.Bytes, capped(&s.MaxConnectBytes, 1, maxMQTTPacketBytes))},
		{name: "mqtt.max_packet_size_authenticated",
			set: withUnit(units.Bytes, capped(&s.MaxPacketBytes, 1, maxMQTTPacketBytes))},
	}...)), ignoredMQTTKeys(t)...)
}

// ignoredMQTTKeys returns the other keys below "mqtt". The last one matches every key.
func ignoredMQTTKeys(t *Listeners) []key {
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

func (o *Options) maxSessionExpiry(s Setting) error {
	if s.Value == "infinity" {
		*o.MQTT.MaxSessionExpiry = mqttNeverExpires
		return nil
	}
	return capped(o.MQTT.MaxSessionExpiry, 0, mqttNeverExpires)(s)
}

// setSubscriptionTTL sets the session expiry in the form of RabbitMQ 3.12 and older, in milliseconds.
func (o *Options) setSubscriptionTTL(s Setting) error {
	var ms int64 = mqttNeverExpires * 1000
	if s.Value != "undefined" && s.Value != "infinity" && withUnit(units.Milliseconds, capped(&ms, 0, ms))(s) != nil {
		return s.errorf("must be a number of milliseconds, a duration such as 7d, undefined or infinity")
	}
	o.subscriptionTTL = new(uint32((ms + 999) / 1000))
	return nil
}

// finishMQTT combines the MQTT keys, and decides which listeners open. It must run after ssl_options is complete.
func (l *loader) finishMQTT() {
	o, t := l.options, &l.options.Listen.MQTT
	if o.subscriptionTTL != nil && !l.isSet("mqtt.max_session_expiry_interval_seconds") {
		o.MQTT.MaxSessionExpiry = o.subscriptionTTL
	}
	if o.mqttClientID.From != "" {
		o.MQTT.CertificateClientID = new(o.mqttClientID)
	}
	if s := &o.MQTT; s.AnonymousUser != "" || s.AnonymousPassword != "" { // RabbitMQ 3's default_user and default_pass
		s.AnonymousUser, s.AnonymousPassword = cmp.Or(s.AnonymousUser, "guest"), cmp.Or(s.AnonymousPassword, "guest")
	}
	l.finishPluginListeners(t, MQTTPlugin, "mqtt", "1883")
	l.checkPluginTLS(&t.TLS, "mqtt.listeners.ssl", "ssl_options", o.TLS)
	l.finishWebSocket(&o.Listen.WebMQTT, &o.WebMQTT.TLS, WebMQTTPlugin, "web_mqtt", 15675, 15676)
	if t.invalid {
		t.TCP, t.TLS, o.Listen.WebMQTT.TCP, o.Listen.WebMQTT.TLS = nil, nil, nil, nil
	}
}

// mqttValues returns the settings by their names in RabbitMQ's application rabbitmq_mqtt.
func (o *Options) mqttValues() Values {
	s := &o.MQTT
	v := o.Listen.MQTT.pluginValues(&s.Sockets, s.MaxConnections)
	v["allow_anonymous"], v["ssl_cert_login"] = !s.RefuseAnonymous, s.CertificateLogin
	v["disconnect_on_unauthorized"], v["login_timeout"] = !s.StayConnected, durationOrInfinity(s.LoginTimeout)
	v["ignore_colons_in_username"] = s.IgnoreColons
	v["vhost"], v["exchange"], v["sparkplug"], v["strict_topics"] = s.VHost, s.Exchange, s.Sparkplug, s.StrictTopics
	v["prefetch"] = o.unlessZero(s.Prefetch, "mqtt.prefetch")
	v["mailbox_soft_limit"], v["topic_alias_maximum"] = max(s.MailboxLimit, 0), max(s.TopicAliasMaximum, 0)
	v["max_subscriptions_per_vhost"] = s.MaxSubscriptionsPerVHost
	v["max_subscriptions"], v["max_retained_messages"] = s.MaxSubscriptions, s.MaxRetainedMessages
	v["max_retained_bytes"], v["max_session_expiry_interval_seconds"] = s.MaxRetainedBytes, *s.MaxSessionExpiry
	v["max_packet_size_unauthenticated"], v["max_session_bytes"] = s.MaxConnectBytes, s.MaxSessionBytes
	if s.MaxPacketBytes != 0 {
		v["max_packet_size_authenticated"] = s.MaxPacketBytes
	}
	if s.QuorumQueues {
		v["durable_queue_type"] = "quorum"
	}
	if o.mqttClientID.From != "" {
		v["ssl_cert_client_id_from"] = o.mqttClientID.From
	}
	return v
}
