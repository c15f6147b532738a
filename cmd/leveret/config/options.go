package config

import (
	"net/netip"
	"time"

	"github.com/leveretmq/leveret/login"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
)

// Options is the configuration of a node. Sizes are in bytes.
type Options struct {
	DataDir        string   // holds all durable state
	Salvage        bool     // start on corrupt data, discarding what is unreadable
	Testing        bool     // enable fault injection and the movable clock
	NodeName       string   // such as "rabbit@host"; "" means the server's default
	ClusterName    string   // shown to clients; "" means the node name
	Compatibility  string   // 3.10, 3.13 or 4.3; "" means 3.13
	Version        string   // RabbitMQ version shown to clients; "" follows Compatibility
	DeniedFeatures []string // deprecated features that are not permitted
	DisabledTypes  []string // queue and exchange types that cannot be declared
	PIDFile        string   // "" means no PID file
	Plugins        []string // full names
	PluginSources  PluginSources

	Listen                   Listen
	AMQP10                   AMQP10
	Stream                   Stream
	Kafka                    Kafka
	MQTT                     MQTT
	STOMP                    STOMP
	WebMQTT, WebSTOMP        WebSocket
	Links                    Links
	TLS                      TLS
	Login                    Login
	Auth                     login.Options // authentication and authorization backends
	FirstBoot                FirstBoot
	VHosts                   VHosts
	EventVHost               string // virtual host of amq.rabbitmq.event; "" means FirstBoot.VHost
	Definitions              string // file or directory imported at every start; may be empty
	SkipUnchangedDefinitions bool
	ZoneInfo                 string // the variable ZONEINFO
	RemoteDefinitions        RemoteDefinitions
	Limits                   Limits
	Alarms                   Alarms
	Log                      Log
	Management               Management
	Prometheus               Web
	Cluster                  Cluster
	Decoder                  Decoder
	Tuning                   Tuning
	ObjectStores             []ObjectStore

	// Files are the configuration files that were read.
	Files        []string
	keyVariables []string // the LEVERET_* variables that were read
	// Settings are the settings in effect, sorted by key, with secrets masked.
	Settings []Setting
	// Warnings describe settings that are ignored or probably wrong.
	Warnings []string
	harmless []string // the Warnings about settings of class Internal
	// Problems are the settings that the node logs as errors, but starts with.
	Problems    []Problem
	unprotected bool // one of the Problems keeps something closed
}

// Listen configures the AMQP listeners.
type Listen struct {
	Listeners
	HandshakeTimeout time.Duration
	TLSTimeout       time.Duration  // for the TLS handshake only
	Proxies          []netip.Prefix // peers that send a PROXY protocol header; nil means all
}

// TLS configures TLS for a listener.
type TLS server.TLS

// Login configures how users log in.
type Login struct {
	Mechanisms    []string // SASL mechanisms in the order offered; empty means the default
	LoopbackUsers []string // users that may connect only from localhost
	PrivateGuest  bool     // guest cannot use its default password from public addresses
	// AnonymousUser and AnonymousPassword are the credentials used for the ANONYMOUS mechanism. The
	// user "none" disables the mechanism.
	AnonymousUser, AnonymousPassword string
	Passwords                        Passwords
	Hashing                          string // RabbitMQ module name of the hash for new passwords; "" means SHA-256
	// CertLoginFrom selects the certificate field from which EXTERNAL takes the user name:
	// distinguished_name, common_name or subject_alternative_name. The last selects name number
	// SANIndex of type SANType (dns, ip, email, uri or other_name).
	CertLoginFrom string
	SANType       string
	SANIndex      int
}

// RemoteDefinitions configures a URL from which definitions are imported, after any local files.
type RemoteDefinitions struct {
	Enabled bool // definitions.import_backend is https
	URL     string
	TLS     TLS  // client-side TLS settings
	Limits  *TLS // the allowed versions, cipher suites and depth; nil if none is set
}

// Passwords configures the validation of new passwords.
type Passwords struct {
	Backend   string // RabbitMQ module name that selects the rule; "" means no validation
	MinLength int    // in bytes
	Pattern   string // a regular expression
}

// FirstBoot is the user and virtual host that a node creates in an empty data directory.
type FirstBoot struct {
	User, Password, VHost  string
	Tags                   []string
	Configure, Write, Read string
}

