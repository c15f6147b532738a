package server

import (
	"context"
	"strings"

	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// pluginOptions describes the listeners of a protocol that a plugin enables. The fields of Stream explain the settings.
type pluginOptions struct {
	plugin   string // as in enabled_plugins
	protocol string // as in the API
	prefix   string // of the configuration keys
	noun     string // as in "stream clients"
	create   func() // creates the protocol's server, and sets pluginListeners.acceptor

	listeners          []Listener
	disabled, optional bool
	tls                TLS
	sockets            Sockets
	maxConnections     int
	advertised         *nodeAddresses // nil unless clients are told addresses; a zero host or port means the default
}

// listPlugins fills s.protocols with all messaging protocols except AMQP.
func (s *Server) listPlugins() {
	o := &s.opt
	st, k, m, wm, t, wt := &o.Stream, &o.Kafka, &o.MQTT, &o.WebMQTT, &o.STOMP, &o.WebSTOMP
	add := func(p *pluginListeners, opt pluginOptions) {
		if opt.tls.CertFile == "" {
			opt.tls = o.TLS
		}
		p.node, p.opt, s.protocols = s, opt, append(s.protocols, p)
	}
	advertised := func(host string, port int, tlsHost string, tlsPort int) *nodeAddresses {
		return &nodeAddresses{Plain: frontend.Address{Host: host, Port: port},
			TLS: frontend.Address{Host: tlsHost, Port: tlsPort}}
	}
	add(&s.stream, pluginOptions{"rabbitmq_stream", "stream", "stream", "stream", s.createStream,
		st.Listeners, st.Disabled, st.Optional, st.TLS, st.Sockets, st.MaxConnections,
		advertised(st.AdvertisedHost, st.AdvertisedPort, st.AdvertisedTLSHost, st.AdvertisedTLSPort)})
	add(&s.kafka, pluginOptions{"leveret_kafka", "kafka", "kafka", "Kafka", s.createKafka,
		k.Listeners, k.Disabled, k.Optional, k.TLS, k.Sockets, k.MaxConnections,
		advertised(k.AdvertisedHost, k.AdvertisedPort, k.AdvertisedTLSHost, k.AdvertisedTLSPort)})
	add(&s.mqtt, pluginOptions{"rabbitmq_mqtt", "mqtt", "mqtt", "MQTT", s.createMQTT,
		m.Listeners, m.Disabled, m.Optional, m.TLS, m.Sockets, m.MaxConnections, nil})
	add(&s.webMQTT, pluginOptions{"rabbitmq_web_mqtt", "http/web-mqtt", "web_mqtt", "Web MQTT", s.createMQTT,
		wm.Listeners, wm.Disabled, wm.Optional, wm.TLS, wm.Sockets, wm.MaxConnections, nil})
	add(&s.stomp, pluginOptions{"rabbitmq_stomp", "stomp", "stomp", "STOMP", s.createSTOMP,
		t.Listeners, t.Disabled, t.Optional, t.TLS, t.Sockets, t.MaxConnections, nil})
	add(&s.webSTOMP, pluginOptions{"rabbitmq_web_stomp", "http/web-stomp", "web_stomp", "Web STOMP", s.createSTOMP,
		wt.Listeners, wt.Disabled, wt.Optional, wt.TLS, wt.Sockets, wt.MaxConnections, nil})
}

func (o *pluginOptions) isWebSocket() bool { return strings.HasPrefix(o.protocol, "http/") }

// key returns the configuration key with the given name.
func (o *pluginOptions) key(name string) string { return o.prefix + "." + name }

// startedLine returns the log line about a listener that is now served. It is RabbitMQ's, because tools wait for it.
func (o *pluginOptions) startedLine(l *pluginListener) string {
	kind, scheme := "TCP", "HTTP"
	if l.config.TLS {
		kind, scheme = "TLS (SSL)", "HTTPS"
	}
	if o.isWebSocket() {
		return "rabbit_" + o.prefix + ": listening for " + scheme + " connections on " + l.Addr().String()
	}
	return "started " + strings.ToUpper(o.noun[:1]) + o.noun[1:] + " " + kind + " listener on " + l.Addr().String()
}

// pluginProblems returns the optional listeners that did not open at startup.
func (s *Server) pluginProblems() (all []mgmt.ConfigProblem) {
	for _, p := range s.protocols {
		all = append(all, p.problems...)
	}
	return all
}

// bindPlugins opens the listeners at startup, and creates the server of each protocol that has any.
func (s *Server) bindPlugins(ctx context.Context) error {
	for _, p := range s.protocols {
		if err := p.bind(ctx); err != nil {
			return err
		}
	}
	for _, p := range s.protocols {
		if len(p.opt.listeners) > 0 && p.acceptor == nil {
			p.opt.create()
		}
	}
	for _, p := range s.protocols {
		if p.acceptor != nil {
			s.frontends.Add(p.acceptor)
		}
		if len(p.opt.listeners) > 0 && !p.opt.disabled {
			p.exportMetrics()
		}
	}
	return nil
}

// SwitchListeners opens or closes the listeners of a plugin such as rabbitmq_mqtt, as rabbitmq-plugins enable and
// disable do. Closing them also closes their connections. If some listeners cannot open, it opens the rest and returns
// the errors. It does nothing for a plugin without listeners.
func (s *Server) SwitchListeners(ctx context.Context, plugin string, open bool) error {
	for _, p := range s.protocols {
		switch {
		case p.opt.plugin != plugin:
		case open:
			return p.enable(ctx)
		default:
			p.disable()
		}
	}
	return nil
}

// SetPlugins replaces Options.Web.Plugins and Options.Events of the running node.
func (s *Server) SetPlugins(names []string, eventVHost string) {
	s.publishEvents(eventVHost)
	s.plugins.Store(&names)
}

func (s *Server) enabledPlugins() []string {
	if names := s.plugins.Load(); names != nil {
		return *names
	}
	return s.opt.Web.Plugins
}

// publishEvents publishes the node's events in a virtual host, or stops if vhost is empty. An
// error, such as a missing virtual host, is only logged, because the node works without events.
func (s *Server) publishEvents(vhost string) {
	if vhost == "" {
		s.broker.DisableEvents()
	} else if err := s.broker.EnableEvents(vhost); err != nil {
		s.opt.Logger.Warn("cannot publish events to amq.rabbitmq.event", "err", err)
	}
}
