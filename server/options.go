package server

import (
	"cmp"
	"log/slog"
	"net/netip"
	"os"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/protocol/amqp10proto"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka"
	"github.com/leveretmq/leveret/protocol/mqtt"
	"github.com/leveretmq/leveret/protocol/stomp"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/service/link"
)

// Options configures a node. The zero value is an in-memory broker that listens on a free port of
// the loopback interface.
type Options struct {
	// DataDir is the directory for all durable data. If it is empty, the node keeps everything in
	// memory.
	DataDir string
	// AMQP is the address of the AMQP listener. Empty means a free port on 127.0.0.1, and "none"
	// disables the listener.
	AMQP string
	// Listeners, if not empty, replaces AMQP. Use it for several listeners or for TLS. [Server.URL]
	// and [Server.Addr] refer to the first listener.
	Listeners []Listener
	// TLS configures the AMQP listeners that have Listener.TLS set.
	TLS TLS
	// Sockets holds the TCP options of AMQP connections.
	Sockets Sockets
	// Proxies lists the trusted load balancers for Sockets.Proxy. They must send a PROXY header,
	// and all other clients must not. If Proxies is nil, every client must send one.
	Proxies []netip.Prefix
	// Protocol holds the limits and timeouts of AMQP. Start overwrites its Broker and Logger.
	Protocol amqp.Options
	// AMQP10 holds the limits that only AMQP 1.0 has. The AMQP listeners always serve that protocol too.
	AMQP10 AMQP10
	// Stream configures the RabbitMQ stream protocol. With the zero value, streams are available only
	// over AMQP.
	Stream Stream
	// Kafka configures the Kafka protocol. The zero value does not serve it.
	Kafka Kafka
	// MQTT and STOMP configure these protocols, and WebMQTT and WebSTOMP their WebSocket listeners. The zero
	// values open no port.
	MQTT     MQTT
	WebMQTT  WebSocket
	STOMP    STOMP
	WebSTOMP WebSocket
	// Links configures shovels and federation.
	Links Links
	// Archive holds the object stores that the policy keys archive and export can name.
	Archive map[string]archive.ObjectStore
	// HTTP is the address of the management API and UI. Empty disables the listener.
	HTTP string
	// Metrics is the address of the Prometheus endpoint. Empty disables the listener.
	Metrics string
	// Web holds the remaining HTTP options, including the HTTPS listeners.
	Web Web
	// ControlSocket is the path of a Unix socket that serves the management API to the CLI tools.
	// Empty disables it. The socket requires no login, but only root and the user that runs this
	// process can connect.
	ControlSocket string
	// Compatibility is the compatibility level: the RabbitMQ version whose behaviour the node
	// reproduces. It is "3.10", "3.13" or "4.3". Empty means "3.13".
	Compatibility string
	// Version is the RabbitMQ version that the node reports to clients. Empty means the version
	// that belongs to the compatibility level.
	Version string
	// NodeName is the name of the node. Empty means leveret@<hostname>.
	NodeName string
	// ClusterName is reported to clients and stored in the metadata. Empty means the stored name,
	// or NodeName if none is stored.
	ClusterName string
	// ClusterTags, if not nil, replaces the global parameter cluster_tags at every start.
	ClusterTags map[string]string
	// StartupDelay is how long Start waits before it opens the listeners for clients.
	StartupDelay time.Duration
	// FirstBoot describes the virtual host and users that a node creates when it starts with no
	// data.
	FirstBoot broker.FirstBoot
	// VHosts holds the defaults that are applied to each new virtual host.
	VHosts broker.VHostDefaults
	// Definitions is the path of a JSON definitions file, or of a directory of such files. They are
	// imported at every start and by [Server.Reload]. If Definitions is set, FirstBoot creates
	// nothing.
	Definitions string
	// SkipUnchangedDefinitions skips an import if this node or its cluster last imported the same
	// contents, so that a restart does not revert changes made since then.
	SkipUnchangedDefinitions bool
	// ZoneInfo is a directory of time zone files, like /usr/share/zoneinfo. Schedules use them if they are
	// newer than the built-in rules and the system's.
	ZoneInfo string
	// LoopbackUsers lists the users that may log in only from this machine. A nil slice means the
	// user guest; an empty, non-nil slice restricts no user.
	LoopbackUsers []string
	// PrivateGuest refuses the user guest from public addresses while it has its default password.
	PrivateGuest bool
	// Events names the virtual host in which the node publishes events to the exchange
	// amq.rabbitmq.event. Empty disables events.
	Events string
	// LogExchange, if not nil, publishes the node's log to the exchange amq.rabbitmq.log in the
	// default virtual host. Logger must write through it.
	LogExchange *broker.LogExchange
	// Logins configures the authentication and authorization backends, such as LDAP and OAuth 2.
	// With the zero value, the node uses only its internal user database.
	Logins login.Options
	// Limits holds node-wide limits, such as the maximum number of connections.
	Limits broker.NodeLimits
	// Rules holds the restrictions that the operator places on clients.
	Rules broker.Rules
	// ConsumerTimeout is how long a consumer may leave a delivery unacknowledged, unless the queue
	// or the consumer sets its own timeout. 0 means RabbitMQ's default of 30 minutes, and a
	// negative value means no limit.
	ConsumerTimeout time.Duration
	// Refused names the deprecated features that clients may not use, as
	// deprecated_features.permit.<name> = false does in rabbitmq.conf. Two names have an effect:
	// "transient_nonexcl_queues" and "global_qos".
	Refused []string
	// Cluster configures clustering. The zero value is a standalone node.
	Cluster Cluster
	// Salvage starts the node even if its message store or metadata is corrupt or missing. Records
	// that cannot be read are lost.
	Salvage bool
	// Clock is the time source for TTLs, delays and other timers of messages and queues. Nil means
	// the system clock.
	Clock Clock
	// Testing turns testing mode on, as the flag --testing does: fault rules and the header x-fault take effect,
	// and, if Clock is nil, the HTTP API can advance the clock. Never set it in production.
	Testing bool
	// Watermarks holds the thresholds of the memory and disk alarms. The zero value sets none.
	Watermarks Watermarks
	// Logger receives the node's log. Nil discards it. The handler is called synchronously,
	// sometimes with locks held, so a handler that blocks stalls the broker.
	Logger *slog.Logger
	// Trial holds hooks for Leveret's own tests. Leave it unset.
	Trial trial.Options
}

