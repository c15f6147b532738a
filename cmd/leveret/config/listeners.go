package config

import (
	"math"
	"slices"
	"time"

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
		{name: socket + "sndbuf", set: integer(&s.SendBuffer, 0, math.MaxInt32)},
		{name: socket + "recbuf", set: integer(&s.ReceiveBuffer, 0, math.MaxInt32)},
		{name: socket + "linger.on", set: boolean(&t.linger)},
		{name: socket + "linger.timeout", set: integer(&s.Linger, 0, math.MaxInt32)},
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
