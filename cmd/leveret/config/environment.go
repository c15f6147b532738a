package config

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/server"
)

// Values holds settings by their names in RabbitMQ's application environment.
type Values map[string]any

// Applications returns the settings in effect, including defaults, as `rabbitmqctl environment`
// lists them: by Erlang application and advanced.config name. It omits passwords. Settings that
// RabbitMQ does not have are under the application "leveret".
func (o *Options) Applications() map[string]Values {
	api, metrics, p := &o.Web.API, &o.Web.Metrics, &o.Prometheus
	rates := "basic"
	if api.NoRates {
		rates = "none"
	}
	return map[string]Values{
		"leveret": {"cluster_name": o.ClusterName, "compatibility": o.Compatibility, "data_dir": o.DataDir,
			"definitions": o.Definitions, "archive": o.objectStoreValues(),
			"enabled_plugins": o.Plugins, "node_name": o.NodeName, "pid_file": o.PIDFile},
		"rabbit":                    o.rabbit(),
		"rabbitmq_management":       o.managementValues(),
		"rabbitmq_management_agent": {"disable_metrics_collector": api.DisableStats, "rates_mode": rates},
		"rabbitmq_prometheus": {"path": metrics.Path, "return_per_object_metrics": metrics.PerObject,
			"tcp_config": Values{"ip": p.IP, "port": p.Port},
			"ssl_config": tlsValues(&o.Web.MetricsCertificate, p.TLSIP, p.TLSPort)},
		amqp10Plugin:   o.amqp10Values(),
		StreamPlugin:   o.streamValues(),
		KafkaPlugin:    o.kafkaValues(),
		MQTTPlugin:     o.mqttValues(),
		WebMQTTPlugin:  o.Listen.WebMQTT.values(&o.WebMQTT),
		STOMPPlugin:    o.stompValues(),
		WebSTOMPPlugin: o.webSTOMPValues(),
		ShovelPlugin:   shovelValues(&o.Links),
		"amqp_client":  clientValues(&o.Links),
	}
}

func (o *Options) rabbit() Values {
	l, u, p, a := &o.Listen, o.firstUser(), &o.Protocol, &o.Alarms
	return Values{
		"auth_mechanisms":     p.Mechanisms,
		"channel_max":         o.unlessZero(p.ChannelMax, "channel_max", "max_channels_per_connection"),
		"connection_max":      limitOrInfinity(o.Limits.Connections),
		"consumer_timeout":    durationOrInfinity(o.ConsumerTimeout),
		"default_permissions": []string{u.Configure, u.Write, u.Read},
		"default_user":        u.Name, "default_user_tags": u.Tags, "default_vhost": o.FirstBoot.VHost,
		"disk_free_limit":   watermark(a.DiskAbsolute, a.DiskRelative),
		"frame_max":         o.unlessZero(p.FrameMax, "frame_max"),
		"handshake_timeout": durationOrInfinity(p.HandshakeTimeout),
		"heartbeat":         int(p.Heartbeat.Seconds()),
		"log":               o.Log.values(), "loopback_users": o.LoopbackUsers, "max_message_size": p.MaxMessageSize,
		"link_max_per_session": o.AMQP10.MaxLinks, "session_max_per_connection": o.AMQP10.MaxSessions,
		"proxy_protocol":        o.Sockets.Proxy,
		"ssl_cert_login_from":   cmp.Or(p.CertificateName.From, "distinguished_name"),
		"ssl_handshake_timeout": durationOrInfinity(p.TLSTimeout),
		"ssl_listeners":         l.TLS, "ssl_options": tlsValues(&o.TLS, "", 0),
		"tcp_listen_options": l.socketValues(&o.Sockets),
		"tcp_listeners":      l.TCP, "vm_memory_high_watermark": watermark(a.MemoryAbsolute, a.MemoryRelative),
		"vm_memory_high_watermark_paging_ratio": a.PagingRatio,
	}
}

// unlessZero returns a limit, or 0 if one of its keys has that value. See zeroMeans.
func (o *Options) unlessZero(limit any, keys ...string) any {
	if slices.ContainsFunc(keys, func(key string) bool { return o.hasSetting(key, "0") }) {
		return 0
	}
	return limit
}

// watermark returns the limit that applies (see Alarms), or "default" if it comes from the
// compatibility level.
func watermark(absolute uint64, relative float64) any {
	switch {
	case relative > 0:
		return relative
	case relative == CompatibilityDefault && absolute == 0:
		return "default"
	}
	return absolute
}

func limitOrInfinity(n int) any {
	if n == 0 {
		return "infinity"
	}
	return n
}

func durationOrInfinity(d time.Duration) any {
	if d < 0 || d == noTimeout {
		return "infinity"
	}
	return d.Milliseconds()
}

func (l *Log) values() Values {
	return Values{"categories": l.Categories, "console": l.Console.values(), "dir": l.Dir, "exchange": l.Exchange,
		"file":      l.File.values(),
		"file_name": l.FileName, "level": cmp.Or(l.Level, "info")}
}

func (o Output) values() Values {
	return Values{"enabled": o.Enabled, "json": o.JSON, "level": o.Level}
}

func (o *Options) managementValues() Values {
	m, w := &o.Web.API, &o.Management
	return Values{"cors_allow_origins": m.CORSOrigins, "cors_max_age": int(m.CORSMaxAge.Seconds()),
		"disable_stats":      m.DisableStats,
		"max_http_body_size": m.MaxBody, "path_prefix": m.PathPrefix,
		"ssl_config": tlsValues(&o.Web.HTTPSCertificate, w.TLSIP, w.TLSPort),
		"tcp_config": Values{"ip": w.IP, "port": w.Port}}
}

// tlsValues returns the options of a TLS listener, without the key's password. It omits the address if
// port is 0.
func tlsValues(t *server.TLS, ip string, port int) Values {
	v := Values{"cacertfile": t.CAFile, "certfile": t.CertFile, "depth": t.Depth,
		"fail_if_no_peer_cert": t.RequirePeer, "keyfile": t.KeyFile,
		"verify": "verify_none"}
	if t.VerifyPeer {
		v["verify"] = "verify_peer"
	}
	if port != 0 {
		v["ip"], v["port"] = ip, port
	}
	return v
}

// Variables returns the RABBITMQ_* variables in environ by name, with secrets masked.
func Variables(environ []string) map[string]string {
	all := map[string]string{}
	for name, value := range rabbitVariables(environ) {
		s := Setting{Key: strings.ToLower(name), Value: value}
		if strings.HasSuffix(name, "_ARGS") { // Erlang arguments hold their own keys, such as -setcookie
			s.Key = value
			if strings.Count(value, "://") > 1 { // masked finds the password of only one URL
				s.Value = mask
			}
		}
		all["RABBITMQ_"+name] = s.masked().Value
	}
	return all
}
