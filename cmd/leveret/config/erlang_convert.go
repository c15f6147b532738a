package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/bom"
)

// applications maps each Erlang application whose settings are read to the prefix of its keys in
// rabbitmq.conf.
var applications = map[string]string{
	"rabbit":                     "",
	"rabbitmq_management":        "management.",
	"rabbitmq_management_agent":  "management_agent.",
	"rabbitmq_prometheus":        "prometheus.",
	amqp10Plugin:                 "amqp1_0.",
	StreamPlugin:                 "stream.",
	"leveret":                    "",
	"rabbitmq_event_exchange":    "event_exchange.",
	KafkaPlugin:                  "kafka.",
	MQTTPlugin:                   "mqtt.",
	WebMQTTPlugin:                "web_mqtt.",
	STOMPPlugin:                  "stomp.",
	WebSTOMPPlugin:               "web_stomp.",
	ShovelPlugin:                 "shovel.",
	"amqp_client":                "amqp_client.",
	"rabbitmq_auth_backend_http": "auth_http.", "rabbitmq_auth_backend_cache": "auth_cache.",
	"rabbitmq_auth_backend_oauth2": "auth_oauth2.",
	"rabbitmq_auth_backend_ldap":   "auth_ldap.",
}

// readErlangFile reads advanced.config or the older rabbitmq.config, and returns the equivalent
// rabbitmq.conf settings.
func (l *loader) readErlangFile(name string) []Setting {
	text, err := os.ReadFile(name)
	if err != nil {
		l.fail(err)
		return nil
	}
	l.options.Files = append(l.options.Files, name)
	terms := bom.Trim(string(text))
	if strings.TrimSpace(terms) == "" {
		return nil
	}
	term, err := parseTerms(terms)
	if !utf8.ValidString(terms) {
		err = errEncoding
	}
	if err != nil {
		l.fail(fmt.Errorf("%s: %w", name, err))
		return nil
	}
	apps, isList := term.(list)
	if !isList {
		apps = list{nil} // reported below
	}
	c := l.converter(name)
	for _, app := range apps {
		key, value, ok := pair(app)
		settings, isList := value.(list)
		prefix, known := applications[key]
		switch {
		case !ok || !isList:
			l.fail(fmt.Errorf("%s: must be a list of {application, [settings]}", name))
		case !known:
			c.kernelInterface(key, settings)
			l.ignoreApplication(name, key, settings)
		case key == ShovelPlugin:
			c.convertAll(prefix, l.takeShovels(name, settings))
		default:
			c.convertAll(prefix, settings)
		}
	}
	return l.converted(c)
}

func (l *loader) converter(origin string) *termConverter {
	return &termConverter{origin: origin, drop: l.drop, reject: l.rejectMisspelled}
}

// converted returns the settings that c has collected, and records its errors.
func (l *loader) converted(c *termConverter) []Setting {
	l.errs = append(l.errs, c.errs...)
	return l.dropUnknown(c.settings)
}

// FromErlang returns the settings that are equivalent to application:set_env(APPLICATION, KEY,
// TERM).
func FromErlang(application, key, term string) ([]Setting, error) {
	prefix, known := applications[application]
	value, err := parseTerms(term + ".")
	if !known || err != nil {
		return nil, fmt.Errorf("cannot set %s of application %s: %w", key, application,
			cmp.Or(err, errors.New("unknown application")))
	}
	c := termConverter{origin: "set while running"}
	c.drop = func(key string) {
		// override both forms, or a file's value could win
		if key == "vm_memory_high_watermark" || key == "disk_free_limit" {
			c.settings = append(c.settings, Setting{Key: key + ".relative", Value: "0"},
				Setting{Key: key + ".absolute", Value: "0"})
		}
	}
	c.convert(prefix, key, value)
	return c.settings, errors.Join(c.errs...)
}

// dropUnknown removes settings with an unknown key and warns about each. They are not errors,
// because RabbitMQ accepts any key in an Erlang term file.
func (l *loader) dropUnknown(settings []Setting) []Setting {
	if len(settings) == 0 { // building the table takes half a millisecond
		return nil
	}
	t := newKeyTable(l.options)
	return slices.DeleteFunc(settings, func(s Setting) bool {
		_, known := t.find(s.Key)
		if !known {
			l.warn("%s: %s is ignored: unknown key%s", s.Origin, s.Key, t.hint(s.Key))
		}
		return !known
	})
}

