package config

import (
	"slices"
	"strings"
)

const pluginsKey = "enabled_plugins"

// EnableFlag is the origin of the plugins that the command line enables.
const EnableFlag = "--enable"

// PluginSources decides which plugins a node starts with: those that a setting names, and those on the list that
// `leveret plugins` manages. That list is the enabled_plugins file, with the changes that are stored in the data
// directory if there is no such file or it cannot be written.
//
// Removing a plugin from the settings or the file also cancels the stored changes that would keep it on, so that
// editing the configuration closes a port.
type PluginSources struct {
	settings []string          // the plugins of the key, its variables and the flag
	origins  map[string]string // of settings, by plugin
	file     string            // "" if there is none, or a variable replaces it
	listed   []string          // the plugins in file
	dataDir  string
	stored   storedPlugins
}

// Enabled returns the plugins with which the node starts.
func (p PluginSources) Enabled() []string { return union(p.settings, p.managed()...) }

func (p PluginSources) managed() []string {
	stored, _ := p.reconciled()
	return union(without(p.listed, stored.Disabled), stored.Enabled...)
}

// configured returns the plugins of the settings without those of the flag, which applies to one run.
func (p PluginSources) configured() []string {
	return filter(p.settings, func(name string) bool { return p.origins[name] != EnableFlag })
}

// reconciled returns the stored changes that still apply, and the plugins that an edit has cancelled.
func (p PluginSources) reconciled() (s storedPlugins, cancelled []string) {
	s.Configured = withDependencies(union(p.configured(), p.listed...))
	s.Enabled, cancelled = PluginChange{Disable: without(p.stored.Configured, s.Configured)}.Apply(p.stored.Enabled)
	s.Disabled = filter(p.stored.Disabled, func(name string) bool { return slices.Contains(p.listed, name) })
	return s, cancelled
}

func withDependencies(plugins []string) []string {
	return filter(ConfigurablePlugins, func(name string) bool { return PluginEnabled(plugins, name) })
}

// Origin returns the source that enables one of the plugins of Enabled.
func (p PluginSources) Origin(plugin string) string {
	switch {
	case slices.Contains(p.settings, plugin):
		return p.origins[plugin]
	case slices.Contains(p.listed, plugin):
		return p.file
	}
	return p.storePath()
}

// Notices describes how the stored changes make the plugins differ from the configuration.
func (p PluginSources) Notices() (all []string) {
	add := func(names []string, text string) {
		if len(names) > 0 {
			all = append(all, p.storePath()+": "+text+": "+strings.Join(names, ", "))
		}
	}
	stored, cancelled := p.reconciled()
	add(without(stored.Enabled, union(p.settings, p.listed...)),
		"enabled in addition to the configuration, until you run `leveret plugins disable`")
	add(without(stored.Disabled, p.settings), "disabled despite "+p.file+", until you run `leveret plugins enable`")
	add(cancelled, "no longer enabled, because the plugin or its dependency was removed from the configuration")
	return all
}

// finishPlugins combines the sources of plugins. It must run after the data directory is set.
func (l *loader) finishPlugins() {
	o, p := l.options, &l.options.PluginSources
	p.dataDir, p.origins = o.DataDir, map[string]string{}
	for _, s := range l.settings {
		if s.Key != pluginsKey {
			continue
		}
		if strings.HasPrefix(s.Origin, variableOrigin) { // as in RabbitMQ, a variable replaces the files
			p.settings, p.file, p.listed = nil, "", nil
		}
		if s.Value == "none" {
			p.settings = nil
			continue
		}
		for _, name := range without(ResolvePlugins(s.Value), p.settings) {
			p.settings, p.origins[name] = append(p.settings, name), s.Origin
		}
	}
	l.fail(p.load())
	if o.Plugins = p.Enabled(); len(o.Plugins) == 0 {
		return
	}
	var origins []string
	for _, name := range o.Plugins {
		origins = union(origins, p.Origin(name))
	}
	o.Settings = append(slices.DeleteFunc(o.Settings, func(s Setting) bool { return s.Key == pluginsKey }),
		Setting{pluginsKey, strings.Join(o.Plugins, ","), strings.Join(origins, ", ")})
	slices.SortFunc(o.Settings, func(a, b Setting) int { return compareKeys(a.Key, b.Key) })
}

// PluginChange is a command of `leveret plugins`, with full names. The tools send it to the node as JSON.
type PluginChange struct {
	Enable  []string `json:"enable"`
	Disable []string `json:"disable"`
	Only    bool     `json:"only"` // disable all plugins except Enable
}

// Disables reports whether the change takes a plugin off a list. As in RabbitMQ, disabling a plugin also disables the
// plugins that depend on it.
func (c PluginChange) Disables(plugin string) bool {
	needs := func(name string) bool { return PluginEnabled([]string{plugin}, name) }
	return slices.Contains(ConfigurablePlugins, plugin) && !slices.Contains(c.Enable, plugin) &&
		(c.Only || slices.ContainsFunc(c.Disable, needs))
}

// Apply returns a list of plugins after the change, and the plugins that were added or removed.
func (c PluginChange) Apply(before []string) (after, switched []string) {
	added := filter(ConfigurablePlugins, func(name string) bool { return slices.Contains(c.Enable, name) })
	after = union(without(before, filter(before, c.Disables)), added...)
	return after, filter(ConfigurablePlugins, func(name string) bool {
		return slices.Contains(before, name) != slices.Contains(after, name)
	})
}

// IsEmpty reports whether the change concerns no plugin that can be switched.
func (c PluginChange) IsEmpty() bool {
	return !c.Only && len(withDependencies(slices.Concat(c.Enable, c.Disable))) == 0
}

// PluginOutcome is the result of a PluginChange. The node sends it to the tools as JSON.
type PluginOutcome struct {
	Switched []string `json:"switched"`
	Remarks  []string `json:"remarks"` // lines for standard error
	Applied  bool     `json:"applied"` // to a running broker
}
