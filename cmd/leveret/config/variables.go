package config

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/bom"
)

// variable is an environment variable that sets a key. Its name omits the prefix RABBITMQ_.
type variable struct{ name, key string }

// overridingVariables take precedence over the configuration files.
var overridingVariables = []variable{
	{"DEFAULT_USER", "default_user"},
	{"DEFAULT_PASS", "default_pass"},
	{"DEFAULT_VHOST", "default_vhost"},
	{"MNESIA_DIR", "data_dir"},
	{"NODENAME", "node_name"},
	{"PID_FILE", "pid_file"},
	{"MOTD_FILE", "motd_file"},
	{"PRODUCT_NAME", "product.name"},
	{"PRODUCT_VERSION", "product.version"},
	{"SSL_CACERTFILE", "ssl_options.cacertfile"},
	{"SSL_CERTFILE", "ssl_options.certfile"},
	{"SSL_KEYFILE", "ssl_options.keyfile"},
	{"SSL_VERIFY", "ssl_options.verify"},
	{"SSL_FAIL_IF_NO_PEER_CERT", "ssl_options.fail_if_no_peer_cert"},
	{"SSL_DEPTH", "ssl_options.depth"},
	{"MANAGEMENT_SSL_CACERTFILE", "management.ssl.cacertfile"},
	{"MANAGEMENT_SSL_CERTFILE", "management.ssl.certfile"},
	{"MANAGEMENT_SSL_KEYFILE", "management.ssl.keyfile"},
	{"MANAGEMENT_SSL_VERIFY", "management.ssl.verify"},
	{"MANAGEMENT_SSL_FAIL_IF_NO_PEER_CERT", "management.ssl.fail_if_no_peer_cert"},
	{"MANAGEMENT_SSL_DEPTH", "management.ssl.depth"},
}

// isRabbitVariable reports whether RABBITMQ_name sets a key, or selects the node's files, addresses or secret.
func isRabbitVariable(name string) bool {
	return slices.ContainsFunc(overridingVariables, func(v variable) bool { return v.name == name }) ||
		slices.Contains([]string{"CONFIG_FILE", "CONFIG_FILES", "ADVANCED_CONFIG_FILE", "CONF_ENV_FILE",
			"ENABLED_PLUGINS_FILE", "MNESIA_BASE", "NODE_IP_ADDRESS", "NODE_PORT", "DIST_PORT", "ERLANG_COOKIE",
			"SERVER_START_ARGS", "SERVER_ADDITIONAL_ERL_ARGS"}, name)
}

// rabbitVariables returns the non-empty RABBITMQ_* variables, keyed by name without the prefix.
// Unknown names are not an error, because other programs may use them.
func rabbitVariables(environ []string) map[string]string {
	vars := map[string]string{}
	for _, entry := range environ {
		if name, value, ok := strings.Cut(entry, "="); ok && value != "" {
			if name, ok := strings.CutPrefix(name, "RABBITMQ_"); ok {
				vars[name] = value
			}
		}
	}
	return vars
}

// variableSetting returns a setting whose origin is the environment variable RABBITMQ_name.
func variableSetting(name, key, value string) Setting {
	return Setting{Key: key, Value: value, Origin: variableOrigin + "RABBITMQ_" + name}
}

// fromEnvironment returns the settings from environment variables that override the files. That is
// all of them except listenVariables.
func (l *loader) fromEnvironment() (late []Setting) {
	for _, entry := range l.variables {
		if dir, ok := strings.CutPrefix(entry, "ZONEINFO="); ok {
			l.options.ZoneInfo = dir
		}
	}
	for _, v := range overridingVariables {
		if value, ok := l.environ[v.name]; ok {
			late = append(late, variableSetting(v.name, v.key, value))
		}
	}
	return slices.Concat(late, l.logVariables(), l.secretVariables(), l.dataDirVariables(), l.imageVariables(),
		l.readArguments())
}

// listenVariables returns the listener set by RABBITMQ_NODE_IP_ADDRESS and RABBITMQ_NODE_PORT. The
// files override it.
func (l *loader) listenVariables() []Setting {
	ip, port := l.environ["NODE_IP_ADDRESS"], l.environ["NODE_PORT"]
	if ip == "" && port == "" {
		return nil
	}
	name := "NODE_PORT"
	if port == "" {
		name, port = "NODE_IP_ADDRESS", "5672"
	}
	return []Setting{variableSetting(name, variableListener, net.JoinHostPort(l.nodeIP(), port))}
}

