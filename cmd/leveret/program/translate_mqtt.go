package program

import (
	"cmp"
	"math"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// mqttOptions translates the settings of MQTT. Its listeners are optional, because earlier releases ignored the plugin,
// so several nodes on one host may list it without own ports. That also holds for STOMP and the WebSocket plugins.
func mqttOptions(o config.Options) server.MQTT {
	t := o.MQTT
	user, password := o.MQTTAnonymous()
	m := server.MQTT{
		Listeners:      listeners(t.TCP, t.TLS),
		Disabled:       !config.PluginEnabled(o.Plugins, config.MQTTPlugin),
		Optional:       true,
		Sockets:        pluginSockets(t.PluginListeners),
		MaxConnections: t.MaxConnections,

		RefuseAnonymous: user == "", AnonymousUser: user, AnonymousPassword: password,
		CertificateLogin: t.CertificateLogin,
		IgnoreColons:     t.IgnoreColons,
		StayConnected:    !t.DisconnectUnauthorized,
		LoginTimeout:     cmp.Or(t.LoginTimeout, noTimeout),

		VHost: t.VHost, Exchange: t.Exchange,
		StrictTopics: t.StrictTopics, Sparkplug: t.Sparkplug, QuorumQueues: t.QuorumQueues,

		Prefetch:            uint16(cmp.Or(t.Prefetch, math.MaxUint16)),
		MailboxLimit:        cmp.Or(t.MailboxLimit, -1),
		TopicAliasMaximum:   cmp.Or(t.TopicAliasMaximum, -1),
		MaxSubscriptions:    t.MaxSubscriptions,
		MaxRetainedMessages: t.MaxRetained, MaxRetainedBytes: int64(min(t.MaxRetainedBytes, math.MaxInt64)),
		MaxSessionExpiry: new(t.MaxSessionExpiry),
		MaxConnectBytes:  t.MaxConnectBytes, MaxPacketBytes: t.MaxPacketBytes,
	}
	if t.ClientIDFrom != "" {
		m.CertificateClientID = &amqp.CertificateName{From: t.ClientIDFrom, SANType: t.SANType, SANIndex: t.SANIndex}
	}
	return m
}
