package config

import (
	"math"
	"slices"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// The plugins that enable STOMP. The second depends on the first.
const (
	STOMPPlugin    = "rabbitmq_stomp"
	WebSTOMPPlugin = "rabbitmq_web_stomp"
)

func stompKeys(s *server.STOMP, t *Listeners, web *WebSocket) []key {
	return slices.Concat(
		keepClosed(&t.invalid, append(t.pluginKeys("stomp.", &s.Sockets, &s.MaxConnections), []key{
			{name: "stomp.default_user", set: anyString(&s.AnonymousUser)},
			{name: "stomp.default_pass", set: anyString(&s.AnonymousPassword)},
			{name: "stomp.ssl_cert_login", set: boolean(&s.CertificateLogin)},
			{name: "stomp.implicit_connect", set: boolean(&s.ImplicitConnect)},
			{name: "stomp.login_timeout", set: timeout(&s.LoginTimeout)},
			{name: "stomp.hide_server_info", set: boolean(&s.HideServerInfo)},
			{name: "stomp.default_vhost", set: nonEmptyString(&s.VHost)},
			{name: "stomp.default_topic_exchange", set: nonEmptyString(&s.TopicExchange)},
			{name: "stomp.default_nack_requeue", set: negated(&s.NackDiscards)},
			{name: "stomp.max_frame_size",
				set: withUnit(units.Bytes, capped(&s.MaxFrameBytes, 1, math.MaxInt32))},
		}...)),
		keepClosed(&web.invalid, []key{
			{name: "web_stomp.port", set: port(&web.ports.Port)}, // web_stomp.tcp.port is applied later, and wins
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
	o, t := l.options, &l.options.Listen.STOMP
	if o.Protocol.Anonymous.Off && !l.isSet("stomp.default_user") && !l.isSet("stomp.default_pass") {
		o.STOMP.AnonymousUser = "" // the operator expects that every client needs credentials
	}
	o.STOMP.RefuseAnonymous = o.STOMP.AnonymousUser == ""
	l.finishPluginListeners(t, STOMPPlugin, "stomp", "61613")
	l.checkPluginTLS(&t.TLS, "stomp.listeners.ssl", "ssl_options", o.TLS)
	l.finishWebSocket(&o.Listen.WebSTOMP, &o.WebSTOMP.TLS, WebSTOMPPlugin, "web_stomp", 15674, 15673)
	if t.invalid {
		t.TCP, t.TLS, o.Listen.WebSTOMP.TCP, o.Listen.WebSTOMP.TLS = nil, nil, nil, nil
	}
}

// stompValues returns the settings by their names in RabbitMQ's application rabbitmq_stomp.
func (o *Options) stompValues() Values {
	s := &o.STOMP
	v := o.Listen.STOMP.pluginValues(&s.Sockets, s.MaxConnections)
	v["default_user"], v["ssl_cert_login"] = Values{"login": s.AnonymousUser}, s.CertificateLogin
	v["implicit_connect"], v["login_timeout"] = s.ImplicitConnect, durationOrInfinity(s.LoginTimeout)
	v["default_vhost"], v["default_topic_exchange"] = s.VHost, s.TopicExchange
	v["default_nack_requeue"] = !s.NackDiscards
	v["hide_server_info"], v["max_frame_size"] = s.HideServerInfo, s.MaxFrameBytes
	return v
}

// webSTOMPValues returns the settings by their names in RabbitMQ's application rabbitmq_web_stomp.
func (o *Options) webSTOMPValues() Values {
	v := o.Listen.WebSTOMP.values(&o.WebSTOMP)
	v["use_http_auth"], v["ws_frame"] = o.STOMP.WebHTTPAuth, "text"
	if o.STOMP.WebBinaryFrames {
		v["ws_frame"] = "binary"
	}
	return v
}
