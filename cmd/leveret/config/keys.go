package config

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/sealed"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/server"
)

// key describes one key of rabbitmq.conf.
type key struct {
	name    string // $x matches any one word, and * all remaining words
	set     setter // nil if the key is ignored
	lenient bool   // see the function lenient
	invalid *bool  // see keepClosed
	closes  scope  // see catchMisspellings
	guards  bool   // see guarding

	// The other fields describe an ignored key. See the functions internal, missing and protection.
	class        Class
	ignoreReason string
	fix          string
	harmless     []string
}

// keys returns every valid configuration key. The setters store their values in o.
func keys(o *Options) []key {
	return slices.Concat(
		listenKeys(o),
		amqp10Keys(o),
		streamKeys(&o.Stream, &o.Listen.Stream),
		kafkaKeys(&o.Kafka, &o.Listen.Kafka),
		mqttKeys(o),
		o.Listen.WebMQTT.keys("web_mqtt", &o.WebMQTT),
		stompKeys(&o.STOMP, &o.Listen.STOMP, &o.Listen.WebSTOMP),
		o.Listen.WebSTOMP.keys("web_stomp", &o.WebSTOMP),
		linkKeys(&o.Links),
		listenerTLSKeys("ssl_options", &o.TLS),
		loginKeys(o),
		firstBootKeys(o),
		vhostKeys(&o.VHosts),
		limitKeys(o),
		alarmKeys(o),
		nodeKeys(o),
		logKeys(&o.Log),
		logOutputKeys(&o.Log),
		tuningKeys(o),
		managementKeys(o),
		metricsKeys(o),
		clusterKeys(o),
		balancingKeys(&o.Cluster.Balancing),
		backendKeys("auth_backends.", &o.Logins.Backends),
		backendKeys("http_dispatch.auth_backends.", &o.Logins.Web),
		httpAuthKeys(&o.Logins.HTTP),
		cacheKeys(&o.Logins.Cache),
		oauth2Keys(&o.Logins.OAuth2),
		ldapKeys(&o.Logins.LDAP),
		uiLoginKeys(&o.Logins.Page),
		objectStoreKeys(&o.ObjectStores),
		ignoredKeys(),
	)
}

func listenKeys(o *Options) []key {
	return slices.Concat(o.Listen.keys("", &o.Sockets), lenient(linuxSocketKeys("", &o.Sockets)...), []key{
		{name: "handshake_timeout", set: timeout(&o.Protocol.HandshakeTimeout)},
		{name: "ssl_handshake_timeout", set: timeout(&o.Protocol.TLSTimeout)},
		{name: "proxy_protocol_trusted.$name", set: network(&o.Proxies)},
	})
}

func commonTLSKeys(prefix string, t *server.TLS) []key {
	p := prefix + "."
	return append([]key{
		{name: p + "certfile", set: nonEmptyString(&t.CertFile)},
		{name: p + "keyfile", set: nonEmptyString(&t.KeyFile)},
		{name: p + "cacertfile", set: nonEmptyString(&t.CAFile)},
		{name: p + "password", set: anyString(&t.Password)},
		{name: p + "verify", set: boolChoice(&t.VerifyPeer, "verify_peer", "verify_none")},
		{name: p + "fail_if_no_peer_cert", set: boolean(&t.RequirePeer)},
		{name: p + "depth", set: integer(&t.Depth, 0, 255)},
		{name: p + "versions.$version", set: tlsVersion(&t.MinVersion, &t.MaxVersion)},
		{name: p + "ciphers.$cipher", set: cipher(&t.Ciphers)},
		{name: p + "crl_check", set: oneOf(&t.Revocation, "false", "true", "peer", "best_effort")},
		{name: p + "crl_sources.$index", set: crlSource(&t.RevocationFetch)},
		{name: p + "crl_sources.$index.timeout", set: milliseconds(&t.RevocationFetch)},
		{name: p + "crl_sources.$index.path", set: stringList(&t.RevocationDirs)},
		{name: p + "cert", set: unsupported("set certfile to a PEM file instead")},
		{name: p + "key.$kind", set: unsupported("set keyfile to a PEM file instead")},
		{name: p + "cacerts.$name", set: unsupported("set cacertfile to a PEM file instead")},
		{name: p + "psk_identity", set: unsupported("use certificates instead of pre-shared keys")},
		{name: p + "verify_fun", set: unsupported("Leveret cannot run Erlang functions")},
	}, ignoredTLSKeys(prefix)...)
}

