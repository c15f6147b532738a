package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/persistence"
)

// StoredPluginsFile is the file in the data directory that holds storedPlugins. It is configuration of one node, so a
// reset keeps it and a backup omits it.
const StoredPluginsFile = "plugins.json"

// storedPlugins holds the changes of `leveret plugins` that are not in an enabled_plugins file.
type storedPlugins struct {
	Enabled  []string `json:"enabled,omitempty"`
	Disabled []string `json:"disabled,omitempty"` // applies only to the enabled_plugins file
	// Configured is what the configuration enabled when the node last read it, which reveals later removals.
	Configured []string `json:"configured,omitempty"`
}

func (p PluginSources) storePath() string { return filepath.Join(p.dataDir, StoredPluginsFile) }

func (p *PluginSources) load() error {
	// A user who cannot enter the data directory can still check the configuration.
	if _, err := os.Lstat(p.storePath()); err != nil || p.dataDir == "" {
		return nil
	}
	text, err := os.ReadFile(p.storePath())
	if err == nil {
		err = json.Unmarshal(text, &p.stored)
	}
	if err != nil {
		return fmt.Errorf("cannot read the stored plugins in %s: %w; repair the file, or delete it and repeat your "+
			"`leveret plugins` commands", p.storePath(), err)
	}
	return nil
}

// Offline returns the sources for a tool that works on dataDir without the node. The node may have other variables,
// so only the node detects removals. If dataDir is another node's, the configuration is unknown too.
func (p PluginSources) Offline(dataDir string) (OfflinePlugins, error) {
	own, _ := filepath.Abs(p.dataDir) // after an error, the directories count as different
	if other, err := filepath.Abs(dataDir); err != nil || other != own {
		p = PluginSources{}
	}
	p.dataDir, p.stored = dataDir, storedPlugins{}
	err := p.load()
	return OfflinePlugins{p}, err
}

// OfflinePlugins reads and changes the plugins of a node that is not running.
type OfflinePlugins struct{ sources PluginSources }

// HasFile reports whether the configuration names an enabled_plugins file.
func (o OfflinePlugins) HasFile() bool { return o.sources.file != "" }

// Enabled returns the plugins that are known to start.
func (o OfflinePlugins) Enabled() []string {
	o.sources.stored.Configured = nil
	return o.sources.Enabled()
}

// Store makes a change last.
func (o OfflinePlugins) Store(c PluginChange) (out PluginOutcome, err error) {
	p, s := o.sources, o.sources.stored
	_, out.Switched = c.Apply(o.Enabled())
	out.Switched = without(out.Switched, p.settings)
	s.Configured = without(s.Configured, withDependencies(c.Enable)) // this command is newer than any removal
	if o.HasFile() {
		out.Remarks, err = p.store(c, s)
		return out, err
	}
	disabled := filter(ConfigurablePlugins, c.Disables)
	s.Disabled = union(s.Disabled, disabled...) // the node may have a file that the tool does not know
	out.Remarks, err = p.store(c, s)
	note := "Note: the change is for the node with the data directory " + p.dataDir
	if len(disabled) > 0 {
		note += "; a plugin that its enabled_plugins setting or " + EnableFlag + " names still starts"
	}
	out.Remarks = append(out.Remarks, note)
	return out, err
}

// Store makes a change of the node's own plugins last. The remarks name the parts that will not.
func (p PluginSources) Store(c PluginChange) (remarks []string, err error) {
	s, _ := p.reconciled()
	return p.store(c, s)
}

// Remember records the configuration that the node now runs with, if any change is stored.
func (p PluginSources) Remember() error {
	s, _ := p.reconciled()
	return p.save(s)
}

// store applies c to the enabled_plugins file, or else to s.
func (p PluginSources) store(c PluginChange, s storedPlugins) (remarks []string, err error) {
	for _, name := range p.settings {
		if c.Disables(name) {
			remarks = append(remarks, fmt.Sprintf("Warning: %s is enabled again when the node restarts; to prevent "+
				"that, remove it from %s", name, p.origins[name]))
		}
	}
	before := union(without(p.listed, s.Disabled), s.Enabled...)
	c.Enable = without(c.Enable, without(p.configured(), before)) // a copy would outlive the setting
	after, switched := c.Apply(before)
	if p.file != "" && switched != nil {
		if err = writePluginsFile(p.file, after); err == nil {
			return remarks, p.save(storedPlugins{})
		}
		remarks = append(remarks, fmt.Sprintf("Note: the change is stored in %s, because the enabled_plugins file "+
			"cannot be written: %v", p.storePath(), err))
	}
	s.Enabled, s.Disabled = without(after, p.listed), without(union(s.Disabled, p.listed...), after)
	return remarks, p.save(s)
}

// openPluginsFile opens the file for writing. The broker's user can configure its name, so root neither creates the
// file nor overwrites other contents than a list of plugins.
func openPluginsFile(name string) (*os.File, error) {
	f, err := rootfile.Open(name, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o644)
	} else if err != nil {
		return nil, err
	}
	const maxBytes = 1 << 20
	text, err := io.ReadAll(io.NewSectionReader(f, 0, maxBytes)) // leaves the offset at 0
	if _, ok := pluginNames(bom.Trim(string(text))); err == nil && !ok {
		err = fmt.Errorf("%s does not contain a list of plugins", name)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// writePluginsFile writes in place, because the file may be a mount point. It truncates last, so that a full disk does
// not leave the file empty.
func writePluginsFile(name string, plugins []string) error {
	f, err := openPluginsFile(name)
	if err != nil {
		return err
	}
	n, err := f.WriteString("[" + strings.Join(plugins, ",") + "].\n")
	if err == nil {
		err = errors.Join(f.Truncate(int64(n)), f.Sync())
	}
	return errors.Join(err, f.Close())
}

// save replaces the stored changes, unless they are the same.
func (p PluginSources) save(s storedPlugins) error {
	if len(s.Enabled)+len(s.Disabled) == 0 {
		s = storedPlugins{}
	}
	if reflect.DeepEqual(s, p.stored) {
		return nil
	}
	if err := rootfile.Renounce(); err != nil {
		return err
	}
	text, _ := json.Marshal(s) // strings always encode
	if err := replaceFile(p.storePath(), append(text, '\n')); err != nil {
		return fmt.Errorf("cannot store the list of enabled plugins: %w; check the permissions and the free space "+
			"of the data directory", err)
	}
	return nil
}

// replaceFile writes a file atomically and durably. The file belongs to the owner of its directory.
func replaceFile(name string, text []byte) error {
	dir := filepath.Dir(name)
	if err := makeDir(dir); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, filepath.Base(name)+".part-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // after the rename there is nothing to remove
	inheritOwner(dir, f.Chown)
	_ = f.Chmod(0o644) // for a node that uses the directory through its group; some file systems have no modes
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := persistence.Rename(f.Name(), name); err != nil {
		return err
	}
	return persistence.OS(dir).SyncDir(".")
}

// makeDir creates the missing directories of a path, each for the owner of its parent.
func makeDir(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o750); err != nil {
		return err
	}
	inheritOwner(parent, func(uid, gid int) error { return os.Lchown(dir, uid, gid) })
	return nil
}
