package config

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/server"
)

// WebSocket holds the addresses of Web MQTT or Web STOMP.
type WebSocket struct {
	Listeners
	ports Ports // finishWebSocket turns them into Listeners
}

// keys returns the keys below prefix, which is "web_mqtt" or "web_stomp". The last one matches every key.
func (w *WebSocket) keys(prefix string, s *server.WebSocket) []key {
	p := prefix + "."
	return slices.Concat(
		keepClosed(&w.invalid, append([]key{
			{name: p + "tcp.ip", set: ip(&w.ports.IP)},
			{name: p + "tcp.port", set: port(&w.ports.Port)},
			{name: p + "tcp.listener", set: soleListener(&w.TCP)},
			{name: p + "ssl.ip", set: ip(&w.ports.TLSIP)},
			{name: p + "ssl.port", set: port(&w.ports.TLSPort)},
			{name: p + "ssl.listener", set: soleListener(&w.TLS)},
			{name: p + "ws_path", set: urlPath(&s.Path)},
			{name: p + "allow_origins", set: emptyList(&s.AllowOrigins)},
			{name: p + "allow_origins.$name", set: stringList(&s.AllowOrigins)},
			{name: p + "max_connections", set: limitOrUnlimited(&s.MaxConnections)},
			{name: p + "proxy_protocol", set: boolean(&s.Sockets.Proxy)},
		}, listenerTLSKeys(p+"ssl", &s.TLS)...)),
		internal(erlangProcesses, p+"num_acceptors.{ssl,tcp}"),
		internal(largestBacklog, p+"{ssl,tcp}.backlog"),
		internal("it tunes RabbitMQ's count of file descriptors", p+"use_file_handle_cache"),
		internal("the HTTP request that opens a WebSocket has a fixed size limit, and the login timeout applies to it",
			p+"cowboy_opts.*"),
		harmlessWith(missing("Leveret does not compress WebSocket messages", p+"ws_opts.compress"), "false"),
		internal("the keep-alive interval of MQTT or the heart-beats of STOMP detect a lost client",
			p+"ws_opts.idle_timeout"),
		internal("Leveret never buffers a WebSocket frame; the size limits of MQTT packets and STOMP frames apply",
			p+"ws_opts.max_frame_size"),
		unknownPluginKeys("WebSocket", prefix, &w.invalid),
	)
}

// soleListener accepts none, PORT or IP:PORT. Either way, the list is no longer nil.
func soleListener(at *[]string) setter {
	return func(s Setting) error {
		if s.Value == "none" {
			return emptyList(at)(s)
		}
		return listener(at)(s)
	}
}

func urlPath(at *string) setter {
	return func(s Setting) error {
		if !strings.HasPrefix(s.Value, "/") || strings.ContainsAny(s.Value, "?# ") {
			return s.errorf("must be a URL path such as /ws")
		}
		*at = s.Value
		return nil
	}
}

// finishWebSocket decides which listeners of a WebSocket plugin open. As in RabbitMQ, the listener without TLS stays
// open beside the one with TLS. It must run after ssl_options is complete.
func (l *loader) finishWebSocket(w *WebSocket, c *server.TLS, plugin, prefix string, usual, usualTLS int) {
	o := l.options
	address := func(ip string, port, usual int) []string {
		if port == portUnset {
			port = usual
		}
		return []string{net.JoinHostPort(cmp.Or(ip, "::"), strconv.Itoa(port))}
	}
	if w.TLS == nil && (w.ports.TLSPort != portUnset || c.CertFile != "") {
		w.TLS = address(w.ports.TLSIP, w.ports.TLSPort, usualTLS)
	}
	configured := w.TCP != nil || w.ports.IP != "" || w.ports.Port != portUnset
	switch enabled := PluginEnabled(o.Plugins, plugin); {
	case !enabled && (len(w.TCP)+len(w.TLS) > 0 || w.ports.Port != portUnset):
		l.warn("%s has no effect until the plugin %s is enabled", prefix+".*", plugin)
	case enabled && !configured && !slices.ContainsFunc(o.Listen.TCP, isAllInterfaces):
		l.warn("the plugin %s opens port %d without TLS on all interfaces, although no AMQP listener is "+
			"that open; set %s.tcp.ip, or %[3]s.tcp.listener = none", plugin, usual, prefix)
	}
	if w.TCP == nil {
		w.TCP = address(w.ports.IP, w.ports.Port, usual)
	}
	source := prefix + ".ssl"
	c.KeyFile = cmp.Or(c.KeyFile, c.CertFile)
	l.requireCertificates(c, source)
	if c.CertFile == "" && !c.VerifyPeer { // a listener that verifies clients must name its own certificate
		l.inherits = append(l.inherits, scopeOf(source+"."))
		*c, source = inheritTLS(*c, o.TLS), "ssl_options"
	}
	l.checkPluginTLS(&w.TLS, prefix+".ssl", source, *c)
	if w.invalid {
		w.TCP, w.TLS = nil, nil
	}
}

// values returns the settings for rabbitmqctl environment.
func (w *WebSocket) values(s *server.WebSocket) Values {
	v := Values{"tcp_config": Values{}, "ssl_config": Values{}, "ws_path": s.Path, "allow_origins": s.AllowOrigins,
		"max_connections": limitOrInfinity(s.MaxConnections), "proxy_protocol": s.Sockets.Proxy}
	split := func(addr string) (string, int) {
		ip, service, _ := net.SplitHostPort(addr) // the setters have validated addr
		port, _ := strconv.Atoi(service)
		return ip, port
	}
	if len(w.TCP) > 0 {
		ip, port := split(w.TCP[0])
		v["tcp_config"] = Values{"ip": ip, "port": port}
	}
	if len(w.TLS) > 0 {
		ip, port := split(w.TLS[0])
		v["ssl_config"] = tlsValues(&s.TLS, ip, port)
	}
	return v
}
