package server

import (
	"cmp"
	"context"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

// MQTT configures MQTT 3.1, 3.1.1 and 5.0. The zero value does not serve it. The fields from RefuseAnonymous on also
// apply to Options.WebMQTT.
type MQTT struct {
	// Listeners lists the addresses for MQTT clients. The usual port is 1883, and 8883 for TLS.
	Listeners []Listener
	// Disabled keeps the listeners closed until [Server.EnableMQTT] is called.
	Disabled bool
	// Optional, TLS, Sockets and MaxConnections are like the fields of [Stream].
	Optional       bool
	TLS            TLS
	Sockets        Sockets
	MaxConnections int

	// RefuseAnonymous refuses clients without credentials. Otherwise they log in as AnonymousUser or, if that is empty,
	// as Options.Protocol.Anonymous decides. Options.LoopbackUsers always applies.
	RefuseAnonymous                  bool
	AnonymousUser, AnonymousPassword string
	// CertificateLogin logs a client with a certificate, and without credentials, in as the user that
	// Options.Protocol.CertificateName selects.
	CertificateLogin bool
	// CertificateClientID, if not nil, selects the part of a client's certificate that its client ID must equal.
	CertificateClientID *amqp.CertificateName
	// IgnoreColons keeps a user name of the form vhost:user from selecting the virtual host.
	IgnoreColons bool
	// StayConnected refuses an unauthorized PUBLISH or SUBSCRIBE without closing the connection.
	StayConnected bool
	// LoginTimeout is how long a client may take to send CONNECT. 0 means 10 s.
	LoginTimeout time.Duration

	// VHost is the virtual host of the clients that select none. Empty means Options.FirstBoot.VHost.
	VHost string
	// Exchange is the topic exchange to which clients publish and subscribe. Empty means amq.topic.
	Exchange string
	// StrictTopics maps a dot in a topic to a slash in the routing key, so that the dot does not separate words.
	StrictTopics bool
	// Sparkplug keeps the dot of the Sparkplug prefix spBv1.0 from separating levels.
	Sparkplug bool
	// QuorumQueues stores the messages of persistent sessions in quorum queues.
	QuorumQueues bool

	// Prefetch limits the unacknowledged deliveries of a connection. 0 means 10.
	Prefetch uint16
	// MailboxLimit is how many QoS 0 messages wait for a slow client before the oldest is dropped. 0 means 200, and a
	// negative value means no limit.
	MailboxLimit int
	// TopicAliasMaximum limits the topic aliases of a connection. 0 means 16, and a negative value allows none.
	TopicAliasMaximum int
	// MaxSubscriptions limits the subscriptions of a session. 0 means 50,000.
	MaxSubscriptions int
	// MaxSubscriptionsPerVHost limits the subscriptions of all sessions in a virtual host, counted as the bindings of
	// Exchange. 0 means 5,000,000.
	MaxSubscriptionsPerVHost int
	// MaxRetainedMessages limits the retained topics of a virtual host. 0 means 1,000,000. It applies on the node that
	// stores them, even if that node has no MQTT listener.
	MaxRetainedMessages int
	// MaxRetainedBytes limits the size of these messages on disk. 0 means 1 GiB. Both limits also apply, separately, to
	// the delayed wills of a virtual host.
	MaxRetainedBytes int64
	// MaxSessionBytes limits the wills and the other stored state of the sessions of a virtual host, apart from their
	// queues. 0 means 1 GiB. Like the limits above, it applies on the node that stores them.
	MaxSessionBytes int64
	// MaxSessionExpiry is the longest time, in seconds, that a session outlives its connection. Nil and
	// math.MaxUint32 mean forever.
	MaxSessionExpiry *uint32
	// MaxConnectBytes and MaxPacketBytes limit the size of a packet before and after the login. 0 means 64 KiB and the
	// maximum message size.
	MaxConnectBytes, MaxPacketBytes int
}

// mqttOptions returns the part of Options.MQTT that pluginListeners handles.
func (o *Options) mqttOptions() pluginOptions {
	t := &o.MQTT
	return pluginOptions{protocol: "mqtt", title: "MQTT", noun: "MQTT", plugin: "rabbitmq_mqtt",
		listeners: t.Listeners, disabled: t.Disabled, optional: t.Optional, tls: o.tlsOrDefault(t.TLS),
		sockets: t.Sockets, maxConnections: t.MaxConnections}
}

func (o *Options) webMQTTOptions() pluginOptions { return o.webSocketOptions(&o.WebMQTT, "MQTT") }

// bindMQTT opens the MQTT and Web MQTT listeners at startup and creates their server.
func (s *Server) bindMQTT(ctx context.Context) error {
	err := s.bindWithWebSocket(ctx, &s.mqtt, &s.webMQTT, s.opt.mqttOptions(), s.opt.webMQTTOptions(), s.newMQTT)
	exportMetrics := func() { s.frontends.Counters().MQTT.Enabled.Store(true) }
	s.mqtt.onEnable, s.webMQTT.onEnable = exportMetrics, exportMetrics
	if s.MQTTAddr() != "" || s.WebMQTTAddr() != "" {
		exportMetrics()
	}
	return err
}

func (s *Server) newMQTT() (tcp, web *frontend.Acceptor) {
	o, p := &s.opt.MQTT, &s.opt.Protocol
	user, password := s.anonymousLogin(o.RefuseAnonymous, o.AnonymousUser, o.AnonymousPassword)
	m := mqtt.New(mqtt.Options{Broker: s.broker, Logger: s.opt.Logger, State: s.mqttState, ClientIDs: s.clientIDs,
		Counters:  &s.frontends.Counters().MQTT,
		WebSocket: s.opt.WebMQTT.settings(), AnonymousUser: user, AnonymousPassword: password,
		CertificateLogin: o.CertificateLogin, CertificateName: p.CertificateName,
		CertificateClientID: o.CertificateClientID, IgnoreColons: o.IgnoreColons, StayConnected: o.StayConnected,
		VHost: cmp.Or(o.VHost, s.opt.FirstBoot.VHost), Exchange: o.Exchange,
		Mapping: topic.Mapping{Strict: o.StrictTopics, Sparkplug: o.Sparkplug}, Quorum: o.QuorumQueues,
		Prefetch: o.Prefetch, MailboxLimit: o.MailboxLimit, TopicAliasMaximum: o.TopicAliasMaximum,
		MaxSubscriptions: o.MaxSubscriptions, MaxSubscriptionsPerVHost: o.MaxSubscriptionsPerVHost,
		MaxSessionExpiry: o.MaxSessionExpiry,
		MaxConnectBytes:  o.MaxConnectBytes, MaxPacketBytes: o.MaxPacketBytes,
		Timeouts:   amqp.SharedTimeouts(p, o.LoginTimeout),
		ReverseDNS: p.ReverseDNS})
	return m.Acceptor, m.WebAcceptor
}

// EnableMQTT opens the listeners of Options.MQTT that are not open. If some of them cannot open, it opens the rest and
// returns the errors. It corresponds to rabbitmq-plugins enable rabbitmq_mqtt.
func (s *Server) EnableMQTT(ctx context.Context) error { return s.mqtt.enable(ctx) }

// DisableMQTT closes the listeners of Options.MQTT and their connections. Sessions and retained messages remain, and so
// does Web MQTT.
func (s *Server) DisableMQTT() { s.mqtt.disable() }

// MQTTAddrs returns the addresses of the open MQTT listeners, in the order of Options.MQTT.Listeners.
func (s *Server) MQTTAddrs() []string { return s.mqtt.addrs() }

// MQTTAddr returns the address of the first open MQTT listener, or "" if there is none.
func (s *Server) MQTTAddr() string { return s.mqtt.firstAddr() }

// MQTTURL returns an mqtt:// or mqtts:// URL for the first open MQTT listener, with the credentials guest:guest, for
// clients on this machine. It returns "" if there is no such listener.
func (s *Server) MQTTURL() string { return s.mqtt.firstURL("mqtt", "mqtts", "guest:guest@", "") }

// EnableWebMQTT is like [Server.EnableMQTT] for Options.WebMQTT.
func (s *Server) EnableWebMQTT(ctx context.Context) error { return s.webMQTT.enable(ctx) }

// DisableWebMQTT closes the listeners of Options.WebMQTT and their connections.
func (s *Server) DisableWebMQTT() { s.webMQTT.disable() }

// WebMQTTAddrs returns the addresses of the open Web MQTT listeners, in the order of Options.WebMQTT.Listeners.
func (s *Server) WebMQTTAddrs() []string { return s.webMQTT.addrs() }

// WebMQTTAddr returns the address of the first open Web MQTT listener, or "" if there is none.
func (s *Server) WebMQTTAddr() string { return s.webMQTT.firstAddr() }

// WebMQTTURL returns the ws:// or wss:// URL of the first open Web MQTT listener, or "" if there is none.
func (s *Server) WebMQTTURL() string { return s.webMQTT.webSocketURL(&s.opt.WebMQTT) }

// startMQTTState creates the store of MQTT's retained messages and session records. A node without MQTT listeners
// has it too, because it may lead the queues that hold them.
func (s *Server) startMQTTState() {
	o := state.Options{Broker: s.broker, Logger: s.opt.Logger, MaxMessages: s.opt.MQTT.MaxRetainedMessages,
		MaxBytes: s.opt.MQTT.MaxRetainedBytes, MaxSessionBytes: s.opt.MQTT.MaxSessionBytes, ClientIDs: s.clientIDs,
		Logins: s.logins}
	if s.clusterNode != nil {
		o.Peers = s.clusterNode
	}
	s.mqttState = state.New(o)
	if s.clusterNode != nil {
		s.clusterNode.Handle(state.PeerPath, s.mqttState)
	}
}

// startClientIDs creates the registry of MQTT client IDs. A node without MQTT listeners has it too, because the other
// nodes ask every node whether it has a connection to close.
func (s *Server) startClientIDs() {
	if s.clusterNode == nil {
		s.clientIDs = takeover.New(takeover.Options{})
		return
	}
	upgraded := func() bool { return !s.broker.Version.MixedCluster() }
	peers := func() (up []string) {
		for _, p := range s.clusterNode.Peers() {
			if p.Up {
				up = append(up, p.Name)
			}
		}
		return up
	}
	s.clientIDs = takeover.New(takeover.Options{Transport: s.clusterNode, Upgraded: upgraded, Peers: peers})
	s.clusterNode.Handle(takeover.Path, s.clientIDs)
}