// tlsKeys returns the keys for a TLS client whose key exchange groups cannot be restricted.
func tlsKeys(prefix string, t *server.TLS) []key {
	return slices.Concat(commonTLSKeys(prefix, t),
		internal("each connection uses a new TLS session", prefix+".reuse_sessions"),
		serverOnlyKeys(prefix),
		protection("Leveret cannot restrict the key exchange groups of this client", "restrict the groups on the server and remove "+
			"the setting", nil, prefix+".supported_groups.$index"))
}

// listenerTLSKeys returns the keys of a TLS listener.
func listenerTLSKeys(prefix string, t *server.TLS) []key {
	return append(allTLSKeys(prefix, t), protection("Leveret cannot select a certificate or a client verification by "+
		"host name", "use one certificate for all host names, set the strictest verification for the whole listener, "+
		"and remove the setting", nil, prefix+".{sni_fun,sni_hosts,sni_hosts.*}")...)
}

func serverOnlyKeys(prefix string) []key {
	return internal("only a TLS server uses it", prefix+".{sni_fun,sni_hosts}")
}

// allTLSKeys returns the keys for every field of t.
func allTLSKeys(prefix string, t *server.TLS) []key {
	return append(commonTLSKeys(prefix, t), guarding(
		key{name: prefix + ".supported_groups.$index", set: group(&t.Groups)},
		key{name: prefix + ".reuse_sessions", set: boolChoice(&t.NoResumption, "false", "true")})...)
}

func loginKeys(o *Options) []key {
	p := &o.Protocol
	return []key{
		{name: "auth_mechanisms.$name", set: o.mechanism},
		{name: "loopback_users", set: emptyList(&o.LoopbackUsers)},
		{name: "loopback_users.$user", set: o.loopback},
		{name: "guest_from_public_addresses", set: boolChoice(&o.PrivateGuest, "false", "true")},
		{name: "ssl_cert_login_from", set: oneOf(&p.CertificateName.From, "distinguished_name", "common_name",
			"subject_alternative_name", "subject_alt_name")},
		{name: "ssl_cert_login_san_type", set: oneOf(&p.CertificateName.SANType, "dns", "ip", "email", "uri", "other_name")},
		{name: "ssl_cert_login_san_index", set: integer(&p.CertificateName.SANIndex, 0, 255)},
		{name: "password_hashing_module", set: o.hashing},
		{name: "anonymous_login_user", set: anyString(&p.Anonymous.User)},
		{name: "anonymous_login_pass", set: anyString(&p.Anonymous.Password)},
		{name: "credential_validator.validation_backend",
			set: oneOf(&o.passwordValidator, lengthValidator, regexpValidator, acceptAllValidator)},
		{name: "credential_validator.min_length", set: integer(&o.Rules.PasswordLength, 0, math.MaxInt32)},
		{name: "credential_validator.regexp", set: nonEmptyString(&o.Rules.PasswordPattern)},
	}
}

