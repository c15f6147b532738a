package config

import (
	"cmp"
	"strings"
	"time"
)

// Values holds settings by their names in RabbitMQ's application environment.
type Values map[string]any

// Applications returns the settings in effect, including defaults, as `rabbitmqctl environment`
// lists them: by Erlang application and advanced.config name. It omits passwords. Settings that
// RabbitMQ does not have are under the application "leveret".
func (o *Options) Applications() map[string]Values {
	m, p := &o.Management, &o.Prometheus
	return map[string]Values{
		"leveret": {"cluster_name": o.ClusterName, "compatibility": o.Compatibility, "data_dir": o.DataDir,
			"definitions": o.Definitions, "archive": o.objectStoreValues(),
			"enabled_plugins": o.Plugins, "node_name": o.NodeName, "pid_file": o.PIDFile},
		"rabbit":                    o.rabbit(),
		"rabbitmq_management":       m.values(),
		"rabbitmq_management_agent": {"disable_metrics_collector": m.DisableStats, "rates_mode": m.RatesMode},
		"rabbitmq_prometheus": {"path": p.Path, "return_per_object_metrics": p.PerObject,
			"tcp_config": Values{"ip": p.IP, "port": p.Port},
			"ssl_config": p.TLS.values(p.TLSIP, p.TLSPort)},
		amqp10Plugin:   o.amqp10Values(),
		StreamPlugin:   o.Stream.values(),
		KafkaPlugin:    o.Kafka.values(),
		MQTTPlugin:     o.MQTT.values(),
		WebMQTTPlugin:  o.WebMQTT.values(),
		STOMPPlugin:    o.STOMP.values(),
		WebSTOMPPlugin: o.webSTOMPValues(),
		ShovelPlugin:   o.Links.shovelValues(),
		"amqp_client":  o.Links.clientValues(),
	}
}

func (o *Options) rabbit() Values {
	l, f, limits, a := &o.Listen, &o.FirstBoot, &o.Limits, &o.Alarms
	return Values{
		"auth_mechanisms": o.Login.Mechanisms, "channel_max": limits.ChannelMax,
		"connection_max":      limitOrInfinity(limits.Connections),
		"consumer_timeout":    durationOrInfinity(limits.ConsumerTimeout),
		"default_permissions": []string{f.Configure, f.Write, f.Read},
		"default_user":        f.User, "default_user_tags": f.Tags, "default_vhost": f.VHost,
		"disk_free_limit": watermark(a.DiskAbsolute, a.DiskRelative),
		"frame_max":       limits.FrameMax, "handshake_timeout": durationOrInfinity(l.HandshakeTimeout),
		"heartbeat": int(limits.Heartbeat.Seconds()),
		"log":       o.Log.values(), "loopback_users": o.Login.LoopbackUsers, "max_message_size": limits.MaxMessageSize,
		"link_max_per_session": o.AMQP10.server.MaxLinks, "session_max_per_connection": o.AMQP10.server.MaxSessions,
		"proxy_protocol":        l.sockets.Proxy,
		"ssl_cert_login_from":   cmp.Or(o.Login.CertLoginFrom, "distinguished_name"),
		"ssl_handshake_timeout": durationOrInfinity(l.TLSTimeout),
		"ssl_listeners":         l.TLS, "ssl_options": o.TLS.values("", 0),
		"tcp_listen_options": l.socketValues(),
		"tcp_listeners":      l.TCP, "vm_memory_high_watermark": watermark(a.MemoryAbsolute, a.MemoryRelative),
		"vm_memory_high_watermark_paging_ratio": a.PagingRatio,
	}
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
	if d == 0 {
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

func (m *Management) values() Values {
	return Values{"cors_allow_origins": m.CORSOrigins, "cors_max_age": int(m.CORSMaxAge.Seconds()),
		"disable_stats":      m.DisableStats,
		"max_http_body_size": m.MaxBody, "path_prefix": m.PathPrefix,
		"ssl_config": m.Web.TLS.values(m.Web.TLSIP, m.Web.TLSPort),
		"tcp_config": Values{"ip": m.Web.IP, "port": m.Web.Port}}
}

// values returns the options of a TLS listener, without the key's password. It omits the address if
// port is 0.
func (t *TLS) values(ip string, port int) Values {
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
