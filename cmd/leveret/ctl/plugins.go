package ctl

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/mgmt/api"
)

func pluginCommands() []command {
	return []command{
		{
			use:     "list [PATTERN]",
			short:   "List all plugins and mark those that are built in or enabled",
			long:    "PATTERN is a regular expression for plugin names. No node has to be running.",
			example: "list --enabled",
			flags:   listPlugins,
		},
		{
			use:     "enable PLUGIN ...",
			accepts: "[PLUGIN ...]",
			short:   "Enable plugins",
			long: "PLUGIN is one of " + config.PluginChoices() + ", or a full name such as rabbitmq_mqtt. " +
				"Leveret's other plugins are built in and always on. The command warns about plugins that Leveret " +
				"does not have, and exits with code 70 for unknown names.\n\n" +
				"The change applies to one node, immediately and after restarts. It is stored in the node's " +
				"enabled_plugins file if it has a writable one, and otherwise in its data directory.",
			example: "enable kafka mqtt",
			flags:   func(f *pflag.FlagSet) action { return switchFlags(f).enable },
		},
		{
			use:     "set PLUGIN ...",
			accepts: "[PLUGIN ...]",
			short:   "Enable the given plugins and disable all others; built-in plugins stay on",
			flags:   func(f *pflag.FlagSet) action { return switchFlags(f).set },
		},
		{
			use:     "disable PLUGIN ...",
			accepts: "[PLUGIN ...]",
			short:   "Disable plugins; built-in plugins stay on",
			long: "The change is stored like that of enable. A plugin that the enabled_plugins setting, its " +
				"environment variable or --enable names is enabled again at the next start, and the command " +
				"warns of that.",
			example: "disable mqtt",
			flags:   func(f *pflag.FlagSet) action { return switchFlags(f).disable },
		},
		{
			use:   "is_enabled PLUGIN ...",
			short: "Fail unless all given plugins are built in or enabled",
			flags: isEnabled,
		},
		helpCommand, versionCommand,
	}
}

// pluginList is the value of a node's enabled_plugins.
type pluginList []string

// isOn reports whether a plugin's features are on.
func (l pluginList) isOn(name string) bool {
	return slices.Contains(config.BuiltInPlugins, name) ||
		slices.Contains(config.ConfigurablePlugins, name) && config.PluginEnabled(l, name)
}

// isImplicit reports whether a plugin is on only because another plugin depends on it.
func (l pluginList) isImplicit(name string) bool {
	return !slices.Contains(l, name) && config.PluginEnabled(l, name)
}

// listPlugins also works if no node is running.
func listPlugins(f *pflag.FlagSet) action {
	minimal := f.BoolP("minimal", "m", false, "print only the plugin names")
	verbose := f.BoolP("verbose", "v", false, "also print whether each plugin is built in, optional or not supported")
	only := f.BoolP("enabled", "E", false, "list only plugins that are built in or enabled by name")
	implicitly := f.BoolP("implicitly-enabled", "e", false, "like --enabled, and also list the plugins that they depend on")
	return func(r *run) error {
		pattern := ".*"
		if len(r.args) > 0 {
			pattern = r.args[0]
		}
		matches, err := regexp.Compile(pattern)
		if err != nil {
			return r.command.argumentError(r.tool, r.args, err.Error())
		}
		info, err := r.nodeInfo()
		if _, off := err.(*unreachableError); off {
			info, err = r.configuredNode()
		}
		if err != nil {
			return err
		}
		plugins := pluginList(info.EnabledPlugins)
		var names []string
		for _, name := range config.KnownPlugins() {
			selected := !*only && !*implicitly || plugins.isOn(name) && (*implicitly || !plugins.isImplicit(name))
			if selected && (matches.MatchString(name) || name == config.FullPluginName(pattern)) {
				names = append(names, name)
			}
		}
		r.banner("Listing plugins with pattern %q ...", pattern)
		r.printPlugins(names, plugins, info, *minimal, *verbose)
		return nil
	}
}

func (r *run) printPlugins(names []string, plugins pluginList, f *nodeInfo, minimal, verbose bool) {
	version, running := f.overview.ProductVersion, f.Name != ""
	switch {
	case r.formatter == "json":
		all := []any{}
		for _, name := range names {
			on := plugins.isOn(name)
			state := Table{{"enabled", "not_enabled"}, {"name", name}, {"running", on && running},
				{"running_version", nil}, {"version", charlist(version)}}
			if plugins.isImplicit(name) {
				state[0].Value = "implicit"
			} else if on {
				state[0].Value = "enabled"
			}
			if on && running {
				state[3].Value = charlist(version)
			}
			all = append(all, state)
		}
		r.printValue(Table{{"format", "normal"}, {"plugins", all}}, "")
	case minimal:
		for _, name := range names {
			fmt.Fprintln(r.out, name)
		}
	default:
		r.printPluginTable(names, plugins, version, running, verbose)
	}
}