// VHosts holds the defaults for new virtual hosts. Each pattern is matched against the virtual
// host's name, and an empty pattern matches every name.
type VHosts struct {
	Users    []User
	Limits   []VHostLimits // the first match applies
	Policies []VHostPolicy
	// QueueType is the default queue type for virtual hosts that do not set their own.
	QueueType string
}

// User is default_users.NAME.*. The user is created if needed and granted permissions in each new
// matching virtual host.
type User struct {
	Name, Password         string
	Tags                   []string
	VHostPattern           string
	Configure, Write, Read string // "" means ".*"
}

// VHostLimits is default_limits.vhosts.NAME.*.
type VHostLimits struct {
	Name, Pattern string
	Limits        map[string]int64
}

// VHostPolicy is an operator policy, default_policies.operator.NAME.*.
type VHostPolicy struct {
	Name, VHostPattern, QueuePattern, ApplyTo string
	Definition                                map[string]any // by policy key
}

// Limits holds the limits that apply to clients.
type Limits struct {
	Heartbeat       time.Duration // 0 disables heartbeats
	FrameMax        uint64        // 0 means no limit
	ChannelMax      uint16        // per connection; 0 means no limit
	MaxMessageSize  uint64        // 0 means the compatibility level's default
	ConsumerTimeout time.Duration // 0 means no timeout
	// Limits for the parked messages that a TTL or a length limit has removed. 0 means the default.
	ParkedQueueBytes, ParkedNodeBytes uint64
	// Node-wide limits. 0 means no limit.
	Connections, NodeChannels int
	ListenerConnections       int // per AMQP listener; applies only if Connections is 0
	VHosts, Queues, Exchanges int
	ChannelConsumers          int            // per channel
	Parameters                map[string]int // maximum number of runtime parameters, by component
}

// Alarms holds the thresholds at which publishers are blocked. A non-zero relative limit takes
// precedence over the absolute one.
type Alarms struct {
	MemoryRelative float64 // fraction of total memory, or CompatibilityDefault
	MemoryAbsolute uint64
	MemoryTotal    uint64 // overrides the detected total memory, unless 0
	// PagingRatio is the fraction of the memory limit that transient message bodies may use.
	// Further bodies are paged to disk.
	PagingRatio  float64
	DiskRelative float64 // multiple of total memory
	DiskAbsolute uint64
}

// CompatibilityDefault selects the default of the compatibility level.
const CompatibilityDefault = -1

// Log configures the logs.
type Log struct {
	Level      string            // for categories without their own level; "" means info
	Categories map[string]string // level by category, such as connection, channel or queue
	Dir        string
	Console    Output
	ToStderr   bool // write console output to standard error
	File       Output
	FileName   string // relative to Dir unless absolute; "" means no file
	Rotation   Rotation
	Exchange   bool // publish to amq.rabbitmq.log
	LogOutputs
}

// Output configures one log output.
type Output struct {
	Enabled bool
	Level   string // "" means Log.Level
	JSON    bool
	Format
}

// Rotation configures when the log file is rotated and how many old files are kept.
type Rotation struct {
	Size     int64 // rotate at this size; 0 disables rotation by size
	Schedule Schedule
	Keep     int // number of old files
	Compress bool
}

// Web configures an HTTP listener, for the management API or the metrics.
type Web struct {
	IP                                string
	Port                              int // 0 disables the listener
	TLSIP                             string
	TLSPort                           int // 0 disables the listener
	MaxConnections, TLSMaxConnections int // 0 means no limit
	TLS                               TLS
	Path                              string
	PerObject                         bool
	Authenticate                      bool
	OnAllInterfaces                   bool // the default for the metrics, even without PrometheusPlugin
}

// Management configures the management API.
type Management struct {
	Web          Web
	PathPrefix   string
	CORSOrigins  []string
	CORSMaxAge   time.Duration
	Headers      map[string]string // response headers, such as the CSP
	RatesMode    string            // basic, detailed or none
	MaxBody      int64
	DisableStats bool
	QueueTotals  bool
	NoBasicAuth  bool
	// SessionMinutes is the lifetime of a management UI session. 0 means the default.
	SessionMinutes int
	Restrictions   mgmt.Restrictions
	// Retention maps a section (global, basic or detailed) and a maximum sample age to the interval
	// between the samples that are kept. Ages and intervals are in seconds.
	Retention map[string]map[int]int
	Interval  time.Duration // sampling interval; 0 means the default
}
