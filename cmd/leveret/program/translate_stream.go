package program

import (
	"cmp"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// streamOptions translates the settings of the stream protocol. Its listeners are optional, because
// earlier releases ignored the plugin, so several nodes on one host may list it without own ports.
func streamOptions(o config.Options) server.Stream {
	t := o.Stream
	s := server.Stream{
		Disabled:       !config.PluginEnabled(o.Plugins, config.StreamPlugin),
		Optional:       true,
		Sockets:        pluginSockets(t.PluginListeners),
		AdvertisedHost: t.AdvertisedHost, AdvertisedPort: t.AdvertisedPort,
		AdvertisedTLSHost: t.AdvertisedTLSHost, AdvertisedTLSPort: t.AdvertisedTLSPort,
		FrameMax:       cmp.Or(int(t.FrameMax), -1),
		Heartbeat:      cmp.Or(t.Heartbeat, -1),
		MaxConnections: t.MaxConnections,
	}
	s.Listeners = listeners(t.TCP, t.TLS)
	return s
}

func pluginSockets(t config.PluginListeners) server.Sockets {
	return server.Sockets{
		Delay: !t.NoDelay, NoKeepAlive: !t.KeepAlive, SendBuffer: t.SendBuffer, ReceiveBuffer: t.ReceiveBuffer,
		Linger: linger(t.Linger, t.LingerTimeout), Proxy: t.ProxyProtocol,
		SendTimeout: t.SendTimeout, TOS: t.TOS, Priority: t.Priority, DontRoute: t.DontRoute,
	}
}
