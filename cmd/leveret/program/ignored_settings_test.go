package program

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

const ignoredSettingsPath = "../../../docs/reference/ignored-settings.md"

const ignoredSettingsIntro = `# Ignored settings

<!-- Generated from the code by "go generate ./cmd/leveret". Do not edit. -->

This page lists the RabbitMQ settings that Leveret accepts without acting on them. To
find them in your own files, run ´leveret config check´. [Configuration](configuration.md) lists the settings that work.

| Class | Meaning | Log level | ´leveret doctor´ |
|---|---|---|---|
| Protection | The setting asks for a protection that Leveret cannot give. For a configuration setting, the listeners that it concerns [stay closed](configuration.md#protections-that-cannot-be-applied) | error | Fails with ´configuration_error´, for any node of the cluster |
| Invalid | The value is wrong, but restricts no access. The default applies | error | Fails with ´configuration_error´, for any node of the cluster |
| Not supported | The setting belongs to a plugin or feature that Leveret does not have | warning | Fails with ´configuration_warning´, on the node's machine |
| Not needed | The setting tunes Erlang or RabbitMQ's internals, or Leveret always behaves that way | warning | Passes |

An upper-case word in a key is a placeholder, and ´*´ stands for all keys below a prefix. A key that starts with a dot
has the prefix of the key before it.
`

// ignoredSections are the sections of the page, in order. Each function returns the text below its
// heading.
var ignoredSections = []struct {
	heading string
	text    func(*testing.T) string
}{
	{"Configuration keys", ignoredKeysSection},
	{"Configuration values", ignoredValuesSection},
	{"advanced.config", ignoredApplicationsSection},
	{"Environment variables", ignoredVariablesSection},
	{"Plugins", ignoredPluginsSection},
	{"Policy keys and queue arguments", ignoredQueueKeysSection},
	{"Commands and flags", ignoredCommandsSection},
}

