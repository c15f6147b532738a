package config

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/server"
)

// backendNames maps the aliases and RabbitMQ module names of the auth backends to their canonical
// names.
var backendNames = map[string]string{
	"internal": "internal", "rabbit_auth_backend_internal": "internal",
	"internal_loopback": "internal_loopback", "rabbit_auth_backend_internal_loopback": "internal_loopback",
	"http": "http", "rabbit_auth_backend_http": "http",
	"ldap": "ldap", "rabbit_auth_backend_ldap": "ldap",
	"oauth2": "oauth2", "oauth": "oauth2", "rabbit_auth_backend_oauth2": "oauth2",
	"cache": "cache", "rabbit_auth_backend_cache": "cache",
}

// supportedBackends is the hint in the error for an unsupported backend. Skipping such a backend
// with a warning could admit other users than the operator intends.
const supportedBackends = "the supported backends are internal, internal_loopback, http, ldap, oauth2 and cache"

// numberedStep is the entry with one number in a list of backends.
type numberedStep struct {
	number string
	login.Step
}

// backendKeys returns the keys of a list of auth backends under prefix.
func backendKeys(prefix string, at *[]login.Step) []key {
	var all []numberedStep // compareKeys groups the keys of each number, longer keys first
	add := func(put func(step *login.Step, name string) error) setter {
		return func(s Setting) error {
			number := strings.Split(strings.TrimPrefix(s.Key, prefix), ".")[0]
			if _, err := strconv.ParseUint(number, 10, 31); err != nil {
				return s.errorf("the key must contain a number that gives the backend's position, such as %s1", prefix)
			}
			name, known := backendNames[s.Value]
			if !known {
				return s.errorf("unsupported backend; %s", supportedBackends)
			}
			if len(all) == 0 || all[len(all)-1].number != number {
				all = append(all, numberedStep{number: number})
			}
			if err := put(&all[len(all)-1].Step, name); err != nil {
				return s.errorf("%v", err)
			}
			*at = nil
			for _, each := range all {
				*at = append(*at, completeStep(each.Step))
			}
			return nil
		}
	}
	authz := add(func(step *login.Step, name string) error { step.Authz = append(step.Authz, name); return nil })
	return []key{
		{name: prefix + "$num", set: add(func(step *login.Step, name string) error {
			if step.Authn != "" || step.Authz != nil {
				return errBackendConflict
			}
			step.Authn = name
			return nil
		})},
		{name: prefix + "$num.authn",
			set: add(func(step *login.Step, name string) error { step.Authn = name; return nil })},
		{name: prefix + "$num.authz", set: authz},
		{name: prefix + "$num.authz.$m", set: authz}, // a list, from advanced.config
	}
}

var errBackendConflict = errors.New("cannot be combined with .authn or .authz for the same number")

// completeStep uses the configured backend for both authentication and authorization if only one of
// the two is set.
func completeStep(s login.Step) login.Step {
	if s.Authn == "" {
		s.Authn = s.Authz[0]
	}
	if s.Authz == nil {
		s.Authz = []string{s.Authn}
	}
	return s
}

// finishAuth clears a backend list that equals the default, and runs the checks that involve
// several keys.
func (l *loader) finishAuth() {
	o := &l.options.Logins
	if c := &o.Cache.Of; c.Authn != "" || c.Authz != nil {
		*c = completeStep(*c)
	}
	usual := func(s login.Step) bool { return s.Authn == "internal" && slices.Equal(s.Authz, []string{"internal"}) }
	if len(o.Web) == 0 && len(o.Backends) == 1 && usual(o.Backends[0]) {
		o.Backends = nil
	}
	l.finishLDAP()
}

func cacheKeys(c *login.Cache) []key {
	backend := func(put func(name string)) setter {
		return func(s Setting) error {
			name, known := backendNames[s.Value]
			if !known {
				return s.errorf("unsupported backend; %s", supportedBackends)
			}
			put(name)
			return nil
		}
	}
	authz := backend(func(name string) { c.Of.Authz = append(c.Of.Authz, name) })
	return []key{
		{name: "auth_cache.cached_backend", set: backend(func(name string) { c.Of = login.Step{Authn: name} })},
		{name: "auth_cache.cached_backend.authn", set: backend(func(name string) { c.Of.Authn = name })},
		{name: "auth_cache.cached_backend.authz", set: authz},
		{name: "auth_cache.cached_backend.authz.$m", set: authz}, // a list, from advanced.config
		{name: "auth_cache.cache_ttl", set: authTimeout(&c.TTL)},
		{name: "auth_cache.cache_refusals", set: boolean(&c.Refusals)},
		{name: "auth_cache.cache_module", class: Internal, ignoreReason: "Leveret has only one cache implementation"},
	}
}

