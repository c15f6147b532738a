package config

import (
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// This file has the settings of the stream protocol. Earlier releases ignored the plugin and all its
// keys, so no value of these keys may prevent the node from starting.

// The plugins that enable the stream protocol. The second depends on the first.
const (
	StreamPlugin           = "rabbitmq_stream"
	StreamManagementPlugin = "rabbitmq_stream_management"
)

// Stream configures the stream protocol.
type Stream struct {
	// TCP and TLS hold HOST:PORT of each listener. They open only if the plugin is enabled.
	TCP, TLS []string

	AdvertisedHost, AdvertisedTLSHost string // "" means the default
	AdvertisedPort, AdvertisedTLSPort int    // 0 means the listener's port

	FrameMax       uint32        // 0 means no limit
	Heartbeat      time.Duration // 0 disables heartbeats
	MaxConnections int           // 0 means no limit
	ProxyProtocol  bool

	NoDelay, KeepAlive        bool
	Linger                    bool
	LingerTimeout             int // seconds
	SendBuffer, ReceiveBuffer int // 0 means the system default
	SendTimeout               time.Duration
	TOS, Priority             int
	DontRoute                 bool
}

func defaultStream() Stream {
	return Stream{FrameMax: 1 << 20, Heartbeat: time.Minute, NoDelay: true, KeepAlive: true}
}

const defaultStreamListener = "[::]:5552"

// minStreamFrameMax leaves room for a login with an OAuth 2.0 token.
const minStreamFrameMax = 8192

func streamKeys(t *Stream) []key {
	const socket = "stream.tcp_listen_options."
	return append(lenient([]key{
		{name: "stream.listeners.tcp", set: emptyList(&t.TCP)},
		{name: "stream.listeners.tcp.$name", set: listener(&t.TCP)},
		{name: "stream.listeners.ssl", set: emptyList(&t.TLS)},
		{name: "stream.listeners.ssl.$name", set: listener(&t.TLS)},
		{name: "stream.advertised_host", set: hostName(&t.AdvertisedHost)},
		{name: "stream.advertised_tls_host", set: hostName(&t.AdvertisedTLSHost)},
		{name: "stream.advertised_port", set: integer(&t.AdvertisedPort, 1, math.MaxUint16)},
		{name: "stream.advertised_tls_port", set: integer(&t.AdvertisedTLSPort, 1, math.MaxUint16)},
		{name: "stream.frame_max", set: t.frameMax},
		{name: "stream.heartbeat", set: t.heartbeat},
		{name: "stream.max_connections", set: limitOrUnlimited(&t.MaxConnections)},
		{name: "stream.proxy_protocol", set: boolean(&t.ProxyProtocol)},
		{name: socket + "nodelay", set: boolean(&t.NoDelay)},
		{name: socket + "keepalive", set: boolean(&t.KeepAlive)},
		{name: socket + "sndbuf", set: integer(&t.SendBuffer, 0, math.MaxInt32)},
		{name: socket + "recbuf", set: integer(&t.ReceiveBuffer, 0, math.MaxInt32)},
		{name: socket + "linger.on", set: boolean(&t.Linger)},
		{name: socket + "linger.timeout", set: integer(&t.LingerTimeout, 0, math.MaxInt32)},
		{name: socket + "send_timeout", set: linuxOnly(milliseconds(&t.SendTimeout))},
		{name: socket + "tos", set: linuxOnly(integer(&t.TOS, 0, math.MaxUint8))},
		{name: socket + "priority", set: linuxOnly(integer(&t.Priority, 0, 6))},
		{name: socket + "dontroute", set: linuxOnly(boolean(&t.DontRoute))},
	}...), ignoredStreamKeys()...)
}

// ignoredStreamKeys returns the other keys below "stream". The last one matches every key.
func ignoredStreamKeys() []key {
	const socket = "stream.tcp_listen_options"
	return slices.Concat(
		internal("it tunes Erlang's socket driver", socket, socket+".{buffer,delay_send,exit_on_close,fd,port}",
			socket+".{high_msgq_watermark,high_watermark,low_msgq_watermark,low_watermark}"),
		internal("it tunes Erlang's processes, garbage collector or compiler", "stream.num_acceptors.{ssl,tcp}"),
		internal("every listener has the largest backlog that the operating system allows", socket+".backlog"),
		internal("a connection is always closed after a send timeout", socket+".send_timeout_close"),
		internal("Leveret limits a stream publisher by its unconfirmed bytes, and not by credits",
			"stream.{initial_credits,credits_required_for_unblocking}"),
		internal("a stream client logs in with its certificate if auth_mechanisms lists EXTERNAL",
			"stream.ssl_cert_login"),
		internal("streams are replicated through the inter-node port",
			"stream.replication.{address_family,port_range.min,port_range.max}"),
		internal("Leveret always reads a stream in large blocks", "stream.{read_ahead,read_ahead_limit}"),
		missing("all queues and streams are stored in the data directory; set RABBITMQ_MNESIA_DIR to move it",
			"stream.data_dir"),
		missing("Leveret does not know this setting of the stream plugin; check its spelling", "stream.*"),
	)
}

func isStreamListenerKey(name string) bool { return strings.HasPrefix(name, "stream.listeners.") }

// hostName accepts a host name or an IP address, without a port.
func hostName(at *string) setter {
	return func(s Setting) error {
		host := strings.Trim(s.Value, "[]")
		_, err := netip.ParseAddr(host)
		if host == "" || len(host) > 255 || err != nil && strings.ContainsAny(host, ":/@ \t") {
			return s.errorf("must be a host name or an IP address, without a port")
		}
		*at = host
		return nil
	}
}

func (t *Stream) frameMax(s Setting) error {
	var n uint64
	if frameSize(&n)(s) != nil || n != 0 && n < minStreamFrameMax || n > math.MaxInt32 {
		return s.errorf("must be 0, or a size from %d to %d bytes", minStreamFrameMax, math.MaxInt32)
	}
	t.FrameMax = uint32(n)
	return nil
}

func (t *Stream) heartbeat(s Setting) error {
	var n int
	err := integer(&n, 0, math.MaxUint16)(s)
	if err == nil {
		t.Heartbeat = time.Duration(n) * time.Second
	}
	return err
}

// PluginEnabled reports whether the list of enabled plugins contains name, or a plugin that depends on
// it.
func PluginEnabled(plugins []string, name string) bool {
	return slices.Contains(plugins, name) || name == StreamPlugin && slices.Contains(plugins, StreamManagementPlugin)
}

// finishStream decides which stream listeners open. It must run after ssl_options is complete.
func (l *loader) finishStream() {
	o, t := l.options, &l.options.Stream
	enabled := PluginEnabled(o.Plugins, StreamPlugin)
	if !enabled && len(t.TCP)+len(t.TLS) > 0 {
		l.warn("stream.listeners has no effect until the plugin %s is enabled", StreamPlugin)
	}
	// An invalid or misspelled listener must not open the default one, which might expose a port that
	// the operator meant to restrict.
	if !slices.ContainsFunc(o.Settings, func(s Setting) bool {
		return isStreamListenerKey(s.Key) && !strings.HasPrefix(s.Key, "stream.listeners.ssl")
	}) {
		t.TCP = []string{defaultStreamListener}
		if enabled && !slices.ContainsFunc(o.Listen.TCP, isAllInterfaces) {
			l.warn("the plugin %s opens port 5552 without TLS on all interfaces, although no AMQP listener is "+
				"that open; set stream.listeners.tcp.default to an address, or stream.listeners.tcp = none", StreamPlugin)
		}
	}
	if len(t.TLS) > 0 && len(o.Listen.TLS) == 0 { // otherwise an error in ssl_options has always been fatal
		before := len(l.errs)
		l.checkTLS("ssl_options", o.TLS)
		for _, err := range l.errs[before:] {
			l.problem("configuration", "stream.listeners.ssl is ignored: "+err.Error(), "correct ssl_options")
			t.TLS = nil
		}
		l.errs = l.errs[:before]
	}
}

func isAllInterfaces(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // the listener's setter has validated addr
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

// values returns the settings by their names in RabbitMQ's application rabbitmq_stream.
func (t *Stream) values() Values {
	return Values{"tcp_listeners": t.TCP, "ssl_listeners": t.TLS, "frame_max": t.FrameMax,
		"heartbeat": int(t.Heartbeat.Seconds()), "max_connections": limitOrInfinity(t.MaxConnections),
		"advertised_host": t.AdvertisedHost, "advertised_port": t.AdvertisedPort,
		"advertised_tls_host": t.AdvertisedTLSHost, "advertised_tls_port": t.AdvertisedTLSPort,
		"proxy_protocol": t.ProxyProtocol,
		"tcp_listen_options": Values{"keepalive": t.KeepAlive, "nodelay": t.NoDelay,
			"linger": Values{"on": t.Linger, "timeout": t.LingerTimeout}}}
}
