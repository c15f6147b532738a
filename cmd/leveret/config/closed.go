package config

import (
	"errors"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/login"
)

// A protection that cannot be read or applied keeps closed what it was meant to protect. The node still starts if it
// can, so that its other listeners serve and the CLI tools can say what is wrong.

// scope is what a setting protects. Its value is the consequence, as messages state it.
type scope string

const (
	allListeners    scope = "all client and HTTP listeners stay closed"
	messagingPorts  scope = "the listeners of all messaging protocols stay closed"
	amqpListeners   scope = "the AMQP listeners stay closed"
	streamListeners scope = "the stream listeners stay closed"
	kafkaListeners  scope = "the Kafka listeners stay closed"
	managementPorts scope = "the management listeners stay closed"
	metricsPorts    scope = "the metrics listeners stay closed"
	interNodePort   scope = "the inter-node port stays closed"

	allTLS        scope = "all TLS listeners stay closed, and links and syslog open no TLS connections"
	sharedTLS     scope = "the TLS listeners that use ssl_options stay closed"
	managementTLS scope = "the management HTTPS listener stays closed"
	metricsTLS    scope = "the metrics HTTPS listener stays closed"
	webMQTTTLS    scope = "the Web MQTT TLS listener stays closed"
	webSTOMPTLS   scope = "the Web STOMP TLS listener stays closed"

	linkTLS        scope = "shovels and federation links open no TLS connections"
	syslogTLS      scope = "nothing is sent to syslog over TLS"
	syslogOutput   scope = "nothing is sent to syslog"
	definitionsTLS scope = "definitions are not downloaded"
	ldapBackend    scope = allListeners + " if auth_backends uses ldap"
	httpBackend    scope = allListeners + " if auth_backends uses http"
	oauth2Backend  scope = allListeners + " if auth_backends uses oauth2"
	amqp10Guests   scope = "AMQP 1.0 clients need credentials"
)

// scopeOf returns what the setting with the given key protects. A key that is not listed protects everything, so a
// new one cannot fail open.
func scopeOf(key string) scope {
	for _, s := range []struct {
		prefix string
		scope
	}{
		{"ssl_options.", sharedTLS}, {"trust_store.", sharedTLS}, {"plugin rabbitmq_trust_store", sharedTLS},
		{"application rabbitmq_trust_store", sharedTLS}, {"application ssl", allTLS},
		{"management.ssl.", managementTLS}, {"management.listener.ssl_opts.", managementTLS},
		{"prometheus.ssl.", metricsTLS}, {"web_mqtt.ssl.", webMQTTTLS}, {"web_stomp.ssl.", webSTOMPTLS},
		{"management.", managementPorts}, {"prometheus.", metricsPorts}, {"listeners.", amqpListeners},
		{"stream.", streamListeners}, {"kafka.", kafkaListeners}, {"amqp1_0.", amqp10Guests},
		{"cluster.", interNodePort}, {"distribution.", interNodePort}, {"cluster_formation.", messagingPorts},
		{"amqp_client.", linkTLS}, {"log.syslog.ssl_options.", syslogTLS}, {"log.syslog.", syslogOutput},
		{"definitions.tls.", definitionsTLS},
		{"auth_ldap.", ldapBackend}, {"auth_http.", httpBackend}, {"auth_oauth2.", oauth2Backend},
	} {
		if strings.HasPrefix(key, s.prefix) {
			return s.scope
		}
	}
	return allListeners
}

// guarding marks lenient keys that restrict something. An invalid value keeps the key's scope closed, because the
// default would allow more.
func guarding(keys ...key) []key {
	for n := range keys {
		keys[n].lenient, keys[n].guards = true, true
	}
	return keys
}

// unprotected records a Problem that keeps s closed. cause names the setting and says why it is not in effect.
func (l *loader) unprotected(s scope, origin, cause, fix string) {
	l.problem(origin, cause+", so "+string(s), fix)
	l.close(s)
}

// close keeps s closed because of the latest Problem.
func (l *loader) close(s scope) {
	if l.closed == nil {
		l.closed = map[scope]string{}
	}
	l.closed[s], l.options.unprotected = l.options.Problems[len(l.options.Problems)-1].String(), true
}

// Unprotected reports whether one of the Problems keeps something closed.
func (o *Options) Unprotected() bool { return o.unprotected }

// whyClosed returns a Problem that keeps one of the scopes closed, or "".
func (l *loader) whyClosed(scopes ...scope) string {
	for _, s := range scopes {
		if why := l.closed[s]; why != "" {
			return why
		}
	}
	return ""
}

// usesBackend reports whether any login can reach the named auth backend.
func (l *loader) usesBackend(name string) bool {
	a := &l.options.Logins
	return slices.ContainsFunc(slices.Concat(a.Backends, a.Web, []login.Step{a.Cache.Of}), func(s login.Step) bool {
		return s.Authn == name || slices.Contains(s.Authz, name)
	})
}

// closeListeners removes the listeners that must stay closed. It runs after the defaults are filled in.
func (l *loader) closeListeners() {
	o, everything := l.options, []scope{allListeners}
	for name, s := range map[string]scope{"ldap": ldapBackend, "http": httpBackend, "oauth2": oauth2Backend} {
		if l.usesBackend(name) {
			everything = append(everything, s)
		}
	}
	closed := func(scopes ...scope) bool { return l.whyClosed(append(scopes, everything...)...) != "" }
	closedTLS := func(own scope) bool {
		return closed(own, allTLS) || slices.Contains(l.inherits, own) && closed(sharedTLS)
	}
	for _, p := range o.protocols() {
		if closed(p.own, messagingPorts) {
			p.TCP, p.TLS = nil, nil
		} else if closedTLS(p.tls) {
			p.TLS = nil
		}
	}
	for w, s := range map[*Ports][2]scope{&o.Management: {managementPorts, managementTLS},
		&o.Prometheus: {metricsPorts, metricsTLS}} {
		if closed(s[0]) {
			w.Port, w.TLSPort = 0, 0
		} else if closedTLS(s[1]) {
			w.TLSPort = 0
		}
	}
	if l.closed[amqp10Guests] != "" {
		o.AMQP10.RefuseAnonymous = true
	}
}

// closeConnections stops the connections that the node itself would open without a protection. A node cannot run
// without its peers or its definitions, so it does not start then.
func (l *loader) closeConnections() {
	o := l.options
	o.Links.TLS.Refusal = l.whyClosed(linkTLS, allTLS)
	y := &o.Log.Syslog
	if overTLS := y.Transport == "tls" || y.Transport == "ssl"; l.closed[syslogOutput] != "" ||
		overTLS && l.whyClosed(syslogTLS, allTLS) != "" {
		y.Enabled = false
	}
	if why := l.closed[definitionsTLS]; why != "" && o.importsURL {
		l.fail(errors.New("the node cannot start without its definitions: " + why))
	}
	if c, why := &o.Cluster, l.closed[interNodePort]; why != "" {
		o.Peers.NoStandby, c.Refusal = true, errors.New("a cluster node needs its inter-node port: "+why)
		if c.Listen != "" || len(c.Seeds) > 0 || o.Peers.DNSName != "" {
			l.fail(c.Refusal)
		}
	}
}
