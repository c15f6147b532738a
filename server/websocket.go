package server

import (
	"cmp"
	"context"
	"strings"

	"github.com/leveretmq/leveret/frontend"
)

// WebSocket configures the listeners of MQTT or STOMP over WebSocket. The zero value opens none. The settings of the
// protocol itself are those of Options.MQTT or Options.STOMP, which need no listeners for that.
type WebSocket struct {
	// Listeners lists the addresses for WebSocket clients. RabbitMQ uses port 15675 for MQTT and 15674 for STOMP.
	Listeners []Listener
	// Disabled keeps the listeners closed until [Server.EnableWebMQTT] or [Server.EnableWebSTOMP] is called.
	Disabled bool
	// Optional, TLS, Sockets and MaxConnections are like the fields of [Stream].
	Optional       bool
	TLS            TLS
	Sockets        Sockets
	MaxConnections int
	// Path is the path of the WebSocket URL. Empty means "/ws".
	Path string
	// AllowOrigins, if not empty, lists the origins of the web pages that may connect, such as
	// "https://app.example.com". If it is empty, every page may connect, but one from another host needs credentials.
	AllowOrigins []string
}

// webSocketOptions returns the part of w that pluginListeners handles. name is "MQTT" or "STOMP".
func (o *Options) webSocketOptions(w *WebSocket, name string) pluginOptions {
	lower := strings.ToLower(name)
	return pluginOptions{protocol: "http/web-" + lower, secureProtocol: "https/web-" + lower, prefix: "web_" + lower,
		noun: "Web " + name, plugin: "rabbitmq_web_" + lower, webSocket: true,
		listeners: w.Listeners, disabled: w.Disabled, optional: w.Optional, tls: o.tlsOrDefault(w.TLS),
		sockets: w.Sockets, maxConnections: w.MaxConnections}
}

// settings returns the part of w that the front end handles.
func (w *WebSocket) settings() frontend.WebSocket {
	return frontend.WebSocket{Path: cmp.Or(w.Path, "/ws"), AllowOrigins: w.AllowOrigins}
}

// bindWithWebSocket opens the TCP and WebSocket listeners of a protocol at startup. If there are any, it calls create
// for the acceptors that serve them.
func (s *Server) bindWithWebSocket(ctx context.Context, tcp, web *pluginListeners, tcpOptions, webOptions pluginOptions,
	create func() (tcp, web *frontend.Acceptor)) error {
	if len(tcpOptions.listeners)+len(webOptions.listeners) == 0 {
		return nil
	}
	if err := tcp.bind(ctx, s, tcpOptions); err != nil {
		return err
	}
	if err := web.bind(ctx, s, webOptions); err != nil {
		return err
	}
	tcp.acceptor, web.acceptor = create()
	s.frontends.Add(tcp.acceptor, web.acceptor)
	return nil
}

// webSocketURL returns the URL of the first open listener, or "" if there is none.
func (p *pluginListeners) webSocketURL(w *WebSocket) string {
	return p.firstURL("ws", "wss", "", w.settings().Path)
}
