package admin

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/internal/units"
)

// option is a command-line option. Its key is also its name in the configuration file.
type option struct {
	letter, name, key string
	value             string // placeholder for its argument; "" if it takes none
	implied           string // the value that an option without an argument sets
	help              string
}

var options = []option{
	{"h", "help", "help", "", yes, "show this help and exit"},
	{"c", "config", "config", "CONFIG", "", "configuration file; the default is ~/.rabbitmqadmin.conf, if it exists"},
	{"N", "node", "node", "NODE", "", "section of the configuration file; the default is \"default\", if it exists"},
	{"H", "host", "hostname", "HOST", "", "host name of the node"},
	{"P", "port", "port", "PORT", "", "port of the node's HTTP API"},
	{"", "path-prefix", "path_prefix", "PATH", "", "URL path prefix before /api"},
	{"V", "vhost", "vhost", "VHOST", "", "virtual host; by default, list shows all and other subcommands use /"},
	{"u", "username", "username", "USERNAME", "", "user name to authenticate as"},
	{"p", "password", "password", "PASSWORD", "", "password to authenticate with"},
	{"U", "base-uri", "base_uri", "URI", "",
		"scheme, credentials, host and port, such as https://user:password@host:15671"},
	{"q", "quiet", "verbose", "", no, "suppress status messages"},
	{"s", "ssl", "ssl", "", yes, "connect with TLS"},
	{"", "ssl-key-file", "ssl_key_file", "FILE", "", "client key file (PEM)"},
	{"", "ssl-cert-file", "ssl_cert_file", "FILE", "", "client certificate file (PEM)"},
	{"", "ssl-ca-cert-file", "ssl_ca_cert_file", "FILE", "",
		"trusted CA certificates (PEM); the default is the system's trust store"},
	{"", "ssl-disable-hostname-verification", "ssl_disable_hostname_verification", "", yes,
		"do not verify the host name in the server's certificate"},
	{"k", "ssl-insecure", "ssl_insecure", "", yes, "do not verify the server's certificate"},
	{"t", "request-timeout", "request_timeout", "SECONDS", "", "request timeout in seconds; 0 means no timeout"},
	{"f", "format", "format", "FORMAT", "", "output format, one of: " + formatNames()},
	{"S", "sort", "sort", "COLUMN", "", "column to sort listings by"},
	{"R", "sort-reverse", "sort_reverse", "", yes, "reverse the sort order"},
	{"d", "depth", "depth", "DEPTH", "", "depth of nested objects to show in listings without explicit columns"},
	{"", "bash-completion", "bash_completion", "", yes, "print a bash completion script and exit"},
	{"", "version", "version", "", yes, "print the version and exit"},
}

// sharedOptions are the flags of ctl.Endpoint that the script lacks. They have no abbreviations, which would make
// those of the script ambiguous, and the configuration file does not have them.
var sharedOptions = []option{
	{"", "data-dir", "data_dir", "DIR", "", "use the control socket in the node's data directory, which needs no login"},
	{"", "as-rabbitmq", "as_rabbitmq", "", yes, "find the control socket at RabbitMQ's paths"},
	{"", "uri", "uri", "URL", "", "management API, such as https://user:password@host:15671"},
	{"", "tls-ca-cert-file", "ssl_ca_cert_file", "FILE", "", "another name for --ssl-ca-cert-file"},
	{"", "tls-cert-file", "ssl_cert_file", "FILE", "", "another name for --ssl-cert-file"},
	{"", "tls-key-file", "ssl_key_file", "FILE", "", "another name for --ssl-key-file"},
}

// yes and no are the values of boolean options, spelled as in the configuration file.
const (
	yes = "True"
	no  = "False"
)

// defaults are the default settings. depth is absent, because setting it makes listings show all
// columns.
var defaults = settings{
	"hostname": "localhost", "port": "15672", "username": "guest", "password": "guest", "declare_vhost": "/",
	"request_timeout": "120", "verbose": yes, "format": "table",
}

