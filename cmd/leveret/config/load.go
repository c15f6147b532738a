package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/server"
)

// Sources specifies what Load reads.
type Sources struct {
	// File is the main configuration file, which must exist. If it is empty, Load uses
	// RABBITMQ_CONFIG_FILE or the file in Root.
	File string
	// Root is the default directory for rabbitmq.conf, conf.d, advanced.config and enabled_plugins.
	// If it is empty, the only default file is leveret.conf beside the binary.
	Root string
	// Environ is the environment in the form of os.Environ.
	Environ []string
	// Flags override all other sources.
	Flags []Setting
	// Default provides the values that no source sets.
	Default Options
}

// FlagListener is the key for the --amqp flag, which replaces all configured non-TLS listeners.
const FlagListener = "listeners.tcp.flag"

// variableListener is the key for the listener that environment variables set.
const variableListener = "listeners.tcp.environment"

// DefaultDataDir is the data directory if none is configured.
const DefaultDataDir = "data"

// Load reads and validates all sources. The returned error joins every problem found, so that the
// user can fix them all in one pass.
func Load(src Sources) (Options, error) {
	o := src.Default
	l := loader{options: &o, variables: src.Environ, environ: rabbitVariables(src.Environ)}
	l.read(src)
	l.apply()
	l.finish()
	l.closeListeners()
	l.closeConnections()
	return o, errors.Join(l.errs...)
}

// loader holds the state of one Load. It collects settings in order of increasing precedence.
type loader struct {
	options   *Options
	variables []string          // the whole environment, as NAME=VALUE
	environ   map[string]string // the RABBITMQ_* variables, by name without the prefix
	assigned  []string          // the variables of rabbitmq-env.conf, as NAME=VALUE
	expanded  []string          // the variables that the files refer to
	settings  []Setting
	shovels   shovelTerms // finishLinks translates them, because they may have encrypted values
	errs      []error

	skipped  []skippedVariable
	closed   map[scope]string // the Problem that keeps each scope closed
	inherits []scope          // the TLS listeners that fall back to ssl_options
}

func (l *loader) fail(err error) {
	if errors.Is(err, syscall.EISDIR) {
		err = fmt.Errorf("%w; Docker creates a directory if the source of a mount is missing, so check that path", err)
	}
	if err != nil {
		l.errs = append(l.errs, err)
	}
}

func (l *loader) warn(format string, args ...any) {
	l.options.Warnings = append(l.options.Warnings, fmt.Sprintf(format, args...))
}

// read collects the settings of all sources.
func (l *loader) read(src Sources) {
	l.readEnvFile(src.Root)
	l.settings = l.listenVariables()
	l.readFiles(src)
	l.readPlugins(src.Root)
	late := l.fromEnvironment() // may drop settings read from files
	l.settings = append(l.settings, late...)
	l.readKeyVariables()
	for _, s := range src.Flags {
		if s.Key == FlagListener {
			l.drop("listeners.tcp")
		}
		l.settings = append(l.settings, s)
	}
}

// readFile reads one file in either format.
func (l *loader) readFile(name string) {
	if strings.EqualFold(filepath.Ext(name), ".config") {
		l.add(l.readErlangFile(name))
	} else {
		l.add(l.readConf(name))
	}
}

// add appends settings. Any listener among them replaces the listener of RABBITMQ_NODE_PORT.
func (l *loader) add(settings []Setting) {
	for _, s := range settings {
		if strings.HasPrefix(s.Key, "listeners.") && s.Key != "listeners.startup_delay" {
			l.drop(variableListener)
		}
		l.settings = append(l.settings, s)
	}
}

// readConf reads a file in rabbitmq.conf format.
func (l *loader) readConf(name string) []Setting { return l.readConfAtDepth(name, 0) }

// maxIncludeDepth limits the nesting of include directives.
const maxIncludeDepth = 10