func httpAuthKeys(h *login.HTTP) []key {
	return append([]key{
		{name: "auth_http.http_method", set: boolChoice(&h.Post, "post", "get")},
		{name: "auth_http.user_path", set: nonEmptyString(&h.UserPath)},
		{name: "auth_http.vhost_path", set: nonEmptyString(&h.VHostPath)},
		{name: "auth_http.resource_path", set: nonEmptyString(&h.ResourcePath)},
		{name: "auth_http.topic_path", set: nonEmptyString(&h.TopicPath)},
		{name: "auth_http.request_timeout", set: authTimeout(&h.RequestTimeout)},
		{name: "auth_http.connection_timeout", set: authTimeout(&h.ConnectTimeout)},
		{name: "auth_http.authorization_failure_disclosure", lenient: true, set: boolean(&h.DiscloseReasons)},
	}, clientTLSKeys("auth_http.ssl_options", &h.TLS)...)
}

// authTimeout accepts a time limit in milliseconds, up to one day. infinity means one day.
func authTimeout(at *time.Duration) setter {
	return func(s Setting) error {
		if s.Value == "infinity" {
			*at = 24 * time.Hour
			return nil
		}
		return millisecondsBetween(at, time.Millisecond, 24*time.Hour)(s)
	}
}

// clientTLSKeys returns the keys for TLS connections to an external service. The service's
// certificate is verified by default, as in RabbitMQ 3.13 and later.
func clientTLSKeys(prefix string, t *login.TLS) []key {
	p := prefix + "."
	all := []key{
		{name: p + "verify", set: boolChoice(&t.NoVerify, "verify_none", "verify_peer")},
		{name: p + "peer_verification", set: boolChoice(&t.NoVerify, "verify_none", "verify_peer")},
		{name: p + "hostname_verification", set: boolChoice(&t.AnyHost, "none", "wildcard")},
		{name: p + "sni", set: serverName(t)},
		{name: p + "server_name_indication", set: serverName(t)},
		{name: p + "certfile", set: nonEmptyString(&t.CertFile)},
		{name: p + "keyfile", set: nonEmptyString(&t.KeyFile)},
		{name: p + "cacertfile", set: nonEmptyString(&t.CAFile)},
		{name: p + "password", set: anyString(&t.Password)},
		{name: p + "versions.$version", set: tlsVersion(&t.MinVersion, &t.MaxVersion)},
		{name: p + "ciphers.$cipher", set: cipher(&t.Ciphers)},
		{name: p + "fail_if_no_peer_cert", class: Internal, ignoreReason: "a TLS server always presents a certificate"},
		{name: p + "depth", lenient: true, guards: true,
			set: optional(&t.Depth, func(at *int) setter { return integer(at, 0, 255) })},
		{name: p + "reuse_sessions", class: Internal, ignoreReason: "sessions with auth backends are never resumed"},
		{name: p + "crl_check", set: unsupported("revocation lists are not checked for auth backend servers", "false")},
	}
	for _, k := range tlsKeys(prefix, new(server.TLS)) { // the remaining keys are handled as for listeners
		if !strings.HasPrefix(k.name, p+"crl_") &&
			!slices.ContainsFunc(all, func(have key) bool { return have.name == k.name }) {
			all = append(all, k)
		}
	}
	return all
}

// optional stores a pointer to the value that parse accepts, for settings whose zero value differs
// from their default.
func optional[T any](at **T, parse func(*T) setter) setter {
	return func(s Setting) error {
		value := new(T)
		err := parse(value)(s)
		if err == nil {
			*at = value
		}
		return err
	}
}

// serverName accepts the host name to expect in the service's certificate. The values disable and
// none turn off SNI in RabbitMQ, and with it the host name check. They change nothing here, so that
// only hostname_verification can weaken the verification.
func serverName(t *login.TLS) setter {
	return func(s Setting) error {
		if s.Value == "disable" || s.Value == "none" {
			return nil
		}
		return nonEmptyString(&t.ServerName)(s)
	}
}

// commonMistakes maps keys that appear in real files but never existed in RabbitMQ to the correct
// keys.
var commonMistakes = map[string]string{
	"auth_ldap.bind_dn":       "auth_ldap.dn_lookup_bind.user_dn",
	"auth_ldap.bind_password": "auth_ldap.dn_lookup_bind.password",
	"auth_ldap.cache.ttl":     "auth_cache.cache_ttl", "auth_oauth2.audience": "auth_oauth2.resource_server_id",
}
