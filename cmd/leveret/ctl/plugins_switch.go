package ctl

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/mgmt/api"
)

// This file has enable, disable and set. They accept every RabbitMQ plugin so that scripts keep
// working, but only config.ConfigurablePlugins can be switched on and off.

// pluginSwitch holds their flags.
type pluginSwitch struct{ offline, online, all bool }

func switchFlags(f *pflag.FlagSet) *pluginSwitch {
	s := &pluginSwitch{}
	f.BoolVar(&s.offline, "offline", false, "store the change for the next start, without contacting the node")
	f.BoolVar(&s.online, "online", false, "fail if the node is not running")
	f.BoolVar(&s.all, "all", false, "select all known plugins")
	return s
}

func (s *pluginSwitch) enable(r *run) error { return s.turnOn(r, false) }

func (s *pluginSwitch) set(r *run) error { return s.turnOn(r, true) }

// turnOn enables the named plugins. If only is true, it disables all others.
func (s *pluginSwitch) turnOn(r *run, only bool) error {
	names, err := s.namedPlugins(r, "Enabling")
	if err == nil {
		err = unknownPlugins(names)
	}
	if err != nil {
		return err
	}
	for _, plugin := range names {
		if !slices.Contains(config.BuiltInPlugins, plugin) && !slices.Contains(config.ConfigurablePlugins, plugin) {
			fmt.Fprintf(r.errOut, "Warning: %s is not part of Leveret, so enabling it has no effect\n", plugin)
		}
	}
	return s.switchPlugins(r, "enabled", names, config.PluginChange{Enable: names, Only: only})
}

// disable accepts unknown names, as RabbitMQ does.
func (s *pluginSwitch) disable(r *run) error {
	names, err := s.namedPlugins(r, "Disabling")
	if err != nil {
		return err
	}
	var left []string
	for _, plugin := range names {
		if slices.Contains(config.BuiltInPlugins, plugin) {
			left = append(left, plugin)
			fmt.Fprintf(r.errOut, "Warning: %s is built in and cannot be disabled\n", plugin)
		} else if err := config.CheckPluginName(plugin); err != nil {
			fmt.Fprintln(r.errOut, "Warning:", err)
		}
	}
	return s.switchPlugins(r, "disabled", left, config.PluginChange{Disable: names})
}

// namedPlugins returns the plugins selected by the arguments or --all, and prints the banner.
func (s *pluginSwitch) namedPlugins(r *run, doing string) ([]string, error) {
	names := config.ResolvePlugins(r.args...)
	if s.all {
		names = config.KnownPlugins()
	}
	if len(names) == 0 {
		return nil, r.command.argumentError(r.tool, r.args, "not enough arguments.")
	}
	r.banner("%s plugins on node %s:", doing, r.nodeName())
	for _, name := range names {
		r.banner("%s", name)
	}
	return names, nil
}

// switchPlugins has the node make a change. With --offline, or if the node is down, it stores the change itself.
func (s *pluginSwitch) switchPlugins(r *run, done string, configured []string, c config.PluginChange) (err error) {
	var out config.PluginOutcome
	switch {
	case s.offline && s.online:
		return r.badArgument("Cannot set both online and offline")
	case s.offline:
		out, err = r.switchOffline(c, nil)
	case s.online:
		if _, err = r.fetchName(); err == nil {
			out, err = r.switchOnNode(c)
		}
	default:
		out, err = r.switchOnNode(c)
		if _, down := errors.AsType[*unreachableError](err); down || isBrokerStopped(err) {
			out, err = r.switchOffline(c, err)
		}
	}
	if err != nil {
		return err
	}
	for _, line := range out.Remarks {
		fmt.Fprintln(r.errOut, line)
	}
	r.reportPlugins(done, configured, out.Switched, out.Applied)
	return nil
}

func (r *run) switchOnNode(c config.PluginChange) (out config.PluginOutcome, err error) {
	raw, err := r.control(http.MethodPost, "plugins", c)
	if r.URI != "" || api.HasStatus(err, http.StatusNotFound) { // without a process to ask, only a no-op succeeds
		node, infoErr := r.nodeInfo()
		if infoErr != nil {
			return out, infoErr
		}
		if _, switched := c.Apply(node.EnabledPlugins); switched == nil {
			return out, nil
		}
	}
	if err == nil {
		err = json.Unmarshal(raw, &out)
	}
	return out, err
}

// switchOffline stores a change in the node's files. unreached is why the node could not, or nil with --offline.
func (r *run) switchOffline(c config.PluginChange, unreached error) (out config.PluginOutcome, err error) {
	if c.IsEmpty() {
		return out, nil
	}
	if !r.knowsDataDir() {
		return out, failed(exitUnavailable, "cannot change the plugins of "+r.nodeName()+", because the node was not "+
			"reached and its files are unknown; start the node and run the command without --offline, or run it on "+
			"the node's machine with --data-dir")
	}
	plugins, err := r.offlinePlugins()
	if err != nil {
		return out, err
	}
	if unreached != nil && !plugins.HasFile() && !mayExist(filepath.Join(filepath.Dir(r.location.Socket), "format")) {
		return out, unreached // the command probably runs in the wrong directory
	}
	if out, err = plugins.Store(c); err != nil {
		return out, failed(exitSoftware, err.Error())
	}
	if dir, advice := r.otherListener(); dir != "" && !plugins.HasFile() {
		out.Remarks = append(out.Remarks, "Warning: "+advice)
	}
	return out, nil
}

func (r *run) offlinePlugins() (config.OfflinePlugins, error) {
	plugins, err := r.location.Plugins.Offline(absolute(filepath.Dir(r.location.Socket)))
	if err != nil {
		err = failed(exitSoftware, err.Error())
	}
	return plugins, err
}

// knowsDataDir reports whether the directory of the control socket belongs to the node that the command addresses.
func (r *run) knowsDataDir() bool {
	return r.isLocal() && (r.DataDir != "" || r.node == "" || r.fullName() == r.location.Node)
}

// reportPlugins prints the closing lines of enable, disable and set.
func (r *run) reportPlugins(done string, configured, switched []string, running bool) {
	if r.formatter == "json" {
		r.printValue(Table{{"set", []any{}}, {done, list(switched)}}, "")
		return
	}
	printList := func(heading string, names []string) {
		fmt.Fprintln(r.out, "The following plugins have been "+heading+":")
		for _, name := range names {
			fmt.Fprintln(r.out, "  "+name)
		}
	}
	printList("configured", configured)
	fmt.Fprintf(r.out, "Applying plugin configuration to %s...\n", r.nodeName())
	if switched == nil {
		fmt.Fprintln(r.out, "Plugin configuration unchanged.")
		return
	}
	if r.command.name() == "set" {
		done = "changed"
	}
	printList(done, switched)
	if !running {
		fmt.Fprintln(r.out, "Offline change; changes will take effect at broker restart.")
	}
}
