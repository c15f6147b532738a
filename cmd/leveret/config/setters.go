package config

import (
	"cmp"
	"crypto/tls"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/units"
)

// level accepts a RabbitMQ log level. Like RabbitMQ, it ignores the operator in a legacy level such
// as =debug.
func level(at *string) setter {
	return func(s Setting) error {
		s.Value = strings.TrimLeft(s.Value, "=!<>")
		return oneOf(at, "debug", "info", "notice", "warning", "error", "critical", "alert", "emergency", "none")(s)
	}
}

// category sets log.NAME.level.
func (l *Log) category(s Setting) error {
	var at string
	err := level(&at)(s)
	l.Categories[s.words()[1]] = at
	return err
}

// date sets log.file.rotation.date.
func (r *Rotation) date(s Setting) error {
	at, err := parseSchedule(s.Value)
	if err != nil {
		return s.errorf("%v", err)
	}
	r.Schedule = at
	return nil
}

// skippedValue is the error of a setter for a value that is ignored with a warning, because
// RabbitMQ starts with it. The string is the reason.
type skippedValue string

func (e skippedValue) Error() string { return string(e) }

// mechanism appends a SASL mechanism. It skips those that only RabbitMQ plugins provide.
func (l *Login) mechanism(s Setting) error {
	if l.Mechanisms == nil {
		l.Mechanisms = []string{} // see finishMechanisms
	}
	if s.checkOneOf("PLAIN", "AMQPLAIN", "EXTERNAL", "ANONYMOUS") != nil {
		return skippedValue("mechanism " + s.Value + " is not supported; use PLAIN, AMQPLAIN, EXTERNAL or ANONYMOUS")
	}
	l.Mechanisms = append(l.Mechanisms, s.Value)
	return nil
}

// loopback sets whether a user may connect only from localhost. RabbitMQ starts with any value, and
// takes a misspelled true for false.
func (l *Login) loopback(s Setting) error {
	if l.LoopbackUsers == nil { // an empty list differs from the default
		l.LoopbackUsers = []string{}
	}
	switch {
	case s.Value == "true":
		l.LoopbackUsers = append(l.LoopbackUsers, s.lastWord())
	case s.Value == "false":
	case slices.Contains([]string{"false", "none", "no", "off"}, strings.ToLower(s.Value)):
		return skippedValue("the value is neither true nor false, so the user can connect from any host")
	default:
		l.LoopbackUsers = append(l.LoopbackUsers, s.lastWord())
		return skippedValue("the value is neither true nor false, so the user can connect only from localhost")
	}
	return nil
}

// hashing sets the hash algorithm for new passwords. It replaces MD5 with SHA-256, which is safe
// because every stored hash records its own algorithm.
func (l *Login) hashing(s Setting) error {
	l.Hashing = s.Value
	if s.Value == "rabbit_password_hashing_md5" {
		l.Hashing = ""
		return skippedValue("MD5 is insecure, so new passwords are hashed with SHA-256")
	}
	return s.checkOneOf("rabbit_password_hashing_sha256", "rabbit_password_hashing_sha512")
}

// RabbitMQ's modules for credential_validator.validation_backend.
const (
	lengthValidator    = "rabbit_credential_validator_min_password_length"
	regexpValidator    = "rabbit_credential_validator_password_regexp"
	acceptAllValidator = "rabbit_credential_validator_accept_everything"
)

// defaultMinPasswordLength is RabbitMQ's default for credential_validator.min_length.
const defaultMinPasswordLength = 5

// enable sets whether queues or exchanges of a type can be declared.
func (o *Options) enable(s Setting) error {
	name, enabled := s.words()[1], true
	err := boolean(&enabled)(s)
	switch {
	case s.words()[0] == "exchange_types":
		name = "x-" + strings.ReplaceAll(name, "_", "-")
	case !slices.Contains([]string{"classic", "quorum", "stream"}, name):
		return s.errorf("unknown queue type; the types are classic, quorum and stream")
	}
	if !enabled {
		o.DisabledTypes = append(o.DisabledTypes, name)
	}
	return err
}

// parameters sets runtime_parameters.limits.COMPONENT.
func (l *Limits) parameters(s Setting) error {
	var limit int
	err := integer(&limit, 0, math.MaxInt32)(s)
	if l.Parameters == nil {
		l.Parameters = map[string]int{}
	}
	l.Parameters[s.words()[2]] = limit
	return err
}

// permit sets whether a deprecated feature is permitted.
func (o *Options) permit(s Setting) error {
	words := s.words()
	name, permitted := words[len(words)-1], true
	err := boolean(&permitted)(s)
	o.DeniedFeatures = slices.DeleteFunc(o.DeniedFeatures, func(have string) bool { return have == name })
	if err == nil && !permitted {
		o.DeniedFeatures = append(o.DeniedFeatures, name)
	}
	return err
}

