package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/spelling"
)

// RabbitMQ accepts any key in Erlang terms, so an unknown one does not prevent startup. If it is a near miss of a key
// that restricts access, that key's default must not apply either: the listeners stay closed instead.

// accessTerms returns the keys below a prefix of rabbitmq.conf that restrict access, by their Erlang names. guesses
// are likely mistakes that are too far from the right key, or that belong at another level.
func accessTerms(prefix string) (terms, guesses []string) {
	tls := []string{"verify", "fail_if_no_peer_cert", "cacertfile", "crl_check", "versions", "ciphers"}
	switch prefix {
	case "":
		return []string{"tcp_listeners", "ssl_listeners", "ssl_options", "loopback_users", "auth_mechanisms",
				"auth_backends", "default_user", "default_pass", "default_vhost", "default_user_tags",
				"default_permissions", "anonymous_login_user", "anonymous_login_pass", "ssl_cert_login_from",
				"ssl_cert_login_san_type", "ssl_cert_login_san_index", "credential_validator", "proxy_protocol",
				"proxy_protocol_trusted", "connection_max", "load_definitions", "definitions"},
			append(tls, "default_username", "default_password", "allow_anonymous", "ssl_opts")
	case "ssl_options.", "management.ssl.", "management.listener.ssl_opts.", "prometheus.ssl.",
		"auth_http.ssl_options.", "auth_ldap.ssl_options.", "amqp_client.ssl_options.":
		return tls, []string{"verify_peer"}
	case "management.", "prometheus.", "web_mqtt.", "web_stomp.":
		return []string{"tcp_config", "ssl_config", "listener", "disable_basic_auth", "authentication",
			"restrictions"}, nil
	case "mqtt.", "stomp.", "stream.", "kafka.":
		return []string{"tcp_listeners", "ssl_listeners", "listeners", "default_user", "allow_anonymous"}, nil
	case "auth_ldap.":
		return []string{"vhost_access_query", "resource_access_query", "topic_access_query", "tag_queries", "use_ssl",
			"use_starttls", "ssl_options"}, nil
	case "auth_oauth2.":
		return []string{"scope_prefix", "algorithms"}, nil
	}
	return nil, nil
}

// isMisspelledTerm reports whether key is a near miss of one of accessTerms.
func isMisspelledTerm(prefix, key string) bool {
	terms, guesses := accessTerms(prefix)
	if slices.Contains(terms, key) || key == "default_users" || key == "certfile" { // genuine, although near
		return false
	}
	return slices.Contains(guesses, key) || isNearMiss(key, terms...)
}

// rejectMisspelled reports whether a term's key is misspelled, and if so keeps the listeners closed.
func (l *loader) rejectMisspelled(origin, prefix, key string) bool {
	if !isMisspelledTerm(prefix, key) {
		return false
	}
	t, s := newKeyTable(l.options), Setting{Key: prefix + key, Origin: origin}
	switch k, known := t.find(s.Key); {
	case k.closes != "":
		*k.invalid = true
		l.misspelled(t, s, k.closes)
	case strings.HasPrefix(prefix, "amqp_client.") && k.set == nil: // a pattern matches every such key
		l.misspelled(t, s, linkTLS)
	case known:
		return false
	case prefix == "" && isNearMiss(key, "default_user", "default_pass", "default_username", "default_password"):
		// Closed listeners would not help: a first start stores the password guest for later starts too.
		l.fail(fmt.Errorf("%s: %s is unknown; check its spelling%s", origin, key, t.hintFor(s)))
	case strings.HasPrefix(prefix, "management."):
		l.misspelled(t, s, managementPorts)
	case strings.HasPrefix(prefix, "prometheus."):
		l.misspelled(t, s, metricsPorts)
	case prefix == "kafka.":
		l.misspelled(t, s, kafkaListeners)
	default: // all protocols share the users, the backends and the TLS options
		l.misspelled(t, s, allListeners)
	}
	return true
}

// checkApplicationName keeps the listeners closed if an unknown application, such as rabbitmq, has the access
// settings of the application that it resembles.
func (l *loader) checkApplicationName(origin, name string, settings list) {
	for intended, prefix := range applications {
		terms, _ := accessTerms(prefix)
		restricts := func(setting any) bool {
			key, _, _ := pair(setting)
			return slices.Contains(terms, key)
		}
		if spelling.Distance(name, intended, 2) <= 2 && slices.ContainsFunc(settings, restricts) {
			l.unprotected(allListeners, origin, "application "+name+" is unknown, but has a key that restricts access",
				"rename it to "+intended)
			return
		}
	}
}