// confNames maps Erlang setting names to their rabbitmq.conf keys, where the two differ.
var confNames = map[string]string{
	"management.content_security_policy":   "management.csp.policy",
	"management.cors_allow_origins":        "management.cors.allow_origins",
	"management.cors_max_age":              "management.cors.max_age",
	"management.max_http_body_size":        "management.http.max_body_size",
	"management.strict_transport_security": "management.hsts.policy", "management.tcp_config": "management.tcp",
	"management.ssl_config": "management.ssl", "management_agent.rates_mode": "management.rates_mode",
	"management_agent.sample_retention_policies": "management.sample_retention_policies",
	"prometheus.tcp_config":                      "prometheus.tcp",
	"prometheus.ssl_config":                      "prometheus.ssl", "prometheus.ssl.ssl_opts": "prometheus.ssl",
	"classic_queues_enabled": "queue_types.classic.enabled", "quorum_queues_enabled": "queue_types.quorum.enabled",
	"permit_deprecated_features": "deprecated_features.permit",
	"definitions.url":            "definitions.https.url", "definitions.ssl_options": "definitions.tls",
	"definitions.local_path":          "definitions.local.path",
	"stream_queues_enabled":           "queue_types.stream.enabled",
	"local_random_exchange_enabled":   "exchange_types.local_random.enabled",
	"auth_ldap.vhost_access_query":    "auth_ldap.queries.vhost_access",
	"auth_ldap.resource_access_query": "auth_ldap.queries.resource_access",
	"auth_ldap.topic_access_query":    "auth_ldap.queries.topic_access", "auth_ldap.tag_queries": "auth_ldap.queries.tags",
	"auth_oauth2.key_config": "auth_oauth2", "auth_oauth2.extra_scopes_source": "auth_oauth2.additional_scopes_key",
	"auth_oauth2.peer_verification":     "auth_oauth2.https.verify",
	"auth_oauth2.cacertfile":            "auth_oauth2.https.cacertfile",
	"auth_oauth2.hostname_verification": "auth_oauth2.https.hostname_verification",
	"auth_oauth2.depth":                 "auth_oauth2.https.depth",
	"auth_oauth2.crl_check":             "auth_oauth2.https.crl_check",
	"auth_oauth2.fail_if_no_peer_cert":  "auth_oauth2.https.fail_if_no_peer_cert",
	"log.categories":                    "log", "log.console.enabled": "log.console", "log.exchange.enabled": "log.exchange",
	"log.file.file": "log.file", "log.file.date": "log.file.rotation.date",
	"log.file.size": "log.file.rotation.size", "log.file.count": "log.file.rotation.count",

	"log.syslog.enabled": "log.syslog", "log.journald.enabled": "log.journald", "product_name": "product.name",
	"management.tcp.cowboy_opts": "management.tcp", "management.ssl.cowboy_opts": "management.ssl",
	"prometheus.tcp.cowboy_opts": "prometheus.tcp", "prometheus.ssl.cowboy_opts": "prometheus.ssl",

	"amqp_client.ssl_options.server_name_indication": "amqp_client.ssl_options.sni",
	"shovel.max_local_shovel_credit":                 "shovel.local.max_credit",

	"stream.num_tcp_acceptors": "stream.num_acceptors.tcp", "stream.num_ssl_acceptors": "stream.num_acceptors.ssl",

	"mqtt.num_tcp_acceptors": "mqtt.num_acceptors.tcp", "mqtt.num_ssl_acceptors": "mqtt.num_acceptors.ssl",
	"stomp.num_tcp_acceptors": "stomp.num_acceptors.tcp", "stomp.num_ssl_acceptors": "stomp.num_acceptors.ssl",
	"stomp.default_user.login": "stomp.default_user", "stomp.default_user.passcode": "stomp.default_pass",

	"web_mqtt.tcp_config": "web_mqtt.tcp", "web_stomp.tcp_config": "web_stomp.tcp",
	"web_mqtt.ssl_config": "web_mqtt.ssl", "web_stomp.ssl_config": "web_stomp.ssl",
	"web_mqtt.cowboy_ws_opts": "web_mqtt.ws_opts", "web_stomp.cowboy_ws_opts": "web_stomp.ws_opts",
	"web_mqtt.num_tcp_acceptors":  "web_mqtt.num_acceptors.tcp",
	"web_mqtt.num_ssl_acceptors":  "web_mqtt.num_acceptors.ssl",
	"web_stomp.num_tcp_acceptors": "web_stomp.num_acceptors.tcp",
	"web_stomp.num_ssl_acceptors": "web_stomp.num_acceptors.ssl",

	"quorum_relaxed_checks_on_redeclaration": "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration",

	"incoming_message_interceptors.set_header_timestamp":    "message_interceptors.incoming.set_header_timestamp.overwrite",
	"incoming_message_interceptors.set_header_routing_node": "message_interceptors.incoming.set_header_routing_node.overwrite",
}

