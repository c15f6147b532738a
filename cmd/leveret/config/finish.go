package config

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/server"
)

// This file has the checks that depend on several settings or on the compatibility level.

// finishMechanisms removes ANONYMOUS at compatibility levels before 4.3. Those RabbitMQ versions
// accept the name too, but never allow a login without a password.
func (l *loader) finishMechanisms() {
	o := l.options
	if o.Protocol.Mechanisms != nil && len(o.Protocol.Mechanisms) == 0 {
		l.fail(errors.New("auth_mechanisms: no supported mechanism is listed; use PLAIN, AMQPLAIN, EXTERNAL " +
			"or ANONYMOUS"))
	}
	isAnonymous := func(name string) bool { return name == "ANONYMOUS" }
	if o.Compatibility != "4.3" && slices.ContainsFunc(o.Protocol.Mechanisms, isAnonymous) {
		o.Protocol.Mechanisms = slices.DeleteFunc(o.Protocol.Mechanisms, isAnonymous)
		l.warn("auth_mechanisms: ANONYMOUS is ignored: it requires compatibility = 4.3")
	}
}

// finishAlarms drops a relative limit if the absolute limit is set too, as RabbitMQ does.
func (l *loader) finishAlarms() {
	a := &l.options.Alarms
	for _, limit := range []struct {
		key      string
		relative *float64
	}{{"vm_memory_high_watermark", &a.MemoryRelative}, {"disk_free_limit", &a.DiskRelative}} {
		if l.hasNonZero(limit.key+".absolute") && l.hasNonZero(limit.key+".relative") && *limit.relative != 0 {
			*limit.relative = 0
			l.warn("%s.relative is ignored: %s.absolute takes precedence", limit.key, limit.key)
		}
	}
}

// isSet reports whether any source sets key.
func (l *loader) isSet(key string) bool {
	return slices.ContainsFunc(l.options.Settings, func(s Setting) bool { return s.Key == key })
}

// hasSetting reports whether key is set to value.
func (o *Options) hasSetting(key, value string) bool {
	return slices.ContainsFunc(o.Settings, func(s Setting) bool { return s.Key == key && s.Value == value })
}

// hasNonZero reports whether key is set to a value other than 0.
func (l *loader) hasNonZero(key string) bool {
	return slices.ContainsFunc(l.options.Settings, func(s Setting) bool { return s.Key == key && s.Value != "0" })
}

// finishPasswords keeps only the password rule that the validation backend uses. As in RabbitMQ, no
// rule applies without a backend.
func (l *loader) finishPasswords() {
	r, backend := &l.options.Rules, l.options.passwordValidator
	if backend == "" && (r.PasswordLength != defaultMinPasswordLength || r.PasswordPattern != "") {
		l.warn("credential_validator.* is ignored: it requires validation_backend = %s or %s", lengthValidator,
			regexpValidator)
	}
	if backend != lengthValidator {
		r.PasswordLength = 0
	}
	if backend != regexpValidator {
		r.PasswordPattern = ""
	} else if r.PasswordPattern == "" {
		l.fail(errors.New("credential_validator.regexp is missing: the configured validation_backend requires it"))
	}
}

// finishFeatures handles the deprecated features that are denied. The broker itself enforces
// transient_nonexcl_queues, global_qos and amqp_address_v1.
func (l *loader) finishFeatures() {
	for _, name := range l.options.Refused {
		switch name {
		case "transient_nonexcl_queues", "global_qos", "amqp_address_v1":
		case "management_metrics_collection":
			l.options.Web.API.DisableStats = true
		default:
			l.note("deprecated_features.permit.%s = false is ignored: Leveret does not have that feature", name)
		}
	}
}

// checkCiphers rejects a list in which no cipher suite is supported. The resulting empty list would
// allow all suites.
func (l *loader) checkCiphers(t *server.TLS, prefix string) {
	named := slices.DeleteFunc(slices.Clone(l.options.Settings),
		func(s Setting) bool { return !strings.HasPrefix(s.Key, prefix+".ciphers.") })
	if len(named) > 0 && t.Ciphers == nil {
		l.fail(named[0].errorf("none of the listed cipher suites is supported; unknown and insecure suites " +
			"are skipped"))
	}
}

// requireCertificates makes fail_if_no_peer_cert default to true for verify_peer, unless it is set
// under one of the prefixes. That is the default since Erlang 26, which RabbitMQ 3.13 runs on. At
// compatibility level 3.10, clients without a certificate are accepted.
func (l *loader) requireCertificates(t *server.TLS, prefixes ...string) {
	isSet := slices.ContainsFunc(l.options.Settings, func(s Setting) bool {
		prefix, is := strings.CutSuffix(s.Key, ".fail_if_no_peer_cert")
		return is && slices.Contains(prefixes, prefix)
	})
	if !isSet && l.options.Compatibility != "3.10" {
		t.RequirePeer = t.VerifyPeer
	}
}

// inheritTLS returns the options of a listener without a certificate: those of ssl_options (shared), overridden by
// the listener's own. It checks clients if either of the two asks for it, so no protection is dropped.
func inheritTLS(own, shared server.TLS) server.TLS {
	t := shared
	t.CAFile = cmp.Or(own.CAFile, t.CAFile)
	t.VerifyPeer = t.VerifyPeer || own.VerifyPeer
	t.RequirePeer = t.RequirePeer || own.RequirePeer
	t.NoResumption = t.NoResumption || own.NoResumption
	t.RevocationDirs = slices.Concat(own.RevocationDirs, t.RevocationDirs)
	t.RevocationFetch = cmp.Or(own.RevocationFetch, t.RevocationFetch)
	if own.Revocation != "false" {
		t.Revocation = cmp.Or(own.Revocation, t.Revocation)
	}
	if own.Depth != defaultTLSDepth {
		t.Depth = own.Depth
	}
	if own.MinVersion != 0 || own.MaxVersion != 0 {
		t.MinVersion, t.MaxVersion = own.MinVersion, own.MaxVersion
	}
	if own.Ciphers != nil {
		t.Ciphers = own.Ciphers
	}
	if own.Groups != nil {
		t.Groups = own.Groups
	}
	return t
}

// defaultTLSDepth is Erlang's limit on the intermediate certificates in a chain.
const defaultTLSDepth = 10

// CheckRevocationLists adds a Problem for each local revocation list that a listener cannot use. Load does not read the
// lists, because they can be large and every CLI command loads the configuration.
func (o *Options) CheckRevocationLists() {
	for _, t := range []*server.TLS{&o.TLS, &o.Web.HTTPSCertificate, &o.Web.MetricsCertificate, &o.WebMQTT.TLS,
		&o.WebSTOMP.TLS} {
		for _, p := range t.RevocationProblems() {
			if !slices.Contains(o.Problems, Problem(p)) {
				o.Problems, o.unprotected = append(o.Problems, Problem(p)), true
			}
		}
	}
}
