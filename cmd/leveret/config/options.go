package config

import (
	"cmp"
	"math"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/sysmem"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/server"
)

// Options is the configuration of a node. Sizes are in bytes.
type Options struct {
	// A key writes straight into the field that uses it. The fields below hold only what the server has no field
	// for, and what needs several keys to become one. Start a server with the result of ServerOptions.
	server.Options

	PIDFile, MOTDFile      string   // "" means none
	Plugins                []string // full names
	PluginSources          PluginSources
	Listen                 Listen
	Management, Prometheus Ports
	Peers                  Peers
	Alarms                 Alarms
	Log                    Log
	Decoder                Decoder
	ObjectStores           []ObjectStore

	eventVHost          string                   // of amq.rabbitmq.event; "" means FirstBoot.VHost
	passwordValidator   string                   // RabbitMQ module name that selects the rule; "" means no validation
	importsURL          bool                     // definitions.import_backend is https
	listenerConnections int                      // per AMQP listener; applies only if Limits.Connections is 0
	amqp10User          string                   // see finishAMQP10
	mqttClientID        frontend.CertificateName // an empty From allows any client ID
	subscriptionTTL     *uint32                  // seconds; see finishMQTT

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

// Default returns the default configuration. It has RabbitMQ's defaults where those of the Go API differ.
//
// The listeners of plugins are optional: several nodes on one host may list the plugins without own ports, and a port
// that is in use must not keep a node from serving its other clients.
func Default() Options {
	certificate := server.TLS{Depth: defaultTLSDepth}
	webSocket := server.WebSocket{Optional: true, TLS: certificate, Path: "/ws"}
	noPorts := Ports{Port: portUnset, TLSPort: portUnset}
	return Options{
		Options: server.Options{
			Protocol:        amqp.Options{}.WithDefaults(),
			AMQP10:          server.AMQP10{}.WithDefaults(),
			Stream:          server.Stream{Optional: true}.WithDefaults(),
			Kafka:           server.Kafka{Optional: true, AutoCreateTopics: true}.WithDefaults(),
			MQTT:            server.MQTT{Optional: true}.WithDefaults(),
			STOMP:           server.STOMP{Optional: true, AnonymousUser: "guest", AnonymousPassword: "guest"}.WithDefaults(),
			WebMQTT:         webSocket,
			WebSTOMP:        webSocket,
			TLS:             certificate,
			FirstBoot:       broker.FirstBoot{VHost: "/", Users: []broker.FirstUser{permitAll("guest", "guest")}},
			Rules:           broker.Rules{PasswordLength: defaultMinPasswordLength},
			ConsumerTimeout: broker.DefaultConsumerTimeout,
			Web: server.Web{HTTPSCertificate: certificate, MetricsCertificate: certificate,
				API:     mgmt.Settings{Headers: map[string]string{}, MaxBody: 20 << 20, CORSMaxAge: 30 * time.Minute},
				Metrics: mgmt.MetricsSettings{Path: "/metrics"}},
		},
		Listen: Listen{Listeners: Listeners{linger: true}, WebMQTT: WebSocket{ports: noPorts},
			WebSTOMP: WebSocket{ports: noPorts}},
		Management: noPorts,
		Prometheus: noPorts,
		Alarms:     Alarms{MemoryRelative: CompatibilityDefault, PagingRatio: 0.5, DiskAbsolute: 50_000_000},
		Log: Log{Categories: map[string]string{}, Console: Output{Enabled: true}, Rotation: defaultRotation,
			LogOutputs: defaultLogOutputs()},
		mqttClientID: frontend.CertificateName{SANType: "dns"},
	}
}

func permitAll(user, password string) broker.FirstUser {
	return broker.FirstUser{Name: user, Password: password, Configure: ".*", Write: ".*", Read: ".*"}
}

// firstUser returns the user that a node creates in an empty data directory.
func (o *Options) firstUser() *broker.FirstUser { return &o.FirstBoot.Users[0] }

// ServerOptions returns the options for server.Start. It adds what follows from the fields outside server.Options,
// some of which change at run time.
func (o Options) ServerOptions() server.Options {
	for _, p := range o.protocols() {
		for n, addr := range slices.Concat(p.TCP, p.TLS) {
			*p.listeners = append(*p.listeners, server.Listener{Addr: addr, TLS: n >= len(p.TCP)})
		}
		if !p.linger {
			p.sockets.Linger = -1
		}
		if p.plugin != "" {
			*p.disabled = !PluginEnabled(o.Plugins, p.plugin)
		}
	}
	if len(o.Listeners) == 0 {
		o.AMQP = "none"
	}
	o.HTTP, o.Web.HTTPS = o.Management.addresses()
	o.Metrics, o.Web.SecureMetrics = o.Prometheus.addresses()
	o.Links.Shovel = PluginEnabled(o.Plugins, ShovelPlugin)
	o.Links.Federation = PluginEnabled(o.Plugins, FederationPlugin)
	if slices.Contains(o.Plugins, "rabbitmq_event_exchange") {
		o.Events = cmp.Or(o.eventVHost, o.FirstBoot.VHost)
	}
	o.Watermarks = o.Alarms.watermarks(o.Compatibility, sysmem.Total())
	o.Cluster.TLS, _ = o.Peers.TLS.Config() // Load has reported any error
	o.Web.ConfigFiles, o.Web.Plugins = o.AbsoluteFiles(), o.Plugins
	for _, s := range o.Settings {
		o.Web.API.Effective = append(o.Web.API.Effective, mgmt.Configured(s))
	}
	for _, p := range o.Problems {
		o.Web.ConfigProblems = append(o.Web.ConfigProblems, mgmt.ConfigProblem(p))
	}
	return o.Options
}

// AbsoluteFiles returns the paths of Files for a tool such as `leveret doctor` that runs in another directory.
func (o *Options) AbsoluteFiles() (paths []string) {
	for _, name := range o.Files {
		if path, err := filepath.Abs(name); err == nil {
			name = path
		}
		paths = append(paths, name)
	}
	return paths
}

// Ports holds the addresses of an HTTP listener and of its HTTPS twin.
type Ports struct {
	IP, TLSIP       string
	Port, TLSPort   int  // 0 disables the listener
	OnAllInterfaces bool // the default for the metrics, even without PrometheusPlugin
}

// addresses returns "" for a listener that is disabled.
func (p *Ports) addresses() (plain, secure string) {
	join := func(ip string, port int) string {
		if port == 0 {
			return ""
		}
		return net.JoinHostPort(ip, strconv.Itoa(port))
	}
	return join(p.IP, p.Port), join(p.TLSIP, p.TLSPort)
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

// watermarks translates the memory and disk limits into bytes. A non-zero relative limit takes
// precedence over the absolute one. memory is the machine's total memory.
func (a Alarms) watermarks(level string, memory int64) server.Watermarks {
	if a.MemoryRelative == CompatibilityDefault && a.MemoryAbsolute == 0 {
		d, _ := broker.CompatibilityDefaults(level) // the server reports an unknown level
		a.MemoryRelative = d.MemoryWatermark
	}
	if a.MemoryTotal > 0 {
		memory = int64(min(a.MemoryTotal, math.MaxInt64))
	}
	either := func(absolute uint64, relative float64) int64 {
		if relative > 0 {
			return int64(relative * float64(memory))
		}
		return int64(min(absolute, math.MaxInt64))
	}
	w := server.Watermarks{Memory: either(a.MemoryAbsolute, a.MemoryRelative),
		DiskFree: either(a.DiskAbsolute, a.DiskRelative)}
	if memory > 0 { // as in RabbitMQ, a watermark of 0 blocks all publishers
		w.Memory = max(w.Memory, 1)
	}
	w.Bodies = int64(a.PagingRatio * float64(w.Memory))
	return w
}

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