// listenerPrefixes are the key prefixes of the applications that have tcp_listeners and ssl_listeners.
var listenerPrefixes = []string{"", "stream.", "kafka.", "mqtt.", "stomp."}

// termConverter converts the Erlang terms of one source into settings.
type termConverter struct {
	origin   string
	drop     func(key string)                      // removes earlier settings, because a term replaces a whole list
	reject   func(origin, prefix, key string) bool // see rejectMisspelled; may be nil
	settings []Setting
	errs     []error
}

// invalid reports a term of the wrong form. Taking it for an empty or a default value could allow more than its author
// meant. The message omits the term, which may be a secret.
func (c *termConverter) invalid(key, must string) {
	c.errs = append(c.errs, fmt.Errorf("%s: %s: must %s", c.origin, key, must))
}

// kernelInterface is the option of Erlang's kernel that binds the inter-node port to an address.
const kernelInterface = "inet_dist_use_interface"

// kernelInterface converts the option of that name, if the application is kernel.
func (c *termConverter) kernelInterface(application string, settings list) {
	for _, s := range settings {
		if key, value, _ := pair(s); application == "kernel" && key == kernelInterface {
			c.add(interfaceKey, addressText(value))
		}
	}
}

// addressText converts an IP address such as {127,0,0,1} or {0,0,0,0,0,0,0,1}. It formats any other term.
func addressText(term any) string {
	parts, _ := term.(tuple)
	var raw []byte
	for _, part := range parts {
		text, _ := scalar(part)
		if n, err := strconv.ParseUint(text, 10, min(2*len(parts), 16)); err == nil && len(parts) == 4 {
			raw = append(raw, byte(n))
		} else if err == nil && len(parts) == 8 {
			raw = append(raw, byte(n>>8), byte(n))
		}
	}
	if ip, ok := netip.AddrFromSlice(raw); ok && len(raw) == len(parts)*len(parts)/4 {
		return ip.String()
	}
	if text, ok := scalar(term); ok {
		return text
	}
	return formatTerm(term)
}

// unrepresentable is the value of a term that has no rabbitmq.conf form. Every key rejects it.
const unrepresentable = "\x00"

// addNonEmpty adds a setting unless its value is empty.
func (c *termConverter) addNonEmpty(key, value string) {
	if value != "" {
		c.add(key, value)
	}
}

func (c *termConverter) add(key, value string) {
	if !utf8.ValidString(value) { // a binary with arbitrary bytes
		value = unrepresentable
	}
	c.settings = append(c.settings, Setting{Key: key, Value: value, Origin: c.origin})
}

// pair splits a {key, value} tuple. ok is false for any other term.
func pair(term any) (key string, value any, ok bool) {
	t, _ := term.(tuple)
	if len(t) != 2 {
		return "", nil, false
	}
	key, ok = scalar(t[0])
	return key, t[1], ok
}

// expandFlag returns an element of a property list as a tuple. A bare atom such as durable means {durable, true}.
func expandFlag(term any) any {
	if name, ok := term.(atom); ok {
		return tuple{name, atom("true")}
	}
	return term
}

// convertAll converts a list of {key, value} tuples.
func (c *termConverter) convertAll(prefix string, settings list) {
	for _, s := range settings {
		if key, value, ok := pair(expandFlag(s)); ok {
			c.convert(prefix, key, value)
		} else if _, ok := s.(string); ok { // do not quote it: it may be a secret
			c.addNonEmpty(prefix+"(a string instead of a {key, value} tuple)", unrepresentable)
		} else if nested, ok := s.(list); ok {
			c.convertAll(prefix, nested)
		} else {
			c.malformed(prefix, "(not a {key, value} tuple)", s)
		}
	}
}