// readConfAtDepth reads a rabbitmq.conf file at the given include depth. It replaces each include
// directive with the settings of the matching files. As in RabbitMQ, a pattern that matches no file
// is not an error.
func (l *loader) readConfAtDepth(name string, depth int) (all []Setting) {
	if depth > maxIncludeDepth {
		l.fail(fmt.Errorf("%s: includes are nested more than %d deep; check for an include cycle", name,
			maxIncludeDepth))
		return nil
	}
	text, err := os.ReadFile(name)
	if err != nil {
		l.fail(err)
		return nil
	}
	l.options.Files = append(l.options.Files, name)
	settings, errs := parse(name, string(text))
	l.errs = append(l.errs, errs...)
	for _, s := range settings {
		l.interpolate(&s)
		if s.Key != include {
			all = append(all, s)
			continue
		}
		if !filepath.IsAbs(s.Value) {
			s.Value = filepath.Join(filepath.Dir(name), s.Value)
		}
		files, err := glob(s.Value)
		if err != nil {
			l.fail(s.errorf("%v", err))
		}
		for _, file := range files {
			all = append(all, l.readConfAtDepth(file, depth+1)...)
		}
	}
	return all
}

var variablePattern = lazyregexp.New(`\$\(\s*([^()\s]+)\s*\)`)

// interpolate replaces $(NAME) in a value with the environment variable NAME.
func (l *loader) interpolate(s *Setting) {
	s.Value = variablePattern().ReplaceAllStringFunc(s.Value, func(text string) string {
		name := variablePattern().FindStringSubmatch(text)[1]
		l.expanded = append(l.expanded, name)
		if value, ok := l.getenv(name); ok {
			return value
		}
		l.fail(s.errorf("the environment variable %s is not set", name))
		return text
	})
}

// drop removes the settings for key and for all keys below it.
func (l *loader) drop(key string) {
	l.settings = slices.DeleteFunc(l.settings, func(s Setting) bool {
		return s.Key == key || strings.HasPrefix(s.Key, key+".")
	})
}

// apply stores the last setting of each key in the options, in the order of compareKeys.
func (l *loader) apply() {
	last := map[string]Setting{}
	for _, s := range l.settings {
		last[s.Key] = s
	}
	names := make([]string, 0, len(last))
	for name := range last {
		names = append(names, name)
	}
	slices.SortFunc(names, compareKeys)
	t := newKeyTable(l.options)
	isDecoderKey := func(name string) bool { return strings.HasPrefix(name, "config_entry_decoder.") }
	for _, name := range names {
		if isDecoderKey(name) { // the decoder must be set up before it decrypts values
			l.set(t, last[name])
		}
	}
	for _, name := range names {
		if !isDecoderKey(name) {
			l.set(t, last[name])
		}
		l.options.Settings = append(l.options.Settings, last[name].masked())
	}
}

// set validates one setting and stores it in the options.
func (l *loader) set(t keyTable, s Setting) {
	k, known := t.find(s.Key)
	switch {
	case !known:
		l.fail(fmt.Errorf("%s: unknown key %s%s", s.Origin, s.Key, t.hintFor(s)))
	case k.closes != "" && t.missesAccessKey(s):
		*k.invalid = true
		l.misspelled(t, s, k.closes)
	case k.set == nil:
		if k.closes != "" {
			k.ignoreReason += t.hintFor(s)
		}
		l.ignore(k, s)
	case k.lenient && s.Value == unrepresentable:
		l.reject(k, s, s.errorf("must be a string or a number"))
	default:
		err := l.options.Decoder.decrypt(&s)
		if err == nil {
			err = k.set(s)
		}
		var out skippedValue
		switch {
		case s.Value == unrepresentable && (err == nil || errors.As(err, &out)):
			l.fail(s.errorf("must be a string"))
		case errors.As(err, &out):
			l.warn("%s: %s is ignored: %s", s.Origin, s.Key, out)
		case err != nil:
			l.reject(k, s, err)
		default:
			l.noteCertificate(s)
		}
	}
}

