package config

import (
	"slices"
	"strings"
)

// This file reports the ignored plugins, Erlang applications and environment variables.

// The reasons that a plugin shares with its keys.
const (
	noTracing     = "Leveret does not write trace files"
	noTrustStore  = "Leveret has no trust store"
	trustStoreFix = "list only the trusted certificates in ssl_options.cacertfile, set ssl_options.verify = " +
		"verify_peer and ssl_options.fail_if_no_peer_cert = true, and remove the setting"

	amqp10ClientTLS     = "AMQP 1.0 shovels take their TLS settings from amqp_client.ssl_options and from their URIs"
	federationInternals = "it tunes how RabbitMQ supervises and stops its federation links"
)

// BuiltInPlugins are the RabbitMQ plugins whose features are always on in Leveret.
var BuiltInPlugins = []string{
	amqp10Plugin, "rabbitmq_auth_backend_cache", "rabbitmq_auth_backend_http", "rabbitmq_auth_backend_ldap",
	"rabbitmq_auth_backend_oauth2", "rabbitmq_auth_mechanism_ssl", "rabbitmq_consistent_hash_exchange",
	"rabbitmq_delayed_message_exchange", "rabbitmq_management", "rabbitmq_management_agent",
	"rabbitmq_message_deduplication", "rabbitmq_peer_discovery_common", "rabbitmq_peer_discovery_k8s",
	"rabbitmq_prometheus", "rabbitmq_random_exchange", "rabbitmq_recent_history_exchange", "rabbitmq_web_dispatch",
}

// ignoredPlugins returns the other plugins that come with RabbitMQ.
func ignoredPlugins() []key {
	return slices.Concat(
		internal("it lists Erlang processes", "rabbitmq_top"),
		missing("Leveret does not have this exchange type", "rabbitmq_{jms_topic_exchange,sharding}"),
		missing("Leveret has no AWS, Consul or etcd peer discovery; use classic_config, dns or k8s",
			"rabbitmq_peer_discovery_{aws,consul,etcd}"),
		missing(noTracing, "rabbitmq_tracing"),
		protection(noTrustStore, trustStoreFix, nil, "rabbitmq_trust_store"),
	)
}

// ignoredPlugin describes a plugin or Erlang application that Leveret does not have.
func ignoredPlugin(name string) key {
	for _, k := range ignoredPlugins() {
		if k.name == name {
			return k
		}
	}
	return key{class: Missing, ignoreReason: "Leveret does not have it, and cannot load Erlang code"}
}

// checkPlugins reports the enabled plugins that Leveret does not have.
func (l *loader) checkPlugins() {
	for _, name := range l.options.Plugins {
		if !slices.Contains(BuiltInPlugins, name) && !slices.Contains(ConfigurablePlugins, name) {
			k := ignoredPlugin(name)
			if near := nearestPlugin(name); k.name == "" && near != "" {
				k.ignoreReason = "the name is unknown; did you mean " + near + "?"
			}
			l.ignore(k, Setting{Key: "plugin " + name, Origin: l.options.PluginSources.Origin(name)})
		}
	}
}

// origin returns where the setting in effect for key was made.
func (l *loader) origin(key string) string {
	for _, s := range l.options.Settings {
		if s.Key == key {
			return s.Origin
		}
	}
	return "configuration"
}

// erlangApplications are the parts of Erlang and of RabbitMQ's internals that advanced.config can
// tune.
var erlangApplications = []string{"aten", "kernel", "khepri", "lager", "mnesia", "os_mon", "osiris", "ra", "ranch",
	"sasl", "ssl", "sysmon_handler"}

// ignoreApplication reports the settings of an Erlang application that Leveret does not have.
func (l *loader) ignoreApplication(file, name string, settings list) {
	k := ignoredPlugin(name)
	switch {
	case l.checkApplication(file, name, settings):
		return
	case name == "kernel" && len(settings) == 1 && hasTerm(settings, kernelInterface):
		return
	case slices.Contains(erlangApplications, name) || k.class == Protection:
		k = key{class: Internal, ignoreReason: "it tunes Erlang or a RabbitMQ component that Leveret does not have"}
	case PluginEnabled([]string{name}, federationCommonPlugin):
		k = key{class: Internal, ignoreReason: federationInternals}
	case name == "amqp10_client":
		k = key{class: Missing, ignoreReason: amqp10ClientTLS}
	}
	l.ignore(k, Setting{Key: "application " + name, Origin: file})
}

// checkApplication reports the settings of an unsupported application that the operator may rely on. It returns true
// if the application is a protection.
func (l *loader) checkApplication(origin, name string, settings list) bool {
	l.checkApplicationName(origin, name, settings)
	k := ignoredPlugin(name)
	switch {
	case name == "kernel" && hasTerm(settings, "inet_dist_listen_min"):
		l.warn("%s: inet_dist_listen_min is ignored: set distribution.listener.port_range.min instead", origin)
	case name == "ssl" && slices.ContainsFunc(settings, restrictsTLS):
		k = key{class: Protection, ignoreReason: "its limits on TLS versions and cipher suites do not apply",
			fix: "set versions and ciphers for each listener, as in ssl_options.versions.1, and remove the setting"}
	}
	if k.class != Protection || len(settings) == 0 {
		return false
	}
	l.ignore(k, Setting{Key: "application " + name, Origin: origin})
	return true
}

func hasTerm(settings list, name string) bool {
	return slices.ContainsFunc(settings, func(s any) bool { key, _, _ := pair(s); return key == name })
}

// restrictsTLS reports whether a setting of Erlang's application ssl forbids something that Go's defaults allow. Those
// start at TLS 1.2.
func restrictsTLS(setting any) bool {
	name, value, _ := pair(setting)
	if name == "versions" || name == "protocol_version" {
		return !strings.Contains(formatTerm(value), "tlsv1.2")
	}
	return !strings.Contains(name, "session") && !strings.Contains(name, "cache") && !strings.Contains(name, "log") &&
		!strings.Contains(name, "timeout") && name != "internal_active_n"
}

// ignoredVariables returns the environment variables that RabbitMQ reads and Leveret does not.
func ignoredVariables() []key {
	return slices.Concat(
		internal("it tunes the Erlang VM", "RABBITMQ_{HIPE_COMPILE,IO_THREAD_POOL_SIZE,DISTRIBUTION_BUFFER_SIZE}",
			"RABBITMQ_{SCHEDULER_BIND_TYPE,MAX_NUMBER_OF_PROCESSES,MAX_NUMBER_OF_ATOMS,SERVER_ERL_ARGS}",
			"RABBITMQ_{SERVER_CODE_PATH,BOOT_MODULE,ALLOW_INPUT,DBG}"),
		internal("Leveret's features are built in, and it loads no plugin files",
			"RABBITMQ_{PLUGINS_DIR,PLUGINS_EXPAND_DIR}"),
		internal("Leveret has no feature flags to enable", "RABBITMQ_{FEATURE_FLAGS,FEATURE_FLAGS_FILE}"),
		missing("all queues and streams are stored in the data directory; set RABBITMQ_MNESIA_DIR to move it",
			"RABBITMQ_{QUORUM_DIR,STREAM_DIR}"),
	)
}

// checkVariables reports the ignored environment variables. It must run after the keys are applied.
func (l *loader) checkVariables() {
	for _, k := range ignoredVariables() {
		if _, ok := l.environ[strings.TrimPrefix(k.name, "RABBITMQ_")]; ok {
			l.ignore(k, Setting{Key: k.name, Origin: "environment"})
		}
	}
}
