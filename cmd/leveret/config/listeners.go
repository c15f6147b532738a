package config

import (
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/spelling"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// NoTimeout stands in for a disabled timeout in the options of package server, where 0 selects the default.
const NoTimeout = 365 * 24 * time.Hour

// Listeners holds the listener settings that all protocols have.
type Listeners struct {
	TCP, TLS []string // HOST:PORT of each listener

	sockets server.Sockets
	linger  bool // whether sockets.Linger applies
}

// keys returns the keys below a prefix such as "stream.", which is empty for AMQP.
func (t *Listeners) keys(prefix string) []key {
	s, socket := &t.sockets, prefix+"tcp_listen_options."
	return []key{
		{name: prefix + "listeners.tcp", set: emptyList(&t.TCP)},
		{name: prefix + "listeners.tcp.$name", set: listener(&t.TCP)},
		{name: prefix + "listeners.ssl", set: emptyList(&t.TLS)},
		{name: prefix + "listeners.ssl.$name", set: listener(&t.TLS)},
		{name: prefix + "proxy_protocol", set: boolean(&s.Proxy)},
		{name: socket + "nodelay", set: negated(&s.Delay)},
		{name: socket + "keepalive", set: negated(&s.NoKeepAlive)},
		{name: socket + "sndbuf", set: quantity(&s.SendBuffer, units.Bytes, 0, math.MaxInt32)},
		{name: socket + "recbuf", set: quantity(&s.ReceiveBuffer, units.Bytes, 0, math.MaxInt32)},
		{name: socket + "linger.on", set: boolean(&t.linger)},
		{name: socket + "linger.timeout", set: quantity(&s.Linger, units.Seconds, 0, math.MaxInt32)},
	}
}

// linuxKeys returns the keys of the socket options that work only on Linux.
func (t *Listeners) linuxKeys(prefix string) []key {
	s, socket := &t.sockets, prefix+"tcp_listen_options."
	return []key{
		{name: socket + "send_timeout", set: linuxOnly(milliseconds(&s.SendTimeout))},
		{name: socket + "tos", set: linuxOnly(integer(&s.TOS, 0, math.MaxUint8))},
		{name: socket + "priority", set: linuxOnly(integer(&s.Priority, 0, 6))},
		{name: socket + "dontroute", set: linuxOnly(boolean(&s.DontRoute))},
	}
}

// socketValues returns tcp_listen_options for rabbitmqctl environment.
func (t *Listeners) socketValues() Values {
	return Values{"keepalive": !t.sockets.NoKeepAlive, "nodelay": !t.sockets.Delay,
		"linger": Values{"on": t.linger, "timeout": t.sockets.Linger}}
}

// forServer returns the listeners, those without TLS first, and their socket options.
func (t *Listeners) forServer() (all []server.Listener, sockets server.Sockets) {
	for n, addr := range slices.Concat(t.TCP, t.TLS) {
		all = append(all, server.Listener{Addr: addr, TLS: n >= len(t.TCP)})
	}
	if sockets = t.sockets; !t.linger {
		sockets.Linger = -1
	}
	return all, sockets
}

// allListeners returns the listeners of every messaging protocol.
func (o *Options) allListeners() []*Listeners {
	return []*Listeners{&o.Listen.Listeners, &o.Stream.Listeners, &o.Kafka.Listeners, &o.MQTT.Listeners,
		&o.WebMQTT.Listeners, &o.STOMP.Listeners, &o.WebSTOMP.Listeners}
}

// ApplyProtocols sets the listeners of all messaging protocols in so, and the settings of all except AMQP 0-9-1.
//
// The keys of a protocol write into its struct of package server, so a plain setting needs no code here. The methods
// that this one calls add what depends on other keys or on Plugins, which changes at run time. They also replace each 0
// that means "no limit" in the configuration, because the server would take it for the default.
//
// The listeners of plugins are optional: earlier releases ignored the plugins, so several nodes on one host may list
// them without own ports, and a port that is in use must not keep a node from serving its other clients.
func (o *Options) ApplyProtocols(so *server.Options) {
	so.Listeners, so.Sockets = o.Listen.forServer()
	so.AMQP10, so.Stream, so.Kafka = o.AMQP10.server, o.serverStream(), o.serverKafka()
	so.MQTT, so.WebMQTT = o.serverMQTT(), o.serverWebSocket(&o.WebMQTT, WebMQTTPlugin)
	so.STOMP, so.WebSTOMP = o.serverSTOMP(), o.serverWebSocket(&o.WebSTOMP, WebSTOMPPlugin)
}

// pluginKeys returns the listener keys of a plugin, below a prefix such as "stream.".
func (t *Listeners) pluginKeys(prefix string, maxConnections *int) []key {
	return slices.Concat(t.keys(prefix), t.linuxKeys(prefix),
		[]key{{name: prefix + "max_connections", set: limitOrUnlimited(maxConnections)}})
}

// The reasons that the listeners of all plugins share.
const (
	erlangProcesses = "it tunes Erlang's processes, garbage collector or compiler"
	largestBacklog  = "every listener has the largest backlog that the operating system allows"
)

// ignoredSocketKeys returns the listener keys below prefix that have no effect.
func ignoredSocketKeys(prefix string) []key {
	socket := prefix + ".tcp_listen_options"
	return slices.Concat(
		internal("it tunes Erlang's socket driver", socket, socket+".{buffer,delay_send,exit_on_close,fd,port}",
			socket+".{high_msgq_watermark,high_watermark,low_msgq_watermark,low_watermark}"),
		internal(erlangProcesses, prefix+".num_acceptors.{ssl,tcp}"),
		internal(largestBacklog, socket+".backlog"),
		internal("a connection is always closed after a send timeout", socket+".send_timeout_close"),
	)
}

// keepClosed marks the keys of a plugin that earlier releases ignored, so that no value may prevent the node from
// starting. An invalid value sets *invalid, and the plugin then opens no listener. The default must not apply instead,
// because it may allow what the operator meant to forbid, such as anonymous clients.
func keepClosed(invalid *bool, keys []key) []key {
	for n := range keys {
		keys[n].lenient, keys[n].invalid = true, invalid
	}
	return keys
}

const listenersClosed scope = "the plugin's listeners stay closed" // see key.invalid

// catchMisspellings marks the key that matches all unknown keys of a protocol. A setting that resembles one of
// accessKeys then sets *invalid, like an invalid value. consequence says what follows from that.
func catchMisspellings(invalid *bool, consequence scope, keys []key) []key {
	keys[0].invalid, keys[0].closes = invalid, consequence
	return keys
}

// unknownPluginKeys returns the key that matches all other keys below a plugin's prefix.
func unknownPluginKeys(plugin, prefix string, invalid *bool) []key {
	return catchMisspellings(invalid, listenersClosed,
		missing("Leveret does not know this setting of the "+plugin+" plugin; check its spelling", prefix+".*"))
}

// accessKeys are the keys that decide who can connect and what a client can reach, without the protocol's prefix. All
// protocols share the list, because an operator may also borrow the key of another protocol.
var accessKeys = []string{
	"allow_anonymous", "default_user", "default_pass", "use_http_auth", "vhost", "default_vhost", "exchange",
	"default_topic_exchange", "ssl_cert_login", "ssl_cert_client_id_from", "ssl_cert_login_san_type",
	"ssl_cert_login_san_index", "listeners", "tcp_listeners", "proxy_protocol", "max_connections", "allow_origins",
	"tcp.ip", "tcp.port", "tcp.listener", "ssl.ip", "ssl.listener", "ssl.verify", "ssl.fail_if_no_peer_cert",
	"ssl.cacertfile", "ssl.crl_check", "ssl.versions", "ssl.ciphers",
	// Likely guesses that are too far from the right key:
	"anonymous", "anonymous_login_user", "default_username", "default_password", "ssl.verify_peer",
}

// resemblesAccessKey reports whether an unknown key, or its first words, are a near miss of one of accessKeys.
func resemblesAccessKey(name string) bool {
	words := splitKey(name)[1:]
	for n := range words {
		if isNearMiss(strings.Join(words[:n+1], "."), accessKeys...) {
			return true
		}
	}
	return false
}

func isNearMiss(name string, of ...string) bool {
	return slices.ContainsFunc(of, func(known string) bool {
		limit := max(2, len(known)/5)
		return spelling.Distance(strings.ToLower(name), known, limit) <= limit
	})
}

// misspelled reports a near miss of a key that restricts access.
func (l *loader) misspelled(t keyTable, s Setting, closes scope) {
	l.unprotected(closes, s.Origin, s.Key+" is unknown, but resembles a key that restricts access",
		"check its spelling, or remove the setting"+t.hintFor(s))
}

// checkPluginTLS drops the TLS listeners of a plugin if the TLS options below source are unusable. The node still
// starts, as it did when it ignored the plugin. listenerKey names the listeners in the report.
func (l *loader) checkPluginTLS(listeners *[]string, listenerKey, source string, t TLS) {
	if len(*listeners) == 0 || source == "ssl_options" && len(l.options.Listen.TLS) > 0 {
		return // an error in the options of the AMQP listeners is fatal
	}
	before, sameText := len(l.errs), func(a, b error) bool { return a.Error() == b.Error() }
	l.checkTLS(source, t)
	if source != "ssl_options" {
		l.checkCiphers(&t, source)
	}
	for _, err := range slices.CompactFunc(l.errs[before:], sameText) { // one file may hold the certificate and its key
		l.problem("configuration", listenerKey+" is ignored: "+err.Error(), "correct "+source)
		*listeners = nil
	}
	l.errs = l.errs[:before]
}

// hostName accepts a host name or an IP address, without a port.
func hostName(at *string) setter {
	return func(s Setting) error {
		host := strings.Trim(s.Value, "[]")
		_, err := netip.ParseAddr(host)
		if host == "" || len(host) > 255 || err != nil && strings.ContainsAny(host, ":/@ \t\"'") {
			return s.errorf("must be a host name or an IP address, without a port or quotes")
		}
		*at = host
		return nil
	}
}

// finishPluginListeners adds the default listener on port, unless the configuration mentions a listener
// without TLS.
func (l *loader) finishPluginListeners(t *Listeners, plugin, prefix, port string) {
	o, key := l.options, prefix+".listeners"
	enabled := PluginEnabled(o.Plugins, plugin)
	if !enabled && len(t.TCP)+len(t.TLS) > 0 {
		l.warn("%s has no effect until the plugin %s is enabled", key, plugin)
	}
	// An invalid or misspelled listener must not open the default one, which might expose a port that
	// the operator meant to restrict.
	if slices.ContainsFunc(o.Settings, func(s Setting) bool {
		return strings.HasPrefix(s.Key, key+".") && !strings.HasPrefix(s.Key, key+".ssl")
	}) {
		return
	}
	t.TCP = []string{"[::]:" + port}
	if enabled && !slices.ContainsFunc(o.Listen.TCP, isAllInterfaces) {
		l.warn("the plugin %s opens port %s without TLS on all interfaces, although no AMQP listener is "+
			"that open; set %s.tcp.default to an address, or %[3]s.tcp = none", plugin, port, key)
	}
}

func isAllInterfaces(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // the listener's setter has validated addr
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

// pluginValues returns the settings of pluginKeys by the names that RabbitMQ's plugins use.
func (t *Listeners) pluginValues(maxConnections int) Values {
	return Values{"tcp_listeners": t.TCP, "ssl_listeners": t.TLS, "max_connections": limitOrInfinity(maxConnections),
		"proxy_protocol": t.sockets.Proxy, "tcp_listen_options": t.socketValues()}
}
