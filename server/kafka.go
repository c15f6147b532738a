package server

import (
	"context"
	"net"
	"slices"
	"strconv"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// createKafka creates the server behind the Kafka listeners.
func (s *Server) createKafka() {
	p, t, counters := &s.opt.Protocol, &s.kafka, &s.frontends.Counters().Kafka
	plain := t.advertised.Plain
	if s.clusterNode == nil {
		// Kafka clients always reconnect to the advertised address. The machine's name may not resolve for
		// them, and would take a local client off the loopback interface, where guest cannot log in.
		plain = t.opt.advertised.Plain
	}
	t.exported = &counters.Enabled
	t.acceptor = kafka.New(kafka.Options{Settings: s.opt.Kafka, Broker: s.broker, Groups: s.groups,
		Transactions: s.transactions, Logger: s.opt.Logger, Counters: counters,
		Mechanisms: s.kafkaMechanisms(), CertificateName: p.CertificateName, VHost: s.opt.FirstBoot.VHost,
		AnonymousUser: p.Anonymous.User, AnonymousPassword: p.Anonymous.Password,
		Advertised: plain, AdvertisedTLS: t.advertised.TLS,
		NodeAddress: t.directory.lookUp, LastNodeAddress: t.directory.lookUpLast,
		Survey:   func(ctx context.Context) broker.Survey { return s.clusterNode.Survey(ctx) },
		Timeouts: amqp.SharedTimeouts(p, p.HandshakeTimeout), InitialFrameMax: p.InitialFrameMax,
		ReverseDNS: p.ReverseDNS}).Acceptor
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
	if cert := s.kafka.certs.Leaf(); cert != nil && own.TLS.Host != "" {
		status.CertificateError = cert.VerifyHostname(own.TLS.Host)
	}
	return status
}

// KafkaAddr returns the address of the first open Kafka listener, or "" if there is none. Clients use it
// as their bootstrap server.
func (s *Server) KafkaAddr() string { return s.kafka.firstAddr() }

// openGroups creates the coordinators of Kafka consumer groups. A node without Kafka listeners has them
// too, because it may lead a group stream, whose groups the management API then shows.
func (s *Server) openGroups() {
	delay := max(s.opt.Kafka.WithDefaults().InitialRebalanceDelay, 0)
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
