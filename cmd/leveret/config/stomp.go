package config

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// The plugins that enable STOMP. The second depends on the first.
const (
	STOMPPlugin    = "rabbitmq_stomp"
	WebSTOMPPlugin = "rabbitmq_web_stomp"
)

// STOMP configures STOMP. All settings except the listeners and ImplicitConnect also apply to Web STOMP.
type STOMP struct {
	Listeners
	server  server.STOMP // see ApplyProtocols
	invalid bool         // see keepClosed
}

func defaultSTOMP() STOMP {
	return STOMP{server: server.STOMP{AnonymousUser: "guest", AnonymousPassword: "guest",
		LoginTimeout: 10 * time.Second, VHost: "/", TopicExchange: "amq.topic", MaxFrameBytes: 4 << 20}}
}

func stompKeys(t *STOMP, web *WebSocket) []key {
	s := &t.server
	return slices.Concat(
		keepClosed(&t.invalid, append(t.pluginKeys("stomp.", &s.MaxConnections), []key{
			{name: "stomp.default_user", set: anyString(&s.AnonymousUser)},
			{name: "stomp.default_pass", set: anyString(&s.AnonymousPassword)},
			{name: "stomp.ssl_cert_login", set: boolean(&s.CertificateLogin)},
			{name: "stomp.implicit_connect", set: boolean(&s.ImplicitConnect)},
			{name: "stomp.login_timeout", set: milliseconds(&s.LoginTimeout)},
			{name: "stomp.hide_server_info", set: boolean(&s.HideServerInfo)},
			{name: "stomp.default_vhost", set: nonEmptyString(&s.VHost)},
			{name: "stomp.default_topic_exchange", set: nonEmptyString(&s.TopicExchange)},
			{name: "stomp.default_nack_requeue", set: negated(&s.NackDiscards)},
			{name: "stomp.max_frame_size",
				set: withUnit(units.Bytes, capped(&s.MaxFrameBytes, 1, math.MaxInt32))},
		}...)),
		keepClosed(&web.invalid, []key{
			{name: "web_stomp.port", set: port(&web.port)}, // web_stomp.tcp.port is applied later, and wins
			{name: "web_stomp.ws_frame", set: boolChoice(&s.WebBinaryFrames, "binary", "text")},
			{name: "web_stomp.use_http_auth", set: boolean(&s.WebHTTPAuth)},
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
		t.server.AnonymousUser = "" // the operator expects that every client needs credentials
	}
	l.finishPluginListeners(&t.Listeners, STOMPPlugin, "stomp", "61613")
	l.checkPluginTLS(&t.TLS, "stomp.listeners.ssl", "ssl_options", o.TLS)
	l.finishWebSocket(&o.WebSTOMP, WebSTOMPPlugin, "web_stomp", 15674, 15673)
	if t.invalid {
		t.TCP, t.TLS, o.WebSTOMP.TCP, o.WebSTOMP.TLS = nil, nil, nil, nil
	}
}

func (o *Options) serverSTOMP() server.STOMP {
	s := o.STOMP.server
	s.Listeners, s.Sockets = o.STOMP.forServer()
	s.Disabled, s.Optional = !PluginEnabled(o.Plugins, STOMPPlugin), true
	s.RefuseAnonymous, s.LoginTimeout = s.AnonymousUser == "", cmp.Or(s.LoginTimeout, NoTimeout)
	return s
}

// values returns the settings by their names in RabbitMQ's application rabbitmq_stomp.
func (t *STOMP) values() Values {
	s := &t.server
	v := t.pluginValues(s.MaxConnections)
	v["default_user"], v["ssl_cert_login"] = Values{"login": s.AnonymousUser}, s.CertificateLogin
	v["implicit_connect"], v["login_timeout"] = s.ImplicitConnect, durationOrInfinity(s.LoginTimeout)
	v["default_vhost"], v["default_topic_exchange"] = s.VHost, s.TopicExchange
	v["default_nack_requeue"] = !s.NackDiscards
	v["hide_server_info"], v["max_frame_size"] = s.HideServerInfo, s.MaxFrameBytes
	return v
}

// webSTOMPValues returns the settings by their names in RabbitMQ's application rabbitmq_web_stomp.
func (o *Options) webSTOMPValues() Values {
	v := o.WebSTOMP.values()
	v["use_http_auth"], v["ws_frame"] = o.STOMP.server.WebHTTPAuth, "text"
	if o.STOMP.server.WebBinaryFrames {
		v["ws_frame"] = "binary"
	}
	return v
}
