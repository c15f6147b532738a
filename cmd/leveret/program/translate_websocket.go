package program

import (
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// webSocketOptions translates the settings of a WebSocket plugin. mqttOptions says why the listeners are optional.
func webSocketOptions(o config.Options, w config.WebSocket, plugin string) server.WebSocket {
	return server.WebSocket{
		Listeners:      listeners(w.TCP, w.TLS),
		Disabled:       !config.PluginEnabled(o.Plugins, plugin),
		Optional:       true,
		TLS:            server.TLS(w.Certificate),
		Sockets:        pluginSockets(w.PluginListeners),
		MaxConnections: w.MaxConnections,
		Path:           w.Path,
		AllowOrigins:   w.AllowOrigins,
	}
}