// nodeIP returns the address of the default AMQP listener.
func (l *loader) nodeIP() string {
	if ip := l.environ["NODE_IP_ADDRESS"]; ip != "" && ip != "auto" {
		return ip
	}
	return "::"
}

// logVariables converts the levels in RABBITMQ_LOG, such as "debug" or "connection.error,+color",
// and the variables that set the log destination.
func (l *loader) logVariables() (all []Setting) {
	for _, part := range strings.Split(l.environ["LOG"], ",") {
		category, level, found := strings.Cut(part, ".")
		switch {
		case part == "" || part[0] == '+' || part[0] == '-': // such as +color
		case found:
			all = append(all, variableSetting("LOG", "log."+category+".level", level))
		default:
			all = append(all, variableSetting("LOG", "log.level", part))
		}
	}
	if dir, ok := l.environ["LOG_BASE"]; ok {
		all = append(all, variableSetting("LOG_BASE", "log.dir", dir))
	}
	switch name := l.environ["LOGS"]; name {
	case "":
	case "-":
		all = append(all, variableSetting("LOGS", "log.console", "true"), variableSetting("LOGS", "log.file", "false"))
	default:
		all = append(all, variableSetting("LOGS", "log.file", name))
	}
	return all
}

// secretVariables reads the default user's name and password from the files that
// RABBITMQ_DEFAULT_USER_FILE and RABBITMQ_DEFAULT_PASS_FILE name.
func (l *loader) secretVariables() (all []Setting) {
	for _, v := range []variable{{"DEFAULT_USER_FILE", "default_user"}, {"DEFAULT_PASS_FILE", "default_pass"}} {
		file, ok := l.environ[v.name]
		if !ok {
			continue
		}
		text, err := os.ReadFile(file)
		value := strings.TrimRight(bom.Trim(string(text)), "\r\n")
		if err == nil && value == "" {
			err = fmt.Errorf("%s is empty", file)
		}
		if err != nil {
			l.fail(fmt.Errorf("environment variable RABBITMQ_%s: %w", v.name, err))
			continue
		}
		all = append(all, variableSetting(v.name, v.key, value))
	}
	return all
}

// dataDirVariables converts RABBITMQ_MNESIA_BASE and RABBITMQ_ENABLED_PLUGINS.
func (l *loader) dataDirVariables() (all []Setting) {
	base, name := l.environ["MNESIA_BASE"], l.environ["NODENAME"]
	if base != "" && l.environ["MNESIA_DIR"] == "" {
		if name == "" {
			name = l.options.NodeName
		}
		all = append(all, variableSetting("MNESIA_BASE", "data_dir", filepath.Join(base, name)))
	}
	if plugins, ok := l.environ["ENABLED_PLUGINS"]; ok {
		all = append(all, variableSetting("ENABLED_PLUGINS", "enabled_plugins", plugins))
	}
	return all
}

// imageVariables converts the variables of RabbitMQ's official image up to 3.8. A certificate
// replaces the plain listener with a TLS listener on the TLS port.
func (l *loader) imageVariables() (all []Setting) {
	if _, ok := l.environ["SSL_CERTFILE"]; ok {
		all = append(all, variableSetting("SSL_CERTFILE", "listeners.ssl.default", "5671"),
			variableSetting("SSL_CERTFILE", "listeners.tcp", "none"))
	}
	if _, ok := l.environ["MANAGEMENT_SSL_CERTFILE"]; ok {
		all = append(all, variableSetting("MANAGEMENT_SSL_CERTFILE", "management.ssl.port", "15671"),
			variableSetting("MANAGEMENT_SSL_CERTFILE", "management.tcp.port", "0"))
	}
	if mark, ok := l.environ["VM_MEMORY_HIGH_WATERMARK"]; ok {
		relative, absolute := "0", mark
		if strings.Contains(mark, ".") {
			relative, absolute = mark, "0"
		}
		all = append(all, variableSetting("VM_MEMORY_HIGH_WATERMARK", "vm_memory_high_watermark.relative", relative),
			variableSetting("VM_MEMORY_HIGH_WATERMARK", "vm_memory_high_watermark.absolute", absolute))
	}
	return all
}