// finish derives the options that depend on several settings, and checks that those settings are
// consistent.
func (l *loader) finish() {
	o := l.options
	l.finishNode()
	l.finishPlugins()
	if o.Listen.TCP == nil {
		o.Listen.TCP = []string{net.JoinHostPort(l.nodeIP(), "5672")}
	}
	if o.LoopbackUsers == nil {
		o.LoopbackUsers = []string{"guest"}
	}
	if u := o.firstUser(); u.Tags == nil {
		u.Tags = []string{"administrator"}
	}
	a := &o.Protocol.Anonymous
	a.Off = a.User == "none" || a.User == "" || a.Password == ""
	l.finishMechanisms()
	l.finishAMQP10()
	l.finishAuth()
	l.finishPasswords()
	l.finishFeatures()
	l.checkPlugins()
	l.checkVariables()
	l.checkArguments()
	l.checkSkippedVariables()
	l.finishLog()
	l.finishLogOutputs()
	l.finishTuning()
	l.finishObjectStores()
	api, metrics := &o.Web.HTTPSCertificate, &o.Web.MetricsCertificate
	for _, t := range []*server.TLS{&o.TLS, api, metrics} {
		t.KeyFile = cmp.Or(t.KeyFile, t.CertFile) // as in Erlang, one file may hold both
	}
	l.finishAlarms()
	l.checkCiphers(&o.TLS, "ssl_options")
	l.checkCiphers(api, "management.ssl")
	l.checkCiphers(metrics, "prometheus.ssl")
	l.requireCertificates(&o.TLS, "ssl_options")
	l.requireCertificates(api, "management.ssl", "management.listener.ssl_opts")
	l.requireCertificates(metrics, "prometheus.ssl")
	inherit := func(s scope, w *Ports, t *server.TLS) { // as in RabbitMQ, fall back to ssl_options
		if w.TLSPort > 0 && t.CertFile == "" && t.KeyFile == "" {
			*t, l.inherits = inheritTLS(*t, o.TLS), append(l.inherits, s)
		}
	}
	inherit(managementTLS, &o.Management, api)
	inherit(metricsTLS, &o.Prometheus, metrics)
	if len(o.Listen.TLS) > 0 {
		l.checkTLS("ssl_options", o.TLS)
	}
	if o.hasSetting("management.rates_mode", "detailed") {
		l.warn("management.rates_mode = detailed is treated as basic: rates are not broken down by channel " +
			"and exchange")
	}
	l.finishWeb("management", &o.Management, api, 15672)
	l.finishMetrics()
	if o.Limits.Connections == 0 { // RabbitMQ leaves excess clients waiting; Leveret refuses them
		o.Limits.Connections = o.listenerConnections * (len(o.Listen.TCP) + len(o.Listen.TLS))
	}
	if len(o.Listen.TCP)+len(o.Listen.TLS) == 0 {
		l.warn("no AMQP listener is configured: only the management API and the metrics are reachable")
	}
	l.checkPorts()
	l.finishKafka()
	l.finishStream()
	l.finishMQTT()
	l.finishSTOMP()
	l.finishLinks()
	l.finishCluster()
	if o.Proxies != nil && !slices.ContainsFunc(o.protocols(), func(p protocol) bool { return p.sockets.Proxy }) {
		l.fail(errors.New("proxy_protocol_trusted requires proxy_protocol = true"))
	}
}

// finishLog sets the log file's directory and name, which defaults to the node name as in RabbitMQ.
// Setting log.dir or any log.file.* key enables the file, unless log.file is false.
func (l *loader) finishLog() {
	o := &l.options.Log
	aboutFile := func(s Setting) bool { return s.Key == "log.dir" || strings.HasPrefix(s.Key, "log.file.") }
	if o.FileName == "" && slices.ContainsFunc(l.options.Settings, aboutFile) {
		o.FileName = "true"
	}
	switch o.FileName {
	case "false":
		o.FileName = ""
	case "true":
		o.FileName = cmp.Or(l.options.NodeName, "leveret") + ".log"
	}
	o.File.Enabled = o.FileName != ""
	if o.Dir == "" {
		o.Dir = filepath.Join(l.options.DataDir, "logs") // "log" holds the message log
	}
}

// finishNode appends the host to a node name that has none, with the domain if
// RABBITMQ_USE_LONGNAME is true. It also validates the sources of definitions.
func (l *loader) finishNode() {
	o := l.options
	if o.NodeName != "" && !strings.Contains(o.NodeName, "@") {
		host, err := os.Hostname()
		if err != nil {
			host = "localhost"
		}
		if l.environ["USE_LONGNAME"] != "true" {
			host, _, _ = strings.Cut(host, ".")
		}
		o.NodeName += "@" + host
	}
	l.finishRemoteDefinitions()
	if o.Definitions == "" {
		return
	}
	if _, err := os.Stat(o.Definitions); err != nil {
		l.fail(fmt.Errorf("load_definitions: %w", err))
	}
}

