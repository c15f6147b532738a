package program

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
)

// serverOptions translates the configuration into options for the server.
func serverOptions(o config.Options, logger *slog.Logger) server.Options {
	so := server.Options{
		DataDir:         o.DataDir,
		Salvage:         o.Salvage,
		Testing:         o.Testing,
		NodeName:        o.NodeName,
		ClusterName:     o.ClusterName,
		Compatibility:   o.Compatibility,
		Version:         o.Version,
		FirstBoot:       firstBoot(o.FirstBoot),
		VHosts:          vhostDefaults(o.VHosts),
		Definitions:     o.Definitions,
		LoopbackUsers:   o.Login.LoopbackUsers,
		PrivateGuest:    o.Login.PrivateGuest,
		Limits:          nodeLimits(o.Limits),
		ConsumerTimeout: cmp.Or(o.Limits.ConsumerTimeout, -1),
		Logger:          logger,
		Protocol:        amqpOptions(o),
		Refused:         o.DeniedFeatures,
		Rules: broker.Rules{
			PasswordLength:  o.Login.Passwords.MinLength,
			PasswordPattern: o.Login.Passwords.Pattern,
			PasswordHashing: o.Login.Hashing,
			Types:           o.DisabledTypes,
			Parameters:      o.Limits.Parameters,
		},
		Watermarks: watermarks(o.Alarms, o.Compatibility, server.MemoryTotal()),
		TLS:        server.TLS(o.TLS),
		Proxies:    o.Listen.Proxies,
	}
	so.Logins, so.Archive = o.Auth, objectStores(o.ObjectStores)
	so.SkipUnchangedDefinitions, so.ZoneInfo = o.SkipUnchangedDefinitions, o.ZoneInfo
	so.ControlSocket, so.Cluster = controlSocket(o), clusterOptions(o.Cluster, logger)
	so.HTTP, so.Metrics = plainAddress(o.Management.Web), plainAddress(o.Prometheus)
	so.Web = webOptions(o)
	so.Web.API.TargetClusterSize = o.Cluster.Formation.Size
	so.Web.ConfigFiles, so.Web.Plugins = absolutePaths(o.Files), o.Plugins
	for _, p := range o.Problems {
		so.Web.ConfigProblems = append(so.Web.ConfigProblems, mgmt.ConfigProblem(p))
	}
	so.Web.API.Program, _ = os.Executable() // if unknown, rabbitmqadmin cannot be downloaded
	so.Events = eventVHost(o)
	so.Links = linkOptions(o)
	o.ApplyProtocols(&so)
	if len(so.Listeners) == 0 {
		so.AMQP = "none"
	}
	applyTuning(&so, o.Tuning)
	return so
}

// absolutePaths makes names absolute, so that they are valid for a tool such as `leveret doctor`
// that runs in another directory.
func absolutePaths(names []string) (paths []string) {
	for _, name := range names {
		if path, err := filepath.Abs(name); err == nil {
			name = path
		}
		paths = append(paths, name)
	}
	return paths
}

// plainAddress returns the address of the listener without TLS, or "" if it is disabled.
func plainAddress(w config.Web) string { return listenAddress(w.IP, w.Port) }

func listenAddress(ip string, port int) string {
	if port == 0 {
		return ""
	}
	return net.JoinHostPort(ip, strconv.Itoa(port))
}