func firstBootKeys(o *Options) []key {
	f, r := o.firstUser(), &o.Web.Definitions
	limit := func(field func(*server.TLS) setter) setter {
		return func(s Setting) error {
			r.Limits = cmp.Or(r.Limits, &server.TLS{Depth: math.MaxUint8})
			return field(r.Limits)(s)
		}
	}
	return []key{
		{name: "default_user", set: nonEmptyString(&f.Name)},
		{name: "default_pass", set: anyString(&f.Password)},
		{name: "default_vhost", set: nonEmptyString(&o.FirstBoot.VHost)},
		{name: "default_user_tags.$tag", set: nameSet(&f.Tags)},
		{name: "default_permissions.configure", set: anyString(&f.Configure)},
		{name: "default_permissions.write", set: anyString(&f.Write)},
		{name: "default_permissions.read", set: anyString(&f.Read)},
		{name: "default_queue_type", set: o.queueType},
		{name: "load_definitions", set: nonEmptyString(&o.Definitions)},
		{name: "management.load_definitions", set: nonEmptyString(&o.Definitions)},
		{name: "definitions.local.path", set: nonEmptyString(&o.Definitions)},
		{name: "definitions.import_backend", set: o.importBackend},
		{name: "definitions.https.url", set: nonEmptyString(&r.URL)},
		{name: "definitions.tls.verify", set: o.verifyDefinitions},
		{name: "definitions.tls.cacertfile", set: nonEmptyString(&r.CAFile)},
		{name: "definitions.tls.certfile", set: nonEmptyString(&r.CertFile)},
		{name: "definitions.tls.keyfile", set: nonEmptyString(&r.KeyFile)},
		{name: "definitions.tls.password", set: anyString(&r.Password)},
		{name: "definitions.tls.depth", lenient: true, guards: true,
			set: limit(func(t *server.TLS) setter { return integer(&t.Depth, 0, 255) })},
		{name: "definitions.tls.versions.$version", lenient: true, guards: true,
			set: limit(func(t *server.TLS) setter { return tlsVersion(&t.MinVersion, &t.MaxVersion) })},
		{name: "definitions.tls.ciphers.$cipher", lenient: true, guards: true,
			set: limit(func(t *server.TLS) setter { return cipher(&t.Ciphers) })},
		{name: "definitions.tls.crl_check",
			set: unsupported("certificate revocation lists are checked only for client certificates", "false")},
		{name: "definitions.tls.cert", set: unsupported("set certfile to a PEM file instead")},
		{name: "definitions.tls.cacerts.$name", set: unsupported("set cacertfile to a PEM file instead")},
		{name: "definitions.skip_if_unchanged", lenient: true, set: boolean(&o.SkipUnchangedDefinitions)},
	}
}

func limitKeys(o *Options) []key {
	l, p := &o.Limits, &o.Protocol
	channelMax := zeroMeans(math.MaxUint16, &p.ChannelMax, integer(&p.ChannelMax, 0, math.MaxUint16))
	return []key{
		{name: "heartbeat", set: zeroMeans(-1, &p.Heartbeat, seconds(&p.Heartbeat))},
		{name: "frame_max", set: o.frameMax},
		{name: "channel_max", set: channelMax},
		{name: "max_channels_per_connection", set: channelMax},
		{name: "connection_max", set: limitOrUnlimited(&l.Connections)},
		{name: "max_connections", set: limitOrUnlimited(&l.Connections)},
		{name: "ranch_connection_max", set: limitOrUnlimited(&o.listenerConnections)},
		{name: "max_message_size", set: size(&p.MaxMessageSize)},
		{name: "consumer_timeout", set: zeroMeans(-1, &o.ConsumerTimeout, milliseconds(&o.ConsumerTimeout))},
		{name: "parked.max_bytes_per_queue", set: quantity(&l.ParkedQueueBytes, units.Bytes, 1, math.MaxInt64)},
		{name: "parked.max_bytes_per_node", set: quantity(&l.ParkedNodeBytes, units.Bytes, 1, math.MaxInt64)},
		{name: "channel_max_per_node", set: limitOrUnlimited(&l.Channels)},
		{name: "consumer_max_per_channel", set: limitOrUnlimited(&l.ConsumersPerChannel)},
		{name: "vhost_max", set: limitOrUnlimited(&l.VHosts)},
		{name: "cluster_queue_limit", set: limitOrUnlimited(&l.Queues)},
		{name: "cluster_exchange_limit", set: limitOrUnlimited(&l.Exchanges)},
		{name: "runtime_parameters.limits.$component", set: o.parameters},
	}
}