// finishRemoteDefinitions validates the definitions URL, or clears it if the import backend is not
// https.
func (l *loader) finishRemoteDefinitions() {
	r, enabled := &l.options.Web.Definitions, l.options.importsURL
	r.KeyFile = cmp.Or(r.KeyFile, r.CertFile)
	address, err := url.Parse(r.URL)
	switch {
	case !enabled && r.URL != "":
		l.warn("definitions.https.url is ignored: definitions.import_backend is not https")
		r.URL = ""
	case enabled && r.URL == "":
		l.fail(errors.New("definitions.https.url is missing: definitions.import_backend = https requires it"))
	case enabled && (err != nil || address.Host == "" || address.Scheme != "https" && address.Scheme != "http"):
		l.fail(errors.New("definitions.https.url must be a URL such as https://host/definitions.json"))
	}
}

// portUnset marks a port that is not configured.
const portUnset = -1

// finishWeb fills in the unset ports of an HTTP listener. As in RabbitMQ, setting a TLS port or
// certificate disables the plain port unless that is configured too.
func (l *loader) finishWeb(prefix string, w *Ports, t *server.TLS, usual int) {
	switch {
	case w.TLSPort == portUnset && t.CertFile != "":
		w.TLSPort = usual - 1
	case w.TLSPort == portUnset:
		w.TLSPort = 0
	}
	if w.Port == portUnset {
		w.Port = usual
		if w.TLSPort != 0 && w.IP == "" {
			w.Port = 0
		}
	}
	if w.TLSPort != 0 {
		l.checkTLS(prefix+".ssl", *t)
	}
}

// finishMetrics keeps the metrics on loopback, unless the user has asked for them: RabbitMQ has no such port then.
func (l *loader) finishMetrics() {
	w := &l.options.Prometheus
	isWanted := w.OnAllInterfaces || w.Port != portUnset || PluginEnabled(l.options.Plugins, PrometheusPlugin)
	if l.finishWeb("prometheus", w, &l.options.Web.MetricsCertificate, 15692); !isWanted && w.IP == "" && w.Port != 0 {
		w.IP = "127.0.0.1"
	}
}

// checkTLS checks that a TLS listener has a certificate, and a CA certificate if it verifies
// clients.
func (l *loader) checkTLS(prefix string, t server.TLS) {
	if t.CertFile == "" {
		l.fail(fmt.Errorf("%s.certfile is missing: a TLS listener requires it", prefix))
	}
	if t.RequirePeer && !t.VerifyPeer {
		l.fail(fmt.Errorf("%s.fail_if_no_peer_cert = true requires %s.verify = verify_peer", prefix, prefix))
	}
	if t.VerifyPeer && t.CAFile == "" {
		l.fail(fmt.Errorf("%s.cacertfile is missing: %s.verify = verify_peer requires it", prefix, prefix))
	}
	switch noSource := t.RevocationDirs == nil && t.RevocationFetch == 0; {
	case t.Revocation == "" || t.Revocation == "false":
	case !t.VerifyPeer:
		l.warn("%s.crl_check has no effect, because clients present no certificate; set %[1]s.verify = verify_peer",
			prefix)
	case noSource && t.Revocation == "best_effort":
		l.warn("%s.crl_check = best_effort accepts revoked certificates, as in RabbitMQ, because no revocation "+
			"list source is configured; set %[1]s.crl_sources", prefix)
	case noSource:
		l.warn("%s.crl_check = %s rejects every client certificate, as in RabbitMQ, because no revocation "+
			"list source is configured; set %s.crl_sources", prefix, t.Revocation, prefix)
	}
	for _, name := range []string{t.CertFile, t.KeyFile, t.CAFile} {
		if _, err := os.Stat(name); name != "" && err != nil {
			l.fail(fmt.Errorf("%s: %w", prefix, err))
		}
	}
}

// checkPorts reports an error if two AMQP listeners have the same address.
func (l *loader) checkPorts() {
	seen := map[string]bool{}
	for _, addr := range slices.Concat(l.options.Listen.TCP, l.options.Listen.TLS) {
		if _, port, _ := net.SplitHostPort(addr); seen[addr] && port != "0" {
			l.fail(fmt.Errorf("listeners: %s is configured more than once", addr))
		}
		seen[addr] = true
	}
}