// malformed adds a tuple that is no pair as an invalid value of its first element, or else of key.
func (c *termConverter) malformed(prefix, key string, term any) {
	if t, _ := term.(tuple); len(t) > 0 {
		if name, ok := t[0].(atom); ok && !isDigits(string(name)) {
			c.convert(prefix, string(name), tuple{})
			return
		}
	}
	c.add(prefix+key, unrepresentable)
}

// emptyIsNotDefault lists the keys for which an empty string must not select the default, which allows more.
var emptyIsNotDefault = []string{"default_user", "default_pass", "anonymous_login_user", "anonymous_login_pass", "ip",
	"verify", "fail_if_no_peer_cert", "crl_check", "allow_anonymous", "login", "passcode", "scope_prefix"}

// convert converts one {key, value} tuple, including those with a different form in rabbitmq.conf.
func (c *termConverter) convert(prefix, key string, value any) {
	if c.reject != nil && c.reject(c.origin, prefix, key) {
		return
	}
	name := prefix + escapeKeyWord(prefix, key)
	if other, renamed := confNames[name]; renamed {
		name = other
	}
	text, isScalar := scalar(value)
	values, isList := value.(list)
	isUndefined, isEmpty := value == atom("undefined"), isList && len(values) == 0
	switch {
	case name == "stomp.default_user" && (isEmpty || isUndefined): // refuses clients without credentials
		c.add(name, "")
		return
	case name == "mqtt.subscription_ttl" && isUndefined: // sessions never expire
		c.add(name, text)
		return
	case (name == "web_mqtt.tcp" || name == "web_stomp.tcp") && isEmpty:
		c.add(name+".listener", "none")
		return
	case name == "consumer_timeout" && (text == "undefined" || text == "false"):
		c.add(name, "infinity")
		return
	case isUndefined || key == "load_definitions" && text == "none":
		c.drop(name) // revert to the default
		return
	case (name == "auth_mechanisms" || name == "proxy_protocol_trusted" || key == "algorithms") && len(values) == 0:
		c.invalid(name, "be a list that is not empty")
		return
	case slices.Contains([]string{"versions", "ciphers", "supported_groups"}, key) && !isList:
		for n, word := range strings.Split(cmp.Or(text, unrepresentable), ":") { // OpenSSL's form of a list
			c.add(name+"."+listIndex(n), word)
		}
		return
	case slices.Contains([]string{"ssl_options", "ssl_opts", "ssl_config", "tcp_config"}, key) && !isList &&
		text != "none":
		c.invalid(name, "be a list of {key, value} tuples")
		return
	case slices.Contains(listenerPrefixes, prefix) && (key == "tcp_listeners" || key == "ssl_listeners"):
		c.listeners(prefix+"listeners."+strings.TrimSuffix(key, "_listeners"), value)
		return
	case prefix == "" && (key == "vm_memory_high_watermark" || key == "disk_free_limit"):
		c.limit(key, value)
		return
	case prefix == "" && (key == "loopback_users" || key == "default_user_tags"):
		c.names(key, value)
		return
	case prefix == "" && key == "default_permissions":
		c.permissions(value)
		return
	case key == "auth_backends" || key == "cached_backend" && !isScalar:
		c.backends(name, value)
		return
	case prefix == "" && key == "cluster_nodes":
		c.nodes(value)
		return
	case prefix == "" && key == "log_levels":
		c.levels(value)
		return
	case prefix == "shovel." && key != "topology" && !isScalar:
		c.add(name, mask) // it may hold the URIs of misplaced shovels, and settings are displayed
		return
	case isScalar && slices.Contains(emptyIsNotDefault, key):
		c.add(name, text)
		return
	case isScalar:
		c.addNonEmpty(name, text)
		return
	}
	if c.convertLDAP(name, value) || c.convertTagged(name, value) {
		return
	}
	if !isList {
		c.addNonEmpty(name, unrepresentable)
		return
	}
	if key == "ciphers" {
		values = cipherSuiteNames(values)
	}
	c.convertList(name, values)
}