func alarmKeys(o *Options) []key {
	a := &o.Alarms
	return []key{
		{name: "vm_memory_high_watermark.relative", set: ratio(&a.MemoryRelative)},
		{name: "vm_memory_high_watermark.absolute", set: size(&a.MemoryAbsolute)},
		{name: "vm_memory_high_watermark_paging_ratio", set: ratio(&a.PagingRatio)},
		{name: "total_memory_available_override_value", set: size(&a.MemoryTotal)},
		{name: "disk_free_limit.relative", set: ratio(&a.DiskRelative)},
		{name: "disk_free_limit.absolute", set: size(&a.DiskAbsolute)},
	}
}

func nodeKeys(o *Options) []key {
	return []key{
		{name: "node_name", set: nonEmptyString(&o.NodeName)},
		{name: "data_dir", set: nonEmptyString(&o.DataDir)},
		{name: "pid_file", set: nonEmptyString(&o.PIDFile)},
		{name: "config_entry_decoder.passphrase", set: o.Decoder.setPassphrase},
		{name: "config_entry_decoder.passphrase_file", set: nonEmptyString(&o.Decoder.File)},
		{name: "config_entry_decoder.cipher", set: oneOf(&o.Decoder.Method.Cipher, sealed.Ciphers()...)},
		{name: "config_entry_decoder.hash", set: oneOf(&o.Decoder.Method.Hash, sealed.Hashes()...)},
		{name: "config_entry_decoder.iterations", set: integer(&o.Decoder.Method.Iterations, 1, sealed.MaxIterations)},
		{name: pluginsKey, set: commaList(&o.Plugins)}, // finishPlugins adds the other sources
		{name: "compatibility", set: oneOf(&o.Compatibility, "3.10", "3.13", "4.3")},
		{name: "cluster_name", set: nonEmptyString(&o.ClusterName)},
		{name: "deprecated_features.permit.$name", set: o.permit},
		{name: "product.version", set: nonEmptyString(&o.Version)},
		{name: "event_exchange.vhost", set: nonEmptyString(&o.eventVHost)},
		{name: "collect_statistics_interval", set: milliseconds(&o.Web.API.SampleEvery)},
		{name: "queue_types.$type.enabled", set: o.enable},
		{name: "exchange_types.local_random.enabled", set: o.enable},
	}
}

func logKeys(l *Log) []key {
	all := []key{
		{name: "log.dir", set: nonEmptyString(&l.Dir)},
		{name: "log.exchange", set: boolean(&l.Exchange)},
		{name: "log.level", set: level(&l.Level)},
		{name: "log.default.level", set: level(&l.Level)},
		{name: "log.console", set: boolean(&l.Console.Enabled)},
		{name: "log.console.level", set: level(&l.Console.Level)},
		{name: "log.console.stdio", set: boolChoice(&l.ToStderr, "stderr", "stdout")},
		{name: "log.console.formatter", set: boolChoice(&l.Console.JSON, "json", "plaintext")},
		{name: "log.file", set: nonEmptyString(&l.FileName)},
		{name: "log.file.level", set: level(&l.File.Level)},
		{name: "log.file.formatter", set: boolChoice(&l.File.JSON, "json", "plaintext")},
	}
	all = append(all, rotationKeys("log.file", func() *Rotation { return &l.Rotation })...)
	for _, category := range logCategories {
		all = append(all, key{name: "log." + category + ".level", set: l.category})
	}
	return all
}

