package kafka

import (
	"cmp"
	"time"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// Settings configures the Kafka protocol. The zero value does not serve it. The login mechanisms, the
// timeouts of the handshake and the maximum message size are those of Options.Protocol.
//
// It is server.Kafka in the Go API, so its fields must stay compatible. Options in their comments is server.Options.
type Settings struct {
	// Listeners lists the addresses for Kafka clients. The usual port is 9092, and 9093 for TLS.
	Listeners []frontend.Listener
	// Disabled keeps the listeners closed until the plugin is enabled.
	Disabled bool
	// Optional starts the node even if a listener cannot open, for example because its port is in
	// use. The node then logs an error and reports it as a finding of the management API.
	Optional bool
	// TLS configures the listeners that have Listener.TLS set. If it has no CertFile, they use
	// Options.TLS.
	TLS certs.TLS
	// Sockets holds the TCP options of Kafka connections. Options.Proxies applies to its Proxy.
	Sockets frontend.Sockets
	// AdvertisedHost and AdvertisedPort are the address that clients are told to use for this node. It
	// must differ on every node of a cluster. By default, a standalone node names the address on which
	// the client has connected, and a cluster node has the defaults of server.Stream.AdvertisedHost.
	AdvertisedHost string
	AdvertisedPort int
	// AdvertisedTLSHost and AdvertisedTLSPort are the address for clients that use TLS. They have the
	// defaults of server.Stream.AdvertisedTLSHost.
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

// WithDefaults returns s with the defaults in place of its zero values.
func (s Settings) WithDefaults() Settings {
	s.DefaultPartitions = cmp.Or(s.DefaultPartitions, 1)
	s.InitialRebalanceDelay = cmp.Or(s.InitialRebalanceDelay, 3*time.Second)
	s.TransactionMaxTimeout = cmp.Or(s.TransactionMaxTimeout, txn.DefaultMaxTimeout)
	return s
}