// webOptions translates the options of the management API and the metrics, except for their plain
// HTTP addresses.
func webOptions(o config.Options) server.Web {
	m, p, r := o.Management, o.Prometheus, o.RemoteDefinitions
	return server.Web{
		Definitions: server.RemoteDefinitions{
			URL:        r.URL,
			CAFile:     r.TLS.CAFile,
			CertFile:   r.TLS.CertFile,
			KeyFile:    r.TLS.KeyFile,
			Password:   r.TLS.Password,
			Unverified: !r.TLS.VerifyPeer,
			Limits:     (*server.TLS)(r.Limits),
		},
		HTTPS:              listenAddress(m.Web.TLSIP, m.Web.TLSPort),
		HTTPSCertificate:   server.TLS(m.Web.TLS),
		SecureMetrics:      listenAddress(p.TLSIP, p.TLSPort),
		MetricsCertificate: server.TLS(p.TLS),
		Connections: server.WebConnections{
			HTTP:          m.Web.MaxConnections,
			HTTPS:         m.Web.TLSMaxConnections,
			Metrics:       p.MaxConnections,
			SecureMetrics: p.TLSMaxConnections,
		},
		API: mgmt.Settings{
			PathPrefix:   m.PathPrefix,
			Headers:      m.Headers,
			CORSOrigins:  m.CORSOrigins,
			CORSMaxAge:   m.CORSMaxAge,
			NoRates:      m.RatesMode == "none",
			SampleEvery:  m.Interval,
			Retention:    retention(m.Retention),
			Effective:    effectiveSettings(o.Settings),
			MaxBody:      m.MaxBody,
			DisableStats: m.DisableStats,
			QueueTotals:  m.QueueTotals,
			NoPasswords:  m.NoBasicAuth,
			SessionFor:   time.Duration(m.SessionMinutes) * time.Minute,
			Restrictions: m.Restrictions,
		},
		Metrics: mgmt.MetricsSettings{Path: p.Path, PerObject: p.PerObject, Login: p.Authenticate},
	}
}

// effectiveSettings converts the settings for display by the management API.
func effectiveSettings(settings []config.Setting) []mgmt.Configured {
	var all []mgmt.Configured
	for _, s := range settings {
		all = append(all, mgmt.Configured(s))
	}
	return all
}

// retention translates the sample retention policies.
func retention(sections map[string]map[int]int) mgmt.Retention {
	spans := func(section string) (all []mgmt.Span) {
		for _, age := range slices.Sorted(maps.Keys(sections[section])) {
			all = append(all, mgmt.Span{Age: time.Duration(age) * time.Second,
				Every: time.Duration(sections[section][age]) * time.Second})
		}
		return all
	}
	return mgmt.Retention{Global: spans("global"), Basic: spans("basic"), Detailed: spans("detailed")}
}

