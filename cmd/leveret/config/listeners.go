package config

import (
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/spelling"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// Listen holds the listeners of AMQP, and those of each plugin.
type Listen struct {
	Listeners
	Stream, Kafka, MQTT, STOMP Listeners
	WebMQTT, WebSTOMP          WebSocket
}

// Listeners holds the addresses of a protocol. A list is nil if no key sets it.
type Listeners struct {
	TCP, TLS []string // HOST:PORT of each listener
	linger   bool     // whether Sockets.Linger applies
	invalid  bool     // see keepClosed and catchMisspellings
}

// protocol connects the Listeners of a messaging protocol with its fields in server.Options.
type protocol struct {
	*Listeners
	plugin    string // "" for AMQP
	own, tls  scope  // what keeps all its listeners closed, and those with TLS
	listeners *[]server.Listener
	sockets   *server.Sockets
	disabled  *bool
}

func (o *Options) protocols() []protocol {
	l, st, wm, ws := &o.Listen, &o.Stream, &o.WebMQTT, &o.WebSTOMP
	return []protocol{
		{&l.Listeners, "", amqpListeners, sharedTLS, &o.Listeners, &o.Sockets, nil},
		{&l.Stream, StreamPlugin, streamListeners, sharedTLS, &st.Listeners, &st.Sockets, &st.Disabled},
		{&l.Kafka, KafkaPlugin, kafkaListeners, sharedTLS, &o.Kafka.Listeners, &o.Kafka.Sockets, &o.Kafka.Disabled},
		{&l.MQTT, MQTTPlugin, "", sharedTLS, &o.MQTT.Listeners, &o.MQTT.Sockets, &o.MQTT.Disabled},
		{&l.STOMP, STOMPPlugin, "", sharedTLS, &o.STOMP.Listeners, &o.STOMP.Sockets, &o.STOMP.Disabled},
		{&l.WebMQTT.Listeners, WebMQTTPlugin, "", webMQTTTLS, &wm.Listeners, &wm.Sockets, &wm.Disabled},
		{&l.WebSTOMP.Listeners, WebSTOMPPlugin, "", webSTOMPTLS, &ws.Listeners, &ws.Sockets, &ws.Disabled},
	}
}

// keys returns the keys below a prefix such as "stream.", which is empty for AMQP.
func (t *Listeners) keys(prefix string, s *server.Sockets) []key {
	socket := prefix + "tcp_listen_options."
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

// linuxSocketKeys returns the keys of the socket options that work only on Linux.
func linuxSocketKeys(prefix string, s *server.Sockets) []key {
	socket := prefix + "tcp_listen_options."
	return []key{
		{name: socket + "send_timeout", set: linuxOnly(milliseconds(&s.SendTimeout))},
		{name: socket + "tos", set: linuxOnly(integer(&s.TOS, 0, math.MaxUint8))},
		{name: socket + "priority", set: linuxOnly(integer(&s.Priority, 0, 6))},
		{name: socket + "dontroute", set: linuxOnly(boolean(&s.DontRoute))},
	}
}

// socketValues returns tcp_listen_options for rabbitmqctl environment.
func (t *Listeners) socketValues(s *server.Sockets) Values {
	return Values{"keepalive": !s.NoKeepAlive, "nodelay": !s.Delay,
		"linger": Values{"on": t.linger, "timeout": s.Linger}}
}

// pluginKeys returns the listener keys of a plugin, below a prefix such as "stream.".
func (t *Listeners) pluginKeys(prefix string, s *server.Sockets, maxConnections *int) []key {
	return slices.Concat(t.keys(prefix, s), linuxSocketKeys(prefix, s),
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

// keepClosed marks the keys of a plugin, so that no value of them keeps the node from serving its other
// clients. An invalid value sets *invalid, and the plugin then opens no listener. The default must not apply instead,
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
// starts. listenerKey names the listeners in the report.
func (l *loader) checkPluginTLS(listeners *[]string, listenerKey, source string, t server.TLS) {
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
func (t *Listeners) pluginValues(s *server.Sockets, maxConnections int) Values {
	return Values{"tcp_listeners": t.TCP, "ssl_listeners": t.TLS, "max_connections": limitOrInfinity(maxConnections),
		"proxy_protocol": s.Proxy, "tcp_listen_options": t.socketValues(s)}
}