// convertTagged converts values that are tagged tuples, and reports whether value is one:
//
//   - {on, seconds} for linger
//   - {pem, text}, {pem_file, path} and {map, jwk} for signing keys
//   - {encrypted, text}
//   - {file, name} for a passphrase
//   - {module, options} for a log formatter
//   - {module, {internal, [{http, milliseconds}, {dir, path}]}} for CRL sources
func (c *termConverter) convertTagged(name string, value any) bool {
	tag, inner, _ := pair(value)
	text, _ := scalar(inner)
	switch {
	case strings.HasSuffix(name, "tcp_listen_options.linger"):
		c.addNonEmpty(name+".on", tag)
		c.addNonEmpty(name+".timeout", text)
	case tag == "pem", tag == "pem_file":
		c.addNonEmpty(name, text)
	case tag == "map": // a shared secret that signs tokens; it bypasses add, because it may be any bytes
		c.settings = append(c.settings, Setting{Key: name, Value: sharedSecret(inner), Origin: c.origin})
	case tag == "encrypted":
		c.addNonEmpty(name, encryptedPrefix+text)
	case tag == "file" && name == "config_entry_decoder.passphrase":
		c.addNonEmpty(name+"_file", text)
	case strings.HasPrefix(tag, "rabbit_logger_") && strings.HasSuffix(name, ".formatter"): // {module, #{...}}
		c.addNonEmpty(name, map[bool]string{true: "json", false: "plaintext"}[tag == "rabbit_logger_json_fmt"])
	case strings.HasSuffix(name, ".crl_cache"):
		_, sources, _ := pair(inner)
		all, isList := sources.(list)
		if !isList {
			c.invalid(name, `have the form {ssl_crl_hash_dir, {internal, [{dir, "PATH"}]}}`)
		}
		for n, source := range all {
			kind, value, _ := pair(source)
			text, _ := scalar(value)
			key := strings.TrimSuffix(name, "crl_cache") + "crl_sources." + listIndex(n)
			c.add(key, kind)
			c.addNonEmpty(key+map[string]string{"http": ".timeout", "dir": ".path"}[kind], text)
		}
	default:
		return false
	}
	return true
}

// cipherSuiteNames converts cipher suites in Erlang's notation to their standard names. A suite is
// a tuple such as {ecdhe_rsa, aes_256_gcm, aead, sha384}, or a map of the same four parts.
func cipherSuiteNames(values list) list {
	parts := []string{"key_exchange", "cipher", "mac", "prf"}
	named := slices.Clone(values)
	for n, v := range values {
		words := map[string]string{}
		if t, ok := v.(tuple); ok {
			for i, part := range t[:min(len(t), len(parts))] {
				words[parts[i]], _ = scalar(part)
			}
		}
		if all, ok := v.(list); ok {
			for _, part := range all {
				name, value, _ := pair(part)
				words[name], _ = scalar(value)
			}
		}
		if len(words) == 0 {
			continue
		}
		digest := words["mac"]
		if digest == "aead" {
			digest = cmp.Or(words["prf"], "sha256")
		}
		name := "tls_" + words["key_exchange"] + "_with_" + words["cipher"] + "_" + digest
		named[n] = strings.ToUpper(strings.Replace(name, "any_with_", "", 1)) // TLS 1.3 names no key exchange
	}
	return named
}

// convertList converts a list. Scalars become KEY.N, and each {name, value} becomes KEY.name. In a
// property list, a bare atom becomes KEY.atom = true.
func (c *termConverter) convertList(key string, values list) {
	isProperties := strings.HasSuffix(key, "_options") || strings.HasSuffix(key, "_opts") ||
		slices.ContainsFunc(values, func(v any) bool { _, _, ok := pair(v); return ok })
	for n, v := range values {
		if isProperties {
			v = expandFlag(v)
		}
		if k, inner, ok := pair(v); ok {
			c.convert(key+".", k, inner)
		} else if text, ok := scalar(v); ok {
			if n == 0 {
				c.drop(key)
			}
			c.addNonEmpty(key+"."+listIndex(n), text)
		} else if nested, ok := v.(list); ok && isProperties {
			c.convertAll(key+".", nested)
		} else {
			c.malformed(key+".", listIndex(n), v)
		}
	}
}