// commaList appends the words of a comma-separated value.
func commaList(at *[]string) setter {
	return func(s Setting) error {
		for _, word := range strings.Split(s.Value, ",") {
			if word = strings.TrimSpace(word); word != "" {
				*at = append(*at, word)
			}
		}
		return nil
	}
}

// version widens the range of allowed TLS versions.
func (t *TLS) version(s Setting) error {
	names := []string{"tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"}
	n := slices.Index(names, s.Value)
	if n < 0 {
		return s.checkOneOf(names...)
	}
	v := tls.VersionTLS10 + uint16(n)
	if t.MinVersion == 0 || v < t.MinVersion {
		t.MinVersion = v
	}
	t.MaxVersion = max(t.MaxVersion, v)
	return nil
}

// backend sets whether definitions are imported from a URL. RabbitMQ has several aliases for each
// backend.
func (r *RemoteDefinitions) backend(s Setting) error {
	name := strings.TrimPrefix(strings.TrimPrefix(s.Value, "rabbitmq_definitions_import_"),
		"rabbit_definitions_import_")
	r.Enabled = name == "https" || name == "http"
	if !r.Enabled && name != "local" && name != "local_filesystem" {
		return s.errorf("must be local_filesystem or https")
	}
	return nil
}

// crlSource sets the type of a revocation list source. Its path and timeout are separate keys,
// which compareKeys applies first.
func (t *TLS) crlSource(s Setting) error {
	if s.Value == "http" {
		t.RevocationFetch = cmp.Or(t.RevocationFetch, 5*time.Second)
		return nil
	}
	return s.checkOneOf("dir", "http")
}

// cipher appends a cipher suite, given by its standard or OpenSSL name. TLS 1.3 suites are always
// enabled. Unsupported suites are skipped, because RabbitMQ's guides and older files list many.
func (t *TLS) cipher(s Setting) error {
	for _, suite := range tls.CipherSuites() {
		if suite.Name != s.Value && opensslName(suite.Name) != s.Value {
			continue
		}
		if !slices.Contains(suite.SupportedVersions, tls.VersionTLS13) {
			t.Ciphers = append(t.Ciphers, suite.ID)
		} else if t.Ciphers == nil {
			t.Ciphers = []uint16{} // nil would allow the default suites of TLS 1.2
		}
		return nil
	}
	return skippedValue("cipher suite " + s.Value + " is unsupported or insecure")
}

// opensslName returns OpenSSL's name of a suite, for example ECDHE-RSA-AES128-GCM-SHA256 for
// TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256.
func opensslName(name string) string {
	name = strings.TrimPrefix(name, "TLS_")
	name = strings.NewReplacer("_WITH_", "-", "AES_", "AES", "CHACHA20_POLY1305_SHA256",
		"CHACHA20-POLY1305").Replace(name)
	return strings.ReplaceAll(name, "_", "-")
}

// listener sets prometheus.tcp.listener: none, or IP:PORT.
func (w *Web) listener(s Setting) error {
	if s.Value == "none" {
		w.Port = 0
		return nil
	}
	at, err := netip.ParseAddrPort(s.Value)
	if err != nil {
		return s.errorf("must be none, or IP:PORT")
	}
	w.IP, w.Port = at.Addr().String(), int(at.Port())
	return nil
}

// oldTLS sets management.listener.ssl, which turns the configured port into a TLS port.
func (w *Web) oldTLS(s Setting) error {
	var secure bool
	err := boolean(&secure)(s)
	if secure {
		w.TLSPort, w.TLSIP, w.Port, w.IP = w.Port, w.IP, portUnset, ""
	}
	return err
}

// retention sets management.sample_retention_policies.SECTION.AGE, the interval in seconds between
// the samples that are kept up to that age.
func (m *Management) retention(s Setting) error {
	var interval int
	if err := quantity(&interval, units.Seconds, 1, math.MaxInt32)(s); err != nil {
		return err
	}
	words := s.words()
	section := words[2]
	age, err := sampleAge(words[3])
	if err != nil || age < 1 || age > math.MaxInt32 ||
		!slices.Contains([]string{"global", "basic", "detailed"}, section) {
		return s.errorf("the key must end in SECTION.AGE, where SECTION is global, basic or detailed, and " +
			"AGE is minute, hour, day or a number of seconds")
	}
	if m.Retention[section] == nil {
		m.Retention[section] = map[int]int{}
	}
	m.Retention[section][int(age)] = interval
	return nil
}

// sampleAge converts minute, hour, day or a duration to seconds.
func sampleAge(word string) (int64, error) {
	switch word {
	case "minute":
		return 60, nil
	case "hour":
		return 3600, nil
	case "day":
		return 86400, nil
	}
	return units.Seconds.Parse(word)
}
