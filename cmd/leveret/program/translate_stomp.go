package program

import (
	"cmp"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// stompOptions translates the settings of STOMP. mqttOptions says why the listeners are optional.
func stompOptions(o config.Options) server.STOMP {
	t := o.STOMP
	return server.STOMP{
		Listeners:      listeners(t.TCP, t.TLS),
		Disabled:       !config.PluginEnabled(o.Plugins, config.STOMPPlugin),
		Optional:       true,
		Sockets:        pluginSockets(t.PluginListeners),
		MaxConnections: t.MaxConnections,

		RefuseAnonymous: t.DefaultUser == "", AnonymousUser: t.DefaultUser, AnonymousPassword: t.DefaultPassword,
		ImplicitConnect:  t.ImplicitConnect,
		CertificateLogin: t.CertificateLogin,
		LoginTimeout:     cmp.Or(t.LoginTimeout, noTimeout),
		HideServerInfo:   t.HideServerInfo,

		VHost: t.VHost, TopicExchange: t.TopicExchange,
		NackDiscards:    !t.NackRequeue,
		MaxFrameBytes:   t.MaxFrameBytes,
		WebBinaryFrames: t.BinaryFrames, WebHTTPAuth: t.HTTPAuth,
	}
}
