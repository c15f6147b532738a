package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/internal/quote"
)

// readFiles reads rabbitmq.conf, the files in conf.d and advanced.config, in that order.
func (l *loader) readFiles(src Sources) {
	if main := l.mainFile(src); main != "" {
		l.readFile(main)
	}
	for _, name := range l.confDirFiles(src.Root) {
		l.readFile(name)
	}
	if name := l.advancedFile(src.Root); name != "" {
		l.readFile(name)
	}
}

// mainFile returns the path of the main configuration file, or "" if there is none.
// A missing RABBITMQ_CONFIG_FILE is only a warning, because RabbitMQ starts in that case too.
func (l *loader) mainFile(src Sources) string {
	name, named := l.environ["CONFIG_FILE"]
	switch {
	case src.File != "":
		return src.File
	case !named && src.Root == "":
		return l.archiveFile()
	case !named:
		name = filepath.Join(src.Root, "rabbitmq.conf")
	}
	for _, candidate := range []string{name, name + ".conf", strings.TrimSuffix(name, ".conf") + ".config"} {
		if l.isFile(candidate) {
			return candidate
		}
	}
	if named {
		l.warn("environment variable RABBITMQ_CONFIG_FILE is ignored: %s does not exist", name)
	}
	return ""
}

// isFile reports whether name is a file. If the node cannot tell, that is an error, because the file may restrict
// access.
func (l *loader) isFile(name string) bool {
	info, err := os.Stat(name)
	if !isAbsent(err) {
		l.fail(err)
	}
	return err == nil && !info.IsDir()
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// glob is like filepath.Glob, which takes a directory that it cannot read for an empty one.
func glob(pattern string) ([]string, error) {
	if dir := filepath.Dir(pattern); !strings.ContainsAny(dir, "*?[") {
		var err error
		if strings.ContainsAny(pattern, "*?[") {
			_, err = os.ReadDir(dir)
		} else {
			_, err = os.Stat(pattern)
		}
		if err != nil && !isAbsent(err) {
			return nil, err
		}
	}
	return filepath.Glob(pattern)
}

// confDirFiles returns the files in conf.d, or those that RABBITMQ_CONFIG_FILES names, sorted.
func (l *loader) confDirFiles(root string) []string {
	name, named := l.environ["CONFIG_FILES"]
	if !named && root == "" {
		return nil
	}
	if !named {
		name = filepath.Join(root, "conf.d", "*.conf")
	} else if info, err := os.Stat(name); err == nil && info.IsDir() {
		name = filepath.Join(name, "*")
	}
	files, err := glob(name)
	if err != nil {
		l.fail(fmt.Errorf("configuration files %s: %w", name, err))
	}
	files = slices.DeleteFunc(files, func(file string) bool {
		info, err := os.Stat(file)
		return filepath.Base(file)[0] == '.' || err == nil && info.IsDir()
	})
	slices.Sort(files)
	return files
}

// advancedFile returns the path of advanced.config, or "" if it does not exist.
func (l *loader) advancedFile(root string) string {
	name, named := l.environ["ADVANCED_CONFIG_FILE"]
	if !named && root != "" {
		name = filepath.Join(root, "advanced.config")
	}
	for _, candidate := range []string{name, name + ".config"} {
		if name != "" && l.isFile(candidate) {
			return candidate
		}
	}
	return ""
}

// readOptional reads the file that variable names, or else root/base. A missing file is not an
// error.
func (l *loader) readOptional(variable, root, base string) (name, text string) {
	name, named := l.environ[variable]
	if !named {
		if root == "" {
			return "", ""
		}
		name = filepath.Join(root, base)
	}
	b, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.fail(err)
	}
	return name, bom.Trim(string(b))
}

// readPlugins reads the enabled_plugins file, an Erlang list of names.
func (l *loader) readPlugins(root string) {
	name, text := l.readOptional("ENABLED_PLUGINS_FILE", root, "enabled_plugins")
	names, ok := pluginNames(text)
	if !ok {
		l.fail(fmt.Errorf("%s: must be an Erlang list with a final period, such as %q", name,
			"[rabbitmq_management]."))
		return
	}
	l.options.PluginSources.file, l.options.PluginSources.listed = name, ResolvePlugins(names...)
}

// pluginNames parses an enabled_plugins file such as "[a,b].", which may contain comments.
func pluginNames(text string) (names []string, ok bool) {
	text = regexp.MustCompile(`(?m)%.*$|\s+`).ReplaceAllString(text, "")
	if text == "" {
		return nil, true
	}
	if !strings.HasPrefix(text, "[") || !strings.HasSuffix(text, "].") {
		return nil, false
	}
	word := regexp.MustCompile(`^[a-z][a-z0-9_@-]*$`)
	for _, name := range strings.Split(text[1:len(text)-2], ",") {
		name = strings.Trim(name, "'")
		if name == "" {
			continue
		}
		if !word.MatchString(name) {
			return nil, false
		}
		names = append(names, name)
	}
	return names, true
}

// archiveFile returns the path of the leveret.conf beside the binary, as in an unpacked release archive.
// It returns "" if that file does not exist, or if the environment names other configuration files.
func (l *loader) archiveFile() string {
	for _, variable := range []string{"CONFIG_FILES", "ADVANCED_CONFIG_FILE"} {
		if _, named := l.environ[variable]; named {
			return ""
		}
	}
	binary, err := os.Executable()
	if err != nil {
		return ""
	}
	if target, err := filepath.EvalSymlinks(binary); err == nil { // only Linux has resolved links already
		binary = target
	}
	dir := filepath.Dir(binary)
	name := filepath.Join(dir, "leveret.conf")
	if info, err := os.Stat(name); err != nil || info.IsDir() {
		return ""
	}
	// In a directory such as /tmp, a user who cannot replace the binary can still put a file beside it.
	if info, err := os.Stat(dir); err == nil && info.Mode()&fs.ModeSticky != 0 {
		l.warn("%s is ignored: other users can create files in its directory; to use it, pass --config %s",
			name, quote.Shell(name))
		return ""
	}
	return name
}