// watermarks translates the memory and disk limits into bytes. A non-zero relative limit takes
// precedence over the absolute one. memory is the machine's total memory.
func watermarks(a config.Alarms, level string, memory int64) server.Watermarks {
	if a.MemoryRelative == config.CompatibilityDefault && a.MemoryAbsolute == 0 {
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

// amqpOptions translates the AMQP settings. 0 means no limit in the configuration, but the default
// in amqp.Options.
func amqpOptions(o config.Options) amqp.Options {
	l := o.Limits
	return amqp.Options{
		Mechanisms: o.Login.Mechanisms,
		Anonymous: amqp.Anonymous{
			Off:      o.Login.AnonymousDisabled(),
			User:     o.Login.AnonymousUser,
			Password: o.Login.AnonymousPassword,
		},
		CertificateName: frontend.CertificateName{
			From:     o.Login.CertLoginFrom,
			SANType:  o.Login.SANType,
			SANIndex: o.Login.SANIndex,
		},
		ChannelMax:       cmp.Or(l.ChannelMax, math.MaxUint16),
		FrameMax:         uint32(min(cmp.Or(l.FrameMax, maxFrameMax), maxFrameMax)),
		Heartbeat:        cmp.Or(l.Heartbeat, -1),
		MaxMessageSize:   l.MaxMessageSize,
		HandshakeTimeout: cmp.Or(o.Listen.HandshakeTimeout, config.NoTimeout),
		TLSTimeout:       cmp.Or(o.Listen.TLSTimeout, config.NoTimeout),
	}
}

func nodeLimits(l config.Limits) broker.NodeLimits {
	return broker.NodeLimits{Connections: l.Connections, Channels: l.NodeChannels,
		ConsumersPerChannel: l.ChannelConsumers,
		VHosts:              l.VHosts, Queues: l.Queues, Exchanges: l.Exchanges,
		ParkedQueueBytes: int64(l.ParkedQueueBytes), ParkedNodeBytes: int64(l.ParkedNodeBytes)}
}

// maxFrameMax is the largest frame_max that clients can negotiate.
const maxFrameMax = 16 << 20

// firstBoot translates the user and virtual host that a node creates in an empty data directory.
func firstBoot(f config.FirstBoot) broker.FirstBoot {
	return broker.FirstBoot{VHost: f.VHost, Users: []broker.FirstUser{{
		Name: f.User, Password: f.Password, Tags: f.Tags, Configure: f.Configure, Write: f.Write, Read: f.Read,
	}}}
}

// vhostDefaults translates the default users, limits and policies of new virtual hosts.
func vhostDefaults(v config.VHosts) (d broker.VHostDefaults) {
	d.QueueType = strings.TrimSuffix(strings.TrimPrefix(v.QueueType, "rabbit_"), "_queue")
	for _, u := range v.Users {
		d.Users = append(d.Users, broker.VHostUser{Pattern: u.VHostPattern,
			FirstUser: broker.FirstUser{Name: u.Name, Password: u.Password, Tags: u.Tags,
				Configure: cmp.Or(u.Configure, ".*"), Write: cmp.Or(u.Write, ".*"), Read: cmp.Or(u.Read, ".*")}})
	}
	for _, l := range v.Limits {
		d.Limits = append(d.Limits, broker.VHostLimits{Pattern: l.Pattern, Limits: l.Limits})
	}
	for _, p := range v.Policies {
		definition, _ := json.Marshal(p.Definition) // cannot fail: only strings and numbers
		d.Policies = append(d.Policies, broker.VHostPolicy{Pattern: p.VHostPattern, Name: p.Name,
			Queues: cmp.Or(p.QueuePattern, ".*"), ApplyTo: cmp.Or(p.ApplyTo, "all"), Definition: definition})
	}
	return d
}

// eventVHost returns the virtual host of amq.rabbitmq.event, or "" if that plugin is disabled.
func eventVHost(o config.Options) string {
	if !slices.Contains(o.Plugins, "rabbitmq_event_exchange") {
		return ""
	}
	return cmp.Or(o.EventVHost, o.FirstBoot.VHost)
}

func objectStores(configured []config.ObjectStore) (stores map[string]archive.ObjectStore) {
	for _, s := range configured {
		if stores == nil {
			stores = map[string]archive.ObjectStore{}
		}
		stores[s.Name] = s.Store
	}
	return stores
}

// linkOptions translates the settings of shovels and federation.
func linkOptions(o config.Options) server.Links {
	l, t := &o.Links, &o.Links.TLS
	links := server.Links{
		Shovel:      config.PluginEnabled(o.Plugins, config.ShovelPlugin),
		Federation:  config.PluginEnabled(o.Plugins, config.FederationPlugin),
		Predeclared: l.Predeclared,
		TLS: server.LinkTLS{CAFile: t.CAFile, CertFile: t.CertFile, KeyFile: t.KeyFile, ServerName: l.ServerName,
			SkipVerify: l.SkipVerify, MinVersion: t.MinVersion, MaxVersion: t.MaxVersion, Refusal: l.TLSRefusal},
	}
	for _, s := range l.StaticShovels {
		links.StaticShovels = append(links.StaticShovels, server.StaticShovel(s))
	}
	return links
}

// applyTuning adds the optional behaviour to the options for the server.
func applyTuning(so *server.Options, t config.Tuning) {
	interceptor := func(overwrite string) broker.Interceptor {
		return broker.Interceptor{Enabled: overwrite != "", Overwrite: overwrite == "true"}
	}
	r := &so.Rules
	r.RelaxedRedeclare, r.TxMessages = t.RelaxedRedeclare, t.TxMessages
	r.TxAcknowledgesOnRefusal = t.TxAcknowledgesOnRefusal
	r.GlobalNameLength, r.GlobalValueSize = t.GlobalNameLength, t.GlobalValueSize
	r.Interceptors = broker.Interceptors{Timestamp: interceptor(t.StampTime), RoutingNode: interceptor(t.StampNode)}

	p := &so.Protocol
	p.InitialFrameMax, p.ReverseDNS = uint32(t.InitialFrameMax), t.ReverseDNS
	p.ConsumerTimeoutResponse = t.ConsumerTimeoutResponse

	api, metrics := &so.Web.API, &so.Web.Metrics
	api.ProductName, api.NodeTags = t.ProductName, t.NodeTags
	api.HTTP, api.HTTPS = t.HTTP, t.HTTPS
	metrics.HTTP, metrics.HTTPS = t.Metrics, t.SecureMetrics

	so.ClusterTags, so.StartupDelay, so.Cluster.PauseIfAllDown = t.ClusterTags, t.StartupDelay, t.PauseIfAllDown
}