// settings maps option keys to their values.
type settings map[string]string

// on reports whether a boolean option is true.
func (s settings) on(key string) bool {
	v, _ := parseBool(s[key])
	return v
}

// parseBool parses a boolean option value. ok is false if text is not a boolean.
func parseBool(text string) (on, ok bool) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, true
	case "false", "no", "off", "0", "":
		return false, true
	}
	return false, false
}

// put validates and sets an option. shown is the option as the user wrote it, for errors.
func (s settings) put(o *option, shown, value string) error {
	if o.key == "request_timeout" {
		if n, err := units.Seconds.Parse(value); err != nil || n > math.MaxInt32 {
			return optionError("option %s: invalid integer value: '%s'", shown, value)
		}
	}
	if value == "" && (o.key == "data_dir" || o.key == "uri") { // an unset variable must not select another node
		return optionError("option %s cannot be empty", shown)
	}
	s[o.key] = value
	return nil
}

// parseV3 separates the options from the other arguments. "--" ends the options.
func parseV3(argv []string) (settings, []string, error) {
	given := settings{}
	var words []string
	for len(argv) > 0 {
		word := argv[0]
		argv = argv[1:]
		var err error
		switch {
		case word == "--":
			return given, append(words, argv...), nil
		case strings.HasPrefix(word, "--"):
			argv, err = given.parseLong(word, argv)
		case len(word) > 1 && word[0] == '-':
			argv, err = given.parseShort(word[1:], argv)
		default:
			words = append(words, word)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return given, words, nil
}

// parseLong parses --name, --name=value or --name value, and returns the remaining arguments.
func (s settings) parseLong(word string, rest []string) ([]string, error) {
	name, value, hasValue := strings.Cut(word, "=")
	o, err := findOption(name)
	switch {
	case err != nil:
		return nil, err
	case o.value == "" && hasValue:
		return nil, optionError("--%s option does not take a value", o.name)
	case o.value == "":
		s[o.key] = o.implied
		return rest, nil
	case !hasValue && len(rest) == 0:
		return nil, optionError("--%s option requires 1 argument", o.name)
	case !hasValue:
		value, rest = rest[0], rest[1:]
	}
	return rest, s.put(o, "--"+o.name, value)
}

// findOption finds an option by its name or a unique prefix.
func findOption(name string) (*option, error) {
	if n := slices.IndexFunc(sharedOptions, func(o option) bool { return "--"+o.name == name }); n >= 0 {
		return &sharedOptions[n], nil
	}
	var found []*option
	var names []string
	for i := range options {
		o := &options[i]
		if "--"+o.name == name {
			return o, nil
		}
		if strings.HasPrefix("--"+o.name, name) {
			found, names = append(found, o), append(names, "--"+o.name)
		}
	}
	switch len(found) {
	case 0:
		return nil, optionError("no such option: %s", name)
	case 1:
		return found[0], nil
	}
	slices.Sort(names)
	return nil, optionError("ambiguous option: %s (%s?)", name, strings.Join(names, ", "))
}

// parseShort parses a group of one-letter options, such as -qf tsv. The last may take an argument:
// the rest of the word, or the next word.
func (s settings) parseShort(word string, rest []string) ([]string, error) {
	for word != "" {
		letter := word[:1]
		n := slices.IndexFunc(options, func(o option) bool { return o.letter == letter })
		if n < 0 {
			return nil, optionError("no such option: -%s", letter)
		}
		o := &options[n]
		word = word[1:]
		switch {
		case o.value == "":
			s[o.key] = o.implied
			continue
		case word != "":
			return rest, s.put(o, "-"+letter, word)
		case len(rest) == 0:
			return nil, optionError("-%s option requires 1 argument", letter)
		}
		return rest[1:], s.put(o, "-"+letter, rest[0])
	}
	return rest, nil
}

// optionError returns the error for an invalid option.
func optionError(format string, values ...any) error {
	return &misuse{ctl.Exit{Code: exitOption, Text: fmt.Sprintf(format, values...)}}
}