func (o Options) withDefaults() Options {
	if o.AMQP == "" {
		o.AMQP = "127.0.0.1:0"
	}
	if len(o.Listeners) == 0 && o.AMQP != "none" {
		o.Listeners = []Listener{{Addr: o.AMQP}}
	}
	if o.Definitions != "" || o.Web.Definitions.URL != "" {
		o.FirstBoot.Nothing = true
	}
	if o.NodeName == "" {
		host, err := os.Hostname()
		if err != nil {
			host = "localhost"
		}
		o.NodeName = "leveret@" + host
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Cluster.Waiting == nil {
		o.Cluster.Waiting = func(string) {}
	}
	for _, vhost := range []*string{&o.AMQP10.VHost, &o.MQTT.VHost, &o.STOMP.VHost} {
		*vhost = cmp.Or(*vhost, o.FirstBoot.VHost)
	}
	if o.Clock == nil {
		o.Clock = clocks.System{}
	}
	if o.Trial.Disk != nil {
		o.Trial.FS = o.Trial.Disk
	} else if o.Trial.FS == nil {
		o.Trial.FS = persistence.OS(o.DataDir)
	}
	return o
}

// The package that uses a setting declares its field, its documentation and its default.
type (
	// Alarm names a resource that is running low: "memory" or "disk".
	Alarm = broker.Alarm
	// Clock is a source of time, such as a servertest.Clock.
	Clock = clocks.Clock
	// Listener is an address on which the node accepts the connections of a messaging protocol.
	Listener = frontend.Listener
	// Sockets holds the TCP options of client connections.
	Sockets = frontend.Sockets
	// TLS configures TLS for a listener.
	TLS = certs.TLS
	// AMQP10 holds the settings of AMQP 1.0.
	AMQP10 = amqp10proto.Settings
	// Stream configures the RabbitMQ stream protocol.
	Stream = streamproto.Settings
	// Kafka configures the Kafka protocol.
	Kafka = kafka.Settings
	// MQTT configures MQTT.
	MQTT = mqtt.Settings
	// STOMP configures STOMP.
	STOMP = stomp.Settings
	// Balancing configures how a cluster spreads its queues across its nodes.
	Balancing = cluster.Balancing
	// Reconciliation configures how quorum queues grow to a target number of replicas.
	Reconciliation = cluster.Reconciliation
	// Port is an inter-node port that outlives the nodes that the leveret command starts with it.
	Port = cluster.Port
	// LinkTLS holds the TLS options that apply unless the query of a link's URI sets them.
	LinkTLS = client.TLSDefaults
	// StaticShovel is a shovel that belongs to the configuration of one node.
	StaticShovel = link.Static
)

// WebSocket configures the listeners of MQTT or STOMP over WebSocket. The zero value opens none. The settings of the
// protocol itself are those of Options.MQTT or Options.STOMP, which need no listeners for that.
type WebSocket struct {
	// Listeners lists the addresses for WebSocket clients. RabbitMQ uses port 15675 for MQTT and 15674 for STOMP.
	Listeners []Listener
	// Disabled keeps the listeners closed until the plugin is enabled.
	Disabled bool
	// Optional, TLS, Sockets and MaxConnections are like the fields of [Stream].
	Optional       bool
	TLS            TLS
	Sockets        Sockets
	MaxConnections int
	// Path is the path of the WebSocket URL. Empty means "/ws".
	Path string
	// AllowOrigins, if not empty, lists the origins of the web pages that may connect, such as
	// "https://app.example.com". If it is empty, every page may connect, but one from another host needs credentials.
	AllowOrigins []string
}

// settings returns the part of w that the front end handles.
func (w *WebSocket) settings() frontend.WebSocket {
	return frontend.WebSocket{Path: cmp.Or(w.Path, "/ws"), AllowOrigins: w.AllowOrigins}
}
