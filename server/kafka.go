package server

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/kafka"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// Kafka configures the Kafka protocol. The zero value does not serve it. The login mechanisms, the
// timeouts of the handshake and the maximum message size are those of Options.Protocol.
type Kafka struct {
	// Listeners lists the addresses for Kafka clients. The usual port is 9092, and 9093 for TLS.
	Listeners []Listener
	// Disabled keeps the listeners closed until [Server.EnableKafka] is called.
	Disabled bool
	// Optional starts the node even if a listener cannot open, for example because its port is in
	// use. The node then logs an error and reports it as a finding of the management API.
	Optional bool
	// TLS configures the listeners that have Listener.TLS set. If it has no CertFile, they use
	// Options.TLS.
	TLS TLS
	// Sockets holds the TCP options of Kafka connections. Options.Proxies applies to its Proxy.
	Sockets Sockets
	// AdvertisedHost and AdvertisedPort are the address that clients are told to use for this node. It
	// must differ on every node of a cluster. By default, a standalone node names the address on which
	// the client has connected, and a cluster node has the defaults of Stream.AdvertisedHost.
	AdvertisedHost string
	AdvertisedPort int
	// AdvertisedTLSHost and AdvertisedTLSPort are the address for clients that use TLS. They have the
	// defaults of Stream.AdvertisedTLSHost.
	AdvertisedTLSHost string
	AdvertisedTLSPort int
	// MaxConnections limits the concurrent Kafka connections of all listeners together. The node
	// closes further connections immediately. 0 means no limit.
	MaxConnections int
	// AllowAnonymous decides whether a client without SASL logs in as the user of
	// Options.Protocol.Anonymous. Nil allows that if the mechanism ANONYMOUS is enabled, or if the
	// mechanisms and the anonymous credentials, guest/guest, are the defaults.
	// Options.Protocol.Anonymous.Off and Options.LoopbackUsers always apply.
	AllowAnonymous *bool
	// AutoCreateTopics creates a missing topic when a client asks for it.
	AutoCreateTopics bool
	// DefaultPartitions is the number of partitions of a topic that is created without one. 0 means 1.
	DefaultPartitions int
	// InitialRebalanceDelay is how long an empty consumer group waits for further members before it
	// assigns partitions. 0 means Kafka's default of 3 s, and a negative value means no delay.
	InitialRebalanceDelay time.Duration
	// TransactionMaxTimeout is the longest transaction.timeout.ms that a producer may ask for. 0 means one hour.
	TransactionMaxTimeout time.Duration
}

// kafkaOptions returns the part of Options.Kafka that pluginListeners handles.
func (o *Options) kafkaOptions() pluginOptions {
	t := &o.Kafka
	return pluginOptions{protocol: "kafka", title: "Kafka", noun: "Kafka", plugin: "leveret_kafka",
		listeners: t.Listeners, disabled: t.Disabled, optional: t.Optional, tls: o.tlsOrDefault(t.TLS),
		sockets: t.Sockets, maxConnections: t.MaxConnections, advertises: true,
		advertised: nodeAddresses{Plain: frontend.Address{Host: t.AdvertisedHost, Port: t.AdvertisedPort},
			TLS: frontend.Address{Host: t.AdvertisedTLSHost, Port: t.AdvertisedTLSPort}}}
}

// bindKafka opens the Kafka listeners at startup and creates their server.
func (s *Server) bindKafka(ctx context.Context) error {
	o, p, t := &s.opt.Kafka, &s.opt.Protocol, &s.kafka
	if len(o.Listeners) == 0 {
		return nil
	}
	if err := t.bind(ctx, s, s.opt.kafkaOptions()); err != nil {
		return err
	}
	plain := t.advertised.Plain
	if s.clusterNode == nil {
		// Kafka clients always reconnect to the advertised address. The machine's name may not resolve for
		// them, and would take a local client off the loopback interface, where guest cannot log in.
		plain = t.opt.advertised.Plain
	}
	t.acceptor = kafka.New(kafka.Options{Broker: s.broker, Groups: s.groups, Transactions: s.transactions,
		Logger:     s.opt.Logger,
		Counters:   &s.frontends.Counters().Kafka,
		Mechanisms: s.kafkaMechanisms(), CertificateName: p.CertificateName, VHost: s.opt.FirstBoot.VHost,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		Advertised: kafka.Address(plain), AdvertisedTLS: kafka.Address(t.advertised.TLS),
		NodeAddress: func(node string, secure bool) (kafka.Address, bool) {
			a, ok := t.directory.lookUp(node, secure)
			return kafka.Address(a), ok
		},
		LastNodeAddress: func(node string, secure bool) (kafka.Address, bool) {
			a, ok := t.directory.lookUpLast(node, secure)
			return kafka.Address(a), ok
		},
		Survey:           func(ctx context.Context) broker.Survey { return s.clusterNode.Survey(ctx) },
		AutoCreateTopics: o.AutoCreateTopics, DefaultPartitions: o.DefaultPartitions,
		Timeouts: amqp.SharedTimeouts(p, p.HandshakeTimeout), InitialFrameMax: p.InitialFrameMax,
		ReverseDNS: p.ReverseDNS}).Acceptor
	s.frontends.Add(t.acceptor)
	// The metrics of the protocol stay visible after DisableKafka.
	s.frontends.Counters().Kafka.Enabled.Store(!o.Disabled)
	t.onEnable = func() { s.frontends.Counters().Kafka.Enabled.Store(true) }
	return nil
}

