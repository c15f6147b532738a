package mgmt

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/metrics"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/service/backup"
	"github.com/leveretmq/leveret/service/link"
	"github.com/leveretmq/leveret/service/schedule"
)

// Options configure a Server.
type Options struct {
	Broker  *broker.Broker
	Clients Connections
	Groups  *group.Service // the Kafka consumer groups; nil means that there are none
	Links   *link.Manager  // the shovels and federation links; nil means that there are none
	// Schedules runs the recurring schedules. It may be nil.
	Schedules *schedule.Manager
	Backups   *backup.Service // nil on an in-memory node
	Node      Node
	API       Settings
	Metrics   MetricsSettings
	SignOn    SingleSignOn // nil means that the UI accepts only passwords
	Logger    *slog.Logger // nil means slog.Default
	Log       *LogTail     // the source of the logs endpoint; nil means no lines
	// Transactions coordinates the Kafka transactions. nil means that there are none.
	Transactions *txn.Service
	// Peers sends requests to the PeerHandler of other cluster nodes. The request's Host is the
	// node's name. It fails immediately for a node that is known to be down. Peers is nil on a
	// standalone node.
	Peers http.RoundTripper
	// Spreader is nil on a standalone node.
	Spreader Spreader
	// MQTTState holds the retained messages. If it is nil, their endpoints respond with 404.
	MQTTState *state.Store
}

// Connections gives the API access to the client connections of all protocols. frontend.Registry
// implements it.
type Connections interface {
	// Connections and Channels list the open connections and channels, sorted by name. The channels include
	// views that have consumers but must not be shown or counted as channels; see ChannelView.IsChannel.
	Connections() []frontend.ConnectionView
	Channels() []*frontend.ChannelView
	// Connection returns one open connection, or nil.
	Connection(name string) *frontend.ConnectionView
	// Sample visits the traffic of the connections and, unless channel is nil, the channels that have message rates.
	Sample(wire func(connection string, n frontend.WireCounts), channel func(*frontend.ChannelView))
	// CloseConnection closes the named connection, and reports whether it existed.
	CloseConnection(name, reason string) bool
	// CancelConsumer cancels a channel's consumer, and reports whether it existed.
	CancelConsumer(connection string, channel uint16, tag, reason string) bool
	// Requeue ends consumers of a connection, and requeues their unacknowledged deliveries.
	Requeue(ctx context.Context, connection string, consumers []*queue.Consumer) error
	Churn() frontend.ConnectionChurn
	Counters() *frontend.Counters
	// Logins returns the login attempts of each protocol, always in the same order.
	Logins() []frontend.LoginCounts
	// Wire returns the network traffic of all connections, including closed ones, by virtual host.
	// The traffic of deleted virtual hosts is under the empty name.
	Wire() map[string]frontend.WireCounts
}

// Node gives the API access to the process.
type Node struct {
	Started               time.Time
	DataDir               string
	ConfigFiles, LogFiles []string
	Plugins               func() []string // the RabbitMQ plugins to report as enabled; nil means none
	ConfigProblems        []ConfigProblem
	Mechanisms            []string // the enabled SASL mechanisms
	Listeners             func() []Listener
	Resources             func() Resources
	Draining              func() bool // reports maintenance mode; nil means never
	// RevocationProblems describes the certificate revocation lists that cannot be used now. It may be nil.
	RevocationProblems func() []ConfigProblem
	// CertificateFiles returns a new map with the expiry of the certificates that belong to no listener, by
	// configuration key. It may be nil.
	CertificateFiles func() map[string]time.Time
	// ReplicaMemory estimates the bytes of the node's replicas. It may be nil.
	ReplicaMemory func() int64
	// Kafka describes the Kafka listeners of the cluster. It may be nil.
	Kafka func() KafkaStatus
	// NotReady returns why the node cannot serve clients, or "" if it can. If NotReady is nil, the
	// node is always ready.
	NotReady func() string
	// Backup writes the node's data to w. It is nil if the node has no persistent storage.
	Backup func(ctx context.Context, w io.Writer) error
	// AdvanceClock moves the broker's clock forward, and returns how far it is then ahead of the system clock.
	// wait is the time for each consumer; see package consumerwait. It is called only in testing mode.
	AdvanceClock func(ctx context.Context, d, wait time.Duration) (offset time.Duration, err error)
}

func (n *Node) plugins() []string {
	if n.Plugins == nil {
		return nil
	}
	return n.Plugins()
}

// Listener is an address that the node accepts connections on.
type Listener struct {
	Protocol string // amqp, amqp/ssl, http, https, http/prometheus
	Addr     net.Addr
	// NotAfter is when the listener's certificate or its chain expires, or zero if it has none.
	NotAfter time.Time
}

func (l *Listener) isTLS() bool {
	return l.Protocol == "https" || strings.HasPrefix(l.Protocol, "https/web-") ||
		strings.HasSuffix(l.Protocol, "/ssl")
}

func (l *Listener) ipPort() (ip string, port int) {
	if a, ok := l.Addr.(*net.TCPAddr); ok {
		return a.IP.String(), a.Port
	}
	return "", 0
}

// Resources describes the node's resource usage and limits.
type Resources = metrics.Resources

func (n *Node) listeners() []Listener {
	if n.Listeners == nil {
		return nil
	}
	return n.Listeners()
}

func (n *Node) draining() bool { return n.Draining != nil && n.Draining() }

func (n *Node) resources() Resources {
	if n.Resources == nil {
		return Resources{}
	}
	return n.Resources()
}
