package config

import (
	"math"
	"slices"
	"time"
)

// The plugins that enable STOMP. The second depends on the first.
const (
	STOMPPlugin    = "rabbitmq_stomp"
	WebSTOMPPlugin = "rabbitmq_web_stomp"
)

// STOMP configures STOMP. All settings except the listeners and ImplicitConnect also apply to Web STOMP.
type STOMP struct {
	PluginListeners
	DefaultUser, DefaultPassword string // for clients without credentials; an empty user refuses them
	CertificateLogin             bool
	ImplicitConnect              bool
	LoginTimeout                 time.Duration // 0 means no limit
	HideServerInfo               bool

	VHost, TopicExchange string
	NackRequeue          bool
	MaxFrameBytes        int

	// The settings that only Web STOMP has.
	BinaryFrames, HTTPAuth bool

	invalid bool // see keepClosed
}

func defaultSTOMP() STOMP {
	return STOMP{PluginListeners: defaultPluginListeners(), DefaultUser: "guest", DefaultPassword: "guest",
		LoginTimeout: 10 * time.Second, VHost: "/", TopicExchange: "amq.topic", NackRequeue: true,
		MaxFrameBytes: 4 << 20}
}

func stompKeys(t *STOMP, web *WebSocket) []key {
	return slices.Concat(
		keepClosed(&t.invalid, append(t.socketKeys("stomp"), []key{
			{name: "stomp.default_user", set: anyString(&t.DefaultUser)},
			{name: "stomp.default_pass", set: anyString(&t.DefaultPassword)},
			{name: "stomp.ssl_cert_login", set: boolean(&t.CertificateLogin)},
			{name: "stomp.implicit_connect", set: boolean(&t.ImplicitConnect)},
			{name: "stomp.login_timeout", set: milliseconds(&t.LoginTimeout)},
			{name: "stomp.hide_server_info", set: boolean(&t.HideServerInfo)},
			{name: "stomp.default_vhost", set: nonEmptyString(&t.VHost)},
			{name: "stomp.default_topic_exchange", set: nonEmptyString(&t.TopicExchange)},
			{name: "stomp.default_nack_requeue", set: boolean(&t.NackRequeue)},
			{name: "stomp.max_frame_size", set: capped(&t.MaxFrameBytes, 1, math.MaxInt32)},
		}...)),
		keepClosed(&web.invalid, []key{
			{name: "web_stomp.port", set: port(&web.port)}, // web_stomp.tcp.port is applied later, and wins
			{name: "web_stomp.ws_frame", set: boolChoice(&t.BinaryFrames, "binary", "text")},
			{name: "web_stomp.use_http_auth", set: boolean(&t.HTTPAuth)},
		}),
		ignoredSocketKeys("stomp"),
		harmlessWith(missing("Leveret always sends a line feed after a frame", "stomp.trailing_lf"), "true"),
		unknownPluginKeys("STOMP", "stomp", &t.invalid),
	)
}

// finishSTOMP decides which STOMP and Web STOMP listeners open. It must run after ssl_options is complete.
func (l *loader) finishSTOMP() {
	o, t := l.options, &l.options.STOMP
	if o.Login.AnonymousDisabled() && !l.isSet("stomp.default_user") && !l.isSet("stomp.default_pass") {
		t.DefaultUser = "" // the operator expects that every client needs credentials
	}
	l.finishPluginListeners(&t.PluginListeners, STOMPPlugin, "stomp", "61613")
	l.checkPluginTLS(&t.TLS, "stomp.listeners.ssl", "ssl_options", o.TLS)
	l.finishWebSocket(&o.WebSTOMP, WebSTOMPPlugin, "web_stomp", 15674, 15673)
	if t.invalid {
		t.TCP, t.TLS, o.WebSTOMP.TCP, o.WebSTOMP.TLS = nil, nil, nil, nil
	}
}

// values returns the settings by their names in RabbitMQ's application rabbitmq_stomp.
func (t *STOMP) values() Values {
	v := t.socketValues()
	v["default_user"], v["ssl_cert_login"] = Values{"login": t.DefaultUser}, t.CertificateLogin
	v["implicit_connect"], v["login_timeout"] = t.ImplicitConnect, durationOrInfinity(t.LoginTimeout)
	v["default_vhost"], v["default_topic_exchange"] = t.VHost, t.TopicExchange
	v["default_nack_requeue"] = t.NackRequeue
	v["hide_server_info"], v["max_frame_size"] = t.HideServerInfo, t.MaxFrameBytes
	return v
}

// webSTOMPValues returns the settings by their names in RabbitMQ's application rabbitmq_web_stomp.
func (o *Options) webSTOMPValues() Values {
	v := o.WebSTOMP.values()
	v["use_http_auth"], v["ws_frame"] = o.STOMP.HTTPAuth, "text"
	if o.STOMP.BinaryFrames {
		v["ws_frame"] = "binary"
	}
	return v
}