// TestIgnoredSettingsPage checks that docs/reference/ignored-settings.md matches the code. With -update, it
// rewrites the page.
func TestIgnoredSettingsPage(t *testing.T) {
	want := ignoredSettingsIntro
	for _, s := range ignoredSections {
		want += "\n## " + s.heading + "\n\n" + s.text(t)
	}
	want = strings.ReplaceAll(want, "´", "`") // a raw string cannot contain a backquote
	if *update {
		if err := os.WriteFile(ignoredSettingsPath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(ignoredSettingsPath)
	if err != nil {
		t.Fatal(err)
	}
	if strings.ReplaceAll(string(got), "\r\n", "\n") != want { // Git may check out CRLF on Windows
		t.Error(`docs/reference/ignored-settings.md is out of date; run "go generate ./cmd/leveret"`)
	}
}

var classNames = map[config.Class]string{
	config.Internal: "Not needed", config.Missing: "Not supported", config.Protection: "Protection",
	invalidValue: "Invalid",
}

// invalidValue is the class of a Problem that keeps nothing closed.
const invalidValue = config.Protection + 1

// ignoredTable renders settings with one row for each reason, the most serious class first.
func ignoredTable(t *testing.T, settings []config.Ignored) string {
	slices.SortStableFunc(settings, func(a, b config.Ignored) int { return int(b.Class - a.Class) })
	var rows []string
	names := map[string][]string{}
	for _, s := range settings {
		if classNames[s.Class] == "" || s.Reason == "" {
			t.Fatalf("%s is ignored without a class or a reason", s.Name)
		}
		row := classNames[s.Class] + " | " + sentence(s.Reason)
		if s.Fix != "" {
			row += ". " + sentence(s.Fix)
		}
		if s.Harmless != nil {
			row += ". Not needed with the value ´" + strings.Join(s.Harmless, "´ or ´") + "´"
		}
		if names[row] == nil {
			rows = append(rows, row)
		}
		if !slices.Contains(names[row], s.Name) {
			names[row] = append(names[row], s.Name)
		}
	}
	table := "| Setting | Class | Reason |\n|---|---|---|\n"
	for _, row := range rows {
		table += fmt.Sprintf("| %s | %s |\n", abbreviateKeys(names[row]), row)
	}
	return table
}

// sentence capitalizes text, unless it starts with the name of a key.
func sentence(text string) string {
	if first, _, _ := strings.Cut(text, " "); strings.ContainsAny(first, "._") {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// abbreviateKeys lists names, and omits the prefix that a name shares with the one before it.
func abbreviateKeys(names []string) string {
	var cells []string
	previous := ""
	for _, name := range names {
		prefix := name[:max(strings.LastIndexByte(name, '.'), 0)]
		if prefix == previous {
			name = name[len(prefix):]
		}
		cells, previous = append(cells, "´"+name+"´"), prefix
	}
	return strings.Join(cells, ", ")
}

// tlsPrefix is the placeholder for the prefixes below which the same TLS keys exist.
const tlsPrefix = "TLS"

func ignoredKeysSection(t *testing.T) string {
	keys := config.IgnoredKeys()
	var prefixes []string
	for _, k := range keys {
		if prefix, ok := strings.CutSuffix(k.Name, ".dhfile"); ok {
			prefixes = append(prefixes, prefix)
		}
	}
	for _, k := range slices.Clone(keys) {
		suffix, ok := strings.CutPrefix(k.Name, prefixes[0])
		var same []int
		for n, other := range keys {
			if prefix, has := strings.CutSuffix(other.Name, suffix); ok && has && other.Reason == k.Reason &&
				slices.Contains(prefixes, prefix) {
				same = append(same, n)
			}
		}
		for _, n := range same {
			if len(same) == len(prefixes) {
				keys[n].Name = tlsPrefix + suffix
			}
		}
	}
	return ignoredTable(t, keys) + "\n´" + tlsPrefix + "´ stands for each of these prefixes:\n\n- ´" +
		strings.Join(prefixes, "´\n- ´") + "´\n"
}

// exampleTable loads each example and renders what the node reports about it. An example is the
// contents of a file with the given name.
func exampleTable(t *testing.T, name string, examples ...string) string {
	table := "| Example | Class | Message |\n|---|---|---|\n"
	file := filepath.Join(t.TempDir(), name)
	for _, text := range examples {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		o, err := config.Load(config.Sources{Root: filepath.Dir(file), Default: config.Default()})
		var class config.Class
		var message string
		switch {
		case err != nil || len(o.Problems)+len(o.Warnings) == 0:
			t.Fatalf("%q is not ignored: %v", text, err)
		case len(o.Problems) > 0:
			class, message = config.Protection, o.Problems[0].Text+"; "+o.Problems[0].Fix
			if !o.Unprotected() {
				class = invalidValue
			}
		case len(o.ActionableWarnings()) > 0:
			class, message = config.Missing, o.ActionableWarnings()[0]
		default:
			class, message = config.Internal, o.Warnings[0]
		}
		if rest, ok := strings.CutPrefix(message, file); ok {
			_, message, _ = strings.Cut(rest, ": ")
		}
		table += fmt.Sprintf("| ´%s´ | %s | %s |\n", strings.ReplaceAll(text, "\n", "´ with ´"), classNames[class], message)
	}
	return table
}

func ignoredValuesSection(t *testing.T) string {
	return "These keys work, except with some values. For some keys, an invalid value is logged as an error,\n" +
		"and the default applies or the listeners that the key concerns stay closed. For all others, it prevents\n" +
		"startup.\n\n" + exampleTable(t, "rabbitmq.conf",
		"cluster_formation.peer_discovery_backend = consul",
		"cluster_formation.classic_config.nodes.1 = rabbit@host1",
		"cluster_partition_handling = pause_if_all_down",
		"ssl_options.supported_groups.1 = ffdhe2048",
		"channel_tx_message_max = many",
		"mqtt.allow_anonymous = no",
		"distribution.listener.interface = eth0",
		"auth_mechanisms.1 = RABBIT-CR-DEMO\nauth_mechanisms.2 = PLAIN",
		"auth_mechanisms.1 = ANONYMOUS\nauth_mechanisms.2 = PLAIN",
		"ssl_options.ciphers.1 = DHE-RSA-AES256-SHA\nssl_options.ciphers.2 = ECDHE-RSA-AES256-GCM-SHA384",
		"password_hashing_module = rabbit_password_hashing_md5",
		"management.rates_mode = detailed",
		"deprecated_features.permit.ram_node_type = false",
	)
}

func ignoredApplicationsSection(t *testing.T) string {
	return "A setting that has a key in ´rabbitmq.conf´ is treated like that key, and the application of a " +
		"[plugin](#plugins) like\nthat plugin.\n\n" + exampleTable(t, "advanced.config",
		"[{kernel, [{inet_dist_listen_min, 35672}]}].",
		"[{ssl, [{versions, ['tlsv1.3']}]}].",
		"[{rabbitmq_shovel, [{defaults, [{prefetch_count, 10}]}]}].",
		"[{rabbitmq_federation, [{pgroup_name_cluster_id, true}]}].",
		"[{rabbit, [{any_other_key, 1}]}].",
		"[{any_other_application, [{key, 1}]}].",
		"[{mnesia, [{dump_log_write_threshold, 1000}]}].",
	)
}

func ignoredVariablesSection(t *testing.T) string {
	return ignoredTable(t, config.IgnoredVariables()) +
		"\nLeveret also ignores the arguments for the Erlang VM in ´rabbitmq-env.conf´ and in the environment:\n\n" +
		exampleTable(t, "rabbitmq-env.conf",
			`SERVER_ADDITIONAL_ERL_ARGS="-proto_dist inet_tls"`,
			`NODE_IP_ADDRESS=$(hostname -i)`,
			`SERVER_ADDITIONAL_ERL_ARGS="+S 4:4"`,
		)
}

func ignoredPluginsSection(t *testing.T) string {
	return "´enabled_plugins´ can list these plugins, but they do not run. Third-party plugins are not supported " +
		"either, except\nthose that ´rabbitmq-plugins list´ shows as enabled.\n\n" + ignoredTable(t, config.IgnoredPlugins())
}