// kafkaMechanisms returns the mechanisms of AMQP, with ANONYMOUS as Kafka.AllowAnonymous decides. The
// result is not nil, which would select the defaults of package kafka.
func (s *Server) kafkaMechanisms() []string {
	const anonymous = "ANONYMOUS"
	all, allow := append([]string{}, s.amqp.Mechanisms()...), s.opt.Kafka.AllowAnonymous
	if allow == nil {
		// Any client can present guest/guest, so this default grants nothing. Other credentials may be secret.
		a := s.amqp.Options().Anonymous
		allow = new(slices.Contains(all, anonymous) ||
			s.opt.Protocol.Mechanisms == nil && a.User == "guest" && a.Password == "guest")
	}
	all = slices.DeleteFunc(all, func(m string) bool { return m == anonymous })
	if *allow && !s.opt.Protocol.Anonymous.Off {
		all = append(all, anonymous)
	}
	return all
}

// kafkaStatus implements mgmt.Node.Kafka.
func (s *Server) kafkaStatus() (status mgmt.KafkaStatus) {
	own, _ := s.kafka.reachableAddresses()
	if own == (nodeAddresses{}) {
		return status
	}
	format := func(a frontend.Address) string {
		if a == (frontend.Address{}) {
			return ""
		}
		return net.JoinHostPort(a.Host, strconv.Itoa(a.Port))
	}
	nodes := s.kafka.directory.known()
	nodes[s.opt.NodeName] = own
	status.Nodes = map[string]mgmt.KafkaAddresses{}
	for name, a := range nodes {
		status.Nodes[name] = mgmt.KafkaAddresses{Plain: format(a.Plain), TLS: format(a.TLS)}
	}
	if cert := s.kafka.certs.leaf(); cert != nil && own.TLS.Host != "" {
		status.CertificateError = cert.VerifyHostname(own.TLS.Host)
	}
	return status
}

// EnableKafka opens the listeners of Options.Kafka that are not open. If some of them cannot open, it
// opens the rest and returns the errors. It corresponds to rabbitmq-plugins enable leveret_kafka.
func (s *Server) EnableKafka(ctx context.Context) error { return s.kafka.enable(ctx) }

// DisableKafka closes the Kafka listeners and the connections of Kafka clients. Topics remain available
// as streams. It corresponds to rabbitmq-plugins disable leveret_kafka.
func (s *Server) DisableKafka() { s.kafka.disable() }

// KafkaAddrs returns the addresses of the open Kafka listeners, in the order of Options.Kafka.Listeners.
func (s *Server) KafkaAddrs() []string { return s.kafka.addrs() }

// KafkaAddr returns the address of the first open Kafka listener, or "" if there is none. Clients use it
// as their bootstrap server.
func (s *Server) KafkaAddr() string { return s.kafka.firstAddr() }

// defaultInitialRebalanceDelay is Kafka's default of group.initial.rebalance.delay.ms.
const defaultInitialRebalanceDelay = 3 * time.Second

// openGroups creates the coordinators of Kafka consumer groups. A node without Kafka listeners has them
// too, because it may lead a group stream, whose groups the management API then shows.
func (s *Server) openGroups() {
	delay := max(cmp.Or(s.opt.Kafka.InitialRebalanceDelay, defaultInitialRebalanceDelay), 0)
	s.groups = group.NewService(s.broker, group.Options{InitialDelay: delay, Logger: s.opt.Logger})
	s.transactions = txn.NewService(s.broker, s.groups, s.opt.Kafka.TransactionMaxTimeout, s.opt.Logger)
}

// groupMayRead implements broker.Options.GroupMayRead, which is set before s.groups exists.
func (s *Server) groupMayRead(vhost string, id uint64) bool {
	return s.groups.MayRead(s.ctx, vhost, id)
}

func (s *Server) startGroups() {
	s.wg.Go(func() { s.transactions.Run(s.ctx) }) // exits at shutdown
	if len(s.opt.Kafka.Listeners) > 0 {
		s.wg.Go(func() { s.groups.Run(s.ctx) }) // exits at shutdown
	}
}
