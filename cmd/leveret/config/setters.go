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
	"github.com/leveretmq/leveret/mgmt"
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
func (o *Options) mechanism(s Setting) error {
	p := &o.Protocol
	if p.Mechanisms == nil {
		p.Mechanisms = []string{} // see finishMechanisms
	}
	if s.checkOneOf("PLAIN", "AMQPLAIN", "EXTERNAL", "ANONYMOUS") != nil {
		return skippedValue("mechanism " + s.Value + " is not supported; use PLAIN, AMQPLAIN, EXTERNAL or ANONYMOUS")
	}
	p.Mechanisms = append(p.Mechanisms, s.Value)
	return nil
}

// loopback sets whether a user may connect only from localhost. RabbitMQ starts with any value, and
// takes a misspelled true for false.
func (o *Options) loopback(s Setting) error {
	if o.LoopbackUsers == nil { // an empty list differs from the default
		o.LoopbackUsers = []string{}
	}
	switch {
	case s.Value == "true":
		o.LoopbackUsers = append(o.LoopbackUsers, s.lastWord())
	case s.Value == "false":
	case slices.Contains([]string{"false", "none", "no", "off"}, strings.ToLower(s.Value)):
		return skippedValue("the value is neither true nor false, so the user can connect from any host")
	default:
		o.LoopbackUsers = append(o.LoopbackUsers, s.lastWord())
		return skippedValue("the value is neither true nor false, so the user can connect only from localhost")
	}
	return nil
}

// hashing sets the hash algorithm for new passwords. It replaces MD5 with SHA-256, which is safe
// because every stored hash records its own algorithm.
func (o *Options) hashing(s Setting) error {
	o.Rules.PasswordHashing = s.Value
	if s.Value == "rabbit_password_hashing_md5" {
		o.Rules.PasswordHashing = ""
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
		o.Rules.Types = append(o.Rules.Types, name)
	}
	return err
}

// parameters sets runtime_parameters.limits.COMPONENT.
func (o *Options) parameters(s Setting) error {
	var limit int
	err := integer(&limit, 0, math.MaxInt32)(s)
	if o.Rules.Parameters == nil {
		o.Rules.Parameters = map[string]int{}
	}
	o.Rules.Parameters[s.words()[2]] = limit
	return err
}

// permit sets whether a deprecated feature is permitted.
func (o *Options) permit(s Setting) error {
	words := s.words()
	name, permitted := words[len(words)-1], true
	err := boolean(&permitted)(s)
	o.Refused = slices.DeleteFunc(o.Refused, func(have string) bool { return have == name })
	if err == nil && !permitted {
		o.Refused = append(o.Refused, name)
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

// tlsVersion widens a range of allowed TLS versions.
func tlsVersion(lowest, highest *uint16) setter {
	return func(s Setting) error {
		names := []string{"tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"}
		n := slices.Index(names, s.Value)
		if n < 0 {
			return s.checkOneOf(names...)
		}
		v := tls.VersionTLS10 + uint16(n)
		*lowest, *highest = min(cmp.Or(*lowest, v), v), max(*highest, v)
		return nil
	}
}

// importBackend sets whether definitions are imported from a URL. RabbitMQ has several aliases for each
// backend.
func (o *Options) importBackend(s Setting) error {
	name := strings.TrimPrefix(strings.TrimPrefix(s.Value, "rabbitmq_definitions_import_"),
		"rabbit_definitions_import_")
	o.importsURL = name == "https" || name == "http"
	if !o.importsURL && name != "local" && name != "local_filesystem" {
		return s.errorf("must be local_filesystem or https")
	}
	return nil
}

// crlSource sets the type of a revocation list source. Its path and timeout are separate keys,
// which compareKeys applies first.
func crlSource(fetch *time.Duration) setter {
	return func(s Setting) error {
		if s.Value == "http" {
			*fetch = cmp.Or(*fetch, 5*time.Second)
			return nil
		}
		return s.checkOneOf("dir", "http")
	}
}

// cipher appends a cipher suite, given by its standard or OpenSSL name. TLS 1.3 suites are always
// enabled. Unsupported suites are skipped, because RabbitMQ's guides and older files list many.
func cipher(at *[]uint16) setter {
	return func(s Setting) error {
		for _, suite := range tls.CipherSuites() {
			if suite.Name != s.Value && opensslName(suite.Name) != s.Value {
				continue
			}
			if !slices.Contains(suite.SupportedVersions, tls.VersionTLS13) {
				*at = append(*at, suite.ID)
			} else if *at == nil {
				*at = []uint16{} // nil would allow the default suites of TLS 1.2
			}
			return nil
		}
		return skippedValue("cipher suite " + s.Value + " is unsupported or insecure")
	}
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
func (w *Ports) listener(s Setting) error {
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
func (w *Ports) oldTLS(s Setting) error {
	var secure bool
	err := boolean(&secure)(s)
	if secure {
		w.TLSPort, w.TLSIP, w.Port, w.IP = w.Port, w.IP, portUnset, ""
	}
	return err
}

// retention sets management.sample_retention_policies.SECTION.AGE, the interval in seconds between
// the samples that are kept up to that age.
func (o *Options) retention(s Setting) error {
	var interval int
	if err := quantity(&interval, units.Seconds, 1, math.MaxInt32)(s); err != nil {
		return err
	}
	words := s.words()
	r := &o.Web.API.Retention
	spans := map[string]*[]mgmt.Span{"global": &r.Global, "basic": &r.Basic, "detailed": &r.Detailed}[words[2]]
	age, err := sampleAge(words[3])
	if err != nil || age < 1 || age > math.MaxInt32 || spans == nil {
		return s.errorf("the key must end in SECTION.AGE, where SECTION is global, basic or detailed, and " +
			"AGE is minute, hour, day or a number of seconds")
	}
	span := mgmt.Span{Age: time.Duration(age) * time.Second, Every: time.Duration(interval) * time.Second}
	*spans = append(slices.DeleteFunc(*spans, func(have mgmt.Span) bool { return have.Age == span.Age }), span)
	slices.SortFunc(*spans, func(a, b mgmt.Span) int { return cmp.Compare(a.Age, b.Age) })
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

// maxFrameMax is the largest frame_max that clients can negotiate.
const maxFrameMax = 16 << 20

func (o *Options) frameMax(s Setting) error {
	var n uint64
	err := frameSize(&n)(s)
	o.Protocol.FrameMax = uint32(min(cmp.Or(n, maxFrameMax), maxFrameMax))
	return err
}

// queueType sets default_queue_type, which may be the name of RabbitMQ's module.
func (o *Options) queueType(s Setting) error {
	o.VHosts.QueueType = strings.TrimSuffix(strings.TrimPrefix(s.Value, "rabbit_"), "_queue")
	return s.checkOneOf("classic", "quorum", "stream", "rabbit_classic_queue", "rabbit_quorum_queue", "rabbit_stream_queue")
}

// ratesMode sets management.rates_mode. See finish for detailed.
func (o *Options) ratesMode(s Setting) error {
	o.Web.API.NoRates = s.Value == "none"
	return s.checkOneOf("basic", "detailed", "none")
}

func (o *Options) verifyDefinitions(s Setting) error {
	o.Web.Definitions.Unverified = s.Value == "verify_none"
	return s.checkOneOf("verify_peer", "verify_none")
}