// charlist returns text as a list of byte values, which is how Erlang represents a string.
func charlist(text string) []any {
	all := []any{}
	for _, c := range []byte(text) {
		all = append(all, json.Number(fmt.Sprint(c)))
	}
	return all
}

func (r *run) printPluginTable(names []string, plugins pluginList, version string, running, verbose bool) {
	widths := 0
	for _, name := range names {
		widths = max(widths, len(name))
	}
	status, mark := "* = running on "+r.nodeName(), "E*"
	if !running {
		status, mark = "[failed to contact "+r.nodeName()+" - status not shown]", "E "
	}
	if !r.silent {
		fmt.Fprintf(r.out, " Configured: E = explicitly enabled; e = implicitly enabled\n | Status: %s\n |/\n", status)
	}
	for _, name := range names {
		mark := mark
		if !plugins.isOn(name) {
			mark = "  "
		} else if plugins.isImplicit(name) {
			mark = strings.ToLower(mark)
		}
		if verbose {
			fmt.Fprintf(r.out, "[%s] %s\n     Version:     \t%s\n     Dependencies:\t[]\n     Description: \t%s\n",
				mark, name, version, describePlugin(name))
		} else {
			fmt.Fprintf(r.out, "[%s] %-*s %s\n", mark, widths, name, version)
		}
	}
}

func describePlugin(name string) string {
	switch {
	case slices.Contains(config.BuiltInPlugins, name):
		return "Built into Leveret and always enabled"
	case slices.Contains(config.ConfigurablePlugins, name):
		return "Built into Leveret; can be enabled and disabled"
	}
	return "Not supported by Leveret"
}

// unknownPlugins returns an error if any name is not a RabbitMQ plugin.
func unknownPlugins(names []string) error {
	var unknown []string
	advice := ""
	for _, name := range names {
		if err := config.CheckPluginName(name); err != nil {
			unknown, advice = append(unknown, ":"+name), advice+"\n"+capitalize(err.Error())
		}
	}
	if unknown == nil {
		return nil
	}
	return failed(exitSoftware, "{:plugins_not_found, ["+strings.Join(unknown, ", ")+"]}"+advice)
}

// configuredNode describes the node by its files, for commands that work without it.
func (r *run) configuredNode() (*nodeInfo, error) {
	plugins, err := r.offlinePlugins()
	return &nodeInfo{NodeStatus: api.NodeStatus{EnabledPlugins: plugins.Enabled()}}, err
}

func isEnabled(f *pflag.FlagSet) action {
	offline := f.Bool("offline", false, "check the configuration instead of the running node")
	f.Bool("online", false, "no effect: the running node is checked by default")
	f.Bool("all", false, "no effect: only the given plugins are checked")
	return func(r *run) error {
		info, err := r.configuredNode()
		if !*offline {
			info, err = r.nodeInfo()
		}
		if _, off := err.(*unreachableError); off {
			return r.command.argumentError(r.tool, r.args, "this command requires the target node to be running.")
		} else if err != nil {
			return err
		}
		on := pluginList(info.EnabledPlugins).isOn
		var off, all []string
		for _, name := range r.args {
			if !on(config.FullPluginName(name)) {
				off = append(off, name)
			}
		}
		for _, name := range config.KnownPlugins() {
			if on(name) {
				all = append(all, name)
			}
		}
		what, verb, other := "plugin", "is", "is not"
		if len(r.args) > 1 {
			what, verb, other = "plugins", "are", "are not"
		}
		r.banner("Asking node %s if %s %s %s enabled...", r.nodeName(), what, strings.Join(r.args, ", "), verb)
		if off != nil {
			return failed(exitUnavailable,
				fmt.Sprintf("%s %s %s enabled on node %s. Enabled plugins and dependencies: %s", capitalize(what),
					strings.Join(off, ", "), other, r.name, strings.Join(all, ", ")))
		}
		r.printMessage(fmt.Sprintf("%s %s %s enabled on node %s", capitalize(what), strings.Join(r.args, ", "), verb,
			r.name))
		return nil
	}
}

func capitalize(word string) string { return strings.ToUpper(word[:1]) + word[1:] }