func managementKeys(o *Options) []key {
	m, w, c := &o.Web.API, &o.Management, &o.Web.Connections
	h := func(name string) setter { return func(s Setting) error { m.Headers[name] = s.Value; return nil } }
	return slices.Concat(w.keys("management", &o.Web.HTTPSCertificate, &c.HTTP, &c.HTTPS), []key{
		{name: "management.path_prefix", set: anyString(&m.PathPrefix)},
		{name: "management.cors.allow_origins", set: emptyList(&m.CORSOrigins)},
		{name: "management.cors.allow_origins.$name", set: stringList(&m.CORSOrigins)},
		{name: "management.cors.max_age", set: seconds(&m.CORSMaxAge)},
		{name: "management.csp.policy", set: h("content-security-policy")},
		{name: "management.hsts.policy", set: h("strict-transport-security")},
		{name: "management.headers.content_type_options", set: h("x-content-type-options")},
		{name: "management.headers.xss_protection", set: h("x-xss-protection")},
		{name: "management.headers.frame_options", set: h("x-frame-options")},
		{name: "management.headers.referrer_policy", set: h("referrer-policy")},
		{name: "management.rates_mode", set: o.ratesMode},
		{name: "management.http.max_body_size", set: quantity(&m.MaxBody, units.Bytes, 0, math.MaxInt64)},
		{name: "management.disable_stats", set: boolean(&m.DisableStats)},
		{name: "management_agent.disable_metrics_collector", set: boolean(&m.DisableStats)},
		{name: "management.enable_queue_totals", set: boolean(&m.QueueTotals)},
		{name: "management.disable_basic_auth", set: boolean(&m.NoPasswords)},
		{name: "management.login_session_timeout", set: durationBetween(&m.SessionFor, units.Minutes, time.Minute, 0, century)},
		{name: "management.restrictions.operator_policy_changes.disabled",
			set: boolean(&m.Restrictions.OperatorPolicies)},
		{name: "management.restrictions.quorum_queue_replica_operations.disabled",
			set: boolean(&m.Restrictions.Replicas)},
		{name: "management.require_auth_for_api_reference", set: boolean(&m.Restrictions.Reference)},
		{name: "management.http.hide_allow_header", set: boolean(&m.Restrictions.AllowHeader)},
		{name: "management.definitions.require_json_extension", set: boolean(&m.Restrictions.Uploads)},
		{name: "management.sample_retention_policies.$section.$interval", set: o.retention},
		{name: "management.enable_uaa",
			set: unsupported("RabbitMQ 3.11 replaced it; set management.oauth_enabled, "+
				"management.oauth_client_id and management.oauth_provider_url", "false")},
		// Older RabbitMQ versions had these instead of management.tcp and management.ssl.
		{name: "management.listener.port", set: port(&w.Port)},
		{name: "management.listener.ip", set: ip(&w.IP)},
		{name: "management.listener.ssl", set: w.oldTLS},
	}, listenerTLSKeys("management.listener.ssl_opts", &o.Web.HTTPSCertificate))
}

func metricsKeys(o *Options) []key {
	m, c := &o.Web.Metrics, &o.Web.Connections
	return append(o.Prometheus.keys("prometheus", &o.Web.MetricsCertificate, &c.Metrics, &c.SecureMetrics),
		key{name: "prometheus.tcp.listener", set: o.Prometheus.listener},
		key{name: "prometheus.path", set: nonEmptyString(&m.Path)},
		key{name: "prometheus.return_per_object_metrics", set: boolean(&m.PerObject)},
		key{name: "prometheus.authentication.enabled", set: boolean(&m.Login)})
}

// keys returns the keys of an HTTP listener.
func (w *Ports) keys(prefix string, t *server.TLS, connections, tlsConnections *int) []key {
	return append([]key{
		{name: prefix + ".tcp.port", set: port(&w.Port)},
		{name: prefix + ".tcp.ip", set: ip(&w.IP)},
		{name: prefix + ".ssl.port", set: port(&w.TLSPort)},
		{name: prefix + ".ssl.ip", set: ip(&w.TLSIP)},
		{name: prefix + ".tcp.max_connections", set: limitOrUnlimited(connections)},
		{name: prefix + ".ssl.max_connections", set: limitOrUnlimited(tlsConnections)},
	}, listenerTLSKeys(prefix+".ssl", t)...)
}
