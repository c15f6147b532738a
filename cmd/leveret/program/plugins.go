package program

import (
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// changePlugins implements `leveret plugins enable`, disable and set. It also works while the broker is stopped.
func (n *node) changePlugins(ctx context.Context, c config.PluginChange) (out config.PluginOutcome, err error) {
	if out.Applied = n.server != nil; c.IsEmpty() {
		return out, nil
	}
	o, err := n.configure(n.overrides...)
	if err != nil {
		return out, err
	}
	if out.Remarks, err = o.PluginSources.Store(c); err != nil {
		if len(c.Enable) > 0 || !out.Applied {
			return out, err
		}
		// A full disk must not keep an operator from closing a port.
		out.Remarks = []string{"Warning: the change lasts until the node restarts: " + err.Error()}
	}
	if o, err = n.configure(n.overrides...); err != nil {
		return out, err
	}
	_, out.Switched = c.Apply(n.options.Plugins)
	if was, is := n.options.ServerOptions().Metrics, o.ServerOptions().Metrics; was != is &&
		slices.Contains(out.Switched, config.PrometheusPlugin) {
		out.Remarks = append(out.Remarks, "Warning: the metrics listener stays on "+was+" until you restart the node")
	}
	n.suspendedPlugins = slices.DeleteFunc(slices.Clone(o.Plugins), func(name string) bool {
		return !c.Disables(name) && (!slices.Contains(n.suspendedPlugins, name) || slices.Contains(c.Enable, name))
	})
	before := n.options.Plugins
	if err = n.applyRuntimeOptions(ctx, o); err != nil || !out.Applied {
		return out, err
	}
	for _, name := range config.ConfigurablePlugins { // retry the listeners that could not open earlier
		if config.PluginEnabled(c.Enable, name) && config.PluginEnabled(before, name) {
			err = errors.Join(err, withListenerHint(n.server.SwitchListeners(ctx, name, true)))
		}
	}
	return out, err
}

// applyPlugins switches to the plugins of o. An error means that a plugin is enabled, but one of its listeners could
// not open.
func (n *node) applyPlugins(ctx context.Context, o config.Options) (err error) {
	o.Plugins = slices.DeleteFunc(slices.Clone(o.Plugins),
		func(name string) bool { return slices.Contains(n.suspendedPlugins, name) })
	before := n.options.Plugins
	n.options.Plugins, n.options.PluginSources = o.Plugins, o.PluginSources
	n.rememberPlugins()
	if n.server == nil || slices.Equal(before, o.Plugins) {
		return nil
	}
	so := o.ServerOptions()
	n.server.SetPlugins(o.Plugins, so.Events)
	n.server.SetLinkPlugins(so.Links.Shovel, so.Links.Federation)
	for _, name := range config.ConfigurablePlugins {
		if enabled := config.PluginEnabled(o.Plugins, name); enabled != config.PluginEnabled(before, name) {
			err = errors.Join(err, withListenerHint(n.server.SwitchListeners(ctx, name, enabled)))
		}
	}
	return err
}

// rememberPlugins logs where the plugins differ from the configuration, and records that configuration.
func (n *node) rememberPlugins() {
	for _, text := range n.options.PluginSources.Notices() {
		n.notice(text)
	}
	if err := n.options.PluginSources.Remember(); err != nil {
		n.logger.Warn(err.Error())
	}
}