// listeners converts a list of ports and {address, port} tuples.
func (c *termConverter) listeners(key string, value any) {
	c.drop(key)
	all, isList := value.(list)
	if !isList && !isNone(value) {
		all = list{value}
	}
	if len(all) == 0 {
		c.addNonEmpty(key, "none")
	}
	for n, v := range all {
		if port, ok := scalar(v); ok {
			c.add(key+"."+listIndex(n), port)
			continue
		}
		if t, isTuple := v.(tuple); isTuple && len(t) == 3 { // {address, port, family}
			v = t[:2]
		}
		ip, port, ok := pair(v)
		number, isScalar := scalar(port)
		if !ok || !isScalar {
			ip, number = "", unrepresentable
		}
		c.addNonEmpty(key+"."+listIndex(n), ip+":"+number)
	}
}

// limit converts a memory or disk limit: a number, {absolute, size} or {mem_relative, number}.
func (c *termConverter) limit(key string, value any) {
	kind := "absolute"
	if name, inner, ok := pair(value); ok {
		value = inner
		if name != "absolute" {
			kind = "relative"
		}
	} else if text, ok := scalar(value); ok && strings.Contains(text, ".") {
		kind = "relative"
	}
	text, ok := scalar(value)
	if !ok {
		text = unrepresentable
	}
	c.drop(key)
	c.addNonEmpty(key+"."+kind, text)
}

// names converts a list of names to KEY.NAME = true.
func (c *termConverter) names(key string, value any) {
	c.drop(key)
	all, ok := scalars(value)
	switch {
	case !ok && !isNone(value) && value != "": // in Erlang, "" is the empty list
		c.invalid(key, `be a list of names, such as [<<"name">>]`)
	case len(all) > 0:
	case key == "loopback_users":
		c.add(key, "none")
	default:
		c.add(key+".administrator", "false") // the default tag
	}
	for _, name := range all {
		c.add(key+"."+strings.ReplaceAll(name, ".", `\.`), "true")
	}
}

// isNone reports whether a term is none, with or without quotes, which stands for an empty list.
func isNone(term any) bool { return term == atom("none") || term == "none" }

// scalars returns the elements of a list of scalars. ok is false for any other term.
func scalars(term any) (all []string, ok bool) {
	values, ok := term.(list)
	for _, v := range values {
		text, isScalar := scalar(v)
		if !isScalar {
			return nil, false
		}
		all = append(all, text)
	}
	return all, ok
}

// permissions converts the list of the configure, write and read patterns.
func (c *termConverter) permissions(value any) {
	all, _ := scalars(value)
	if len(all) != 3 {
		c.invalid("default_permissions", "be a list of three patterns: configure, write and read")
		return
	}
	for n, permission := range []string{"configure", "write", "read"} {
		c.add("default_permissions."+permission, all[n])
	}
}

// backends converts a list whose elements are a backend or {authn backend, authz backends}.
func (c *termConverter) backends(name string, value any) {
	c.drop(name)
	if _, one := value.(tuple); one { // cached_backend is a single pair
		c.backendPair(name, value)
		return
	}
	all, _ := value.(list)
	if len(all) == 0 { // RabbitMQ then refuses every login, so do not fall back to the default
		c.add(name+".1", "none")
	}
	for n, v := range all {
		key := name + "." + listIndex(n)
		if name, ok := scalar(v); ok {
			c.add(key, name)
			continue
		}
		c.backendPair(key, v)
	}
}

func (c *termConverter) backendPair(key string, value any) {
	authn, authz, _ := pair(value)
	c.add(key+".authn", authn)
	several, ok := authz.(list)
	if !ok || len(several) == 0 {
		several = list{authz}
	}
	for n, v := range several {
		name, _ := scalar(v)
		c.add(key+".authz."+listIndex(n), name)
	}
}

// nodes converts a list of nodes, or {nodes, disc}.
func (c *termConverter) nodes(value any) {
	if t, withType := value.(tuple); withType && len(t) == 2 {
		value = t[0]
	}
	if _, ok := scalars(value); !ok {
		c.invalid("cluster_nodes", "have the form {['rabbit@host1', 'rabbit@host2'], disc}")
	}
	c.drop("cluster_formation.classic_config")
	c.convert("cluster_formation.classic_config.", "nodes", value)
}

// levels converts a list of {category, level}.
func (c *termConverter) levels(value any) {
	all, _ := value.(list)
	for _, v := range all {
		category, level, ok := pair(v)
		if text, isScalar := scalar(level); ok && isScalar {
			c.addNonEmpty("log."+category+".level", text)
		}
	}
}
