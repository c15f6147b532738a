package admin

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/bom"
)

// conf is a parsed configuration file: the settings by section, as Python's ConfigParser reads
// them. Setting names are in lower case.
type conf map[string]settings

// commonSection is the section that all other sections inherit from.
const commonSection = "DEFAULT"

// readConf returns the configuration file's settings for the selected node. A missing file or
// section is an error only if an option names it.
func readConf(given settings, defaultFile string) (settings, error) {
	file, node := cmp.Or(given["config"], defaultFile), cmp.Or(given["node"], "default")
	raw, err := rootfile.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && given["config"] == "":
		return nil, nil
	case err != nil:
		return nil, usageError("Could not read config file '%s': %v", file, err)
	}
	c, err := parseConf(string(bom.Trim(raw)))
	if err != nil {
		return nil, usageError("Could not read config file '%s': %v", file, err)
	}
	section, ok := c[node]
	switch {
	case !ok && given["node"] != "":
		return nil, usageError("Could not read section '%s' in config file '%s': no such section", node, file)
	case !ok:
		return nil, nil
	}
	section, err = c.resolve(section)
	if err != nil {
		return nil, usageError("Could not read section '%s' in config file '%s': %v", node, file, err)
	}
	return section, nil
}

// parseConf parses `name = value` and `name: value` lines under `[section]` headers. An indented
// line continues the previous value.
func parseConf(text string) (conf, error) {
	c := conf{}
	var section settings
	var last string // the setting that an indented line continues
	for n, line := range strings.Split(text, "\n") {
		word := strings.TrimSpace(line)
		// omit the line, which may contain a password
		bad := func(what string) error { return fmt.Errorf("line %d: %s", n+1, what) }
		switch {
		case word == "" || word[0] == '#' || word[0] == ';':
			continue
		case last != "" && (line[0] == ' ' || line[0] == '\t'):
			section[last] += "\n" + word
			continue
		case word[0] == '[' && word[len(word)-1] == ']':
			name := word[1 : len(word)-1]
			if c[name] != nil && name != commonSection {
				return nil, bad("duplicate section " + name)
			}
			section, last = settings{}, ""
			c[name] = section
			continue
		case section == nil:
			return nil, bad("setting before the first [section] header")
		}
		at := strings.IndexAny(word, "=:")
		if at < 1 {
			return nil, bad("expected name = value")
		}
		last = strings.ToLower(strings.TrimSpace(word[:at]))
		if _, duplicate := section[last]; duplicate {
			return nil, bad("duplicate setting " + last)
		}
		section[last] = strings.TrimSpace(word[at+1:])
	}
	return c, nil
}

// resolve merges the common settings into a section and expands its values. An unknown setting is
// an error.
func (c conf) resolve(section settings) (settings, error) {
	all := settings{}
	for _, from := range []settings{c[commonSection], section} {
		for name, value := range from {
			n := slices.IndexFunc(options, func(o option) bool { return o.key == name })
			if n < 0 && name != "declare_vhost" {
				return nil, fmt.Errorf("unknown setting %s", name)
			}
			if _, ok := parseBool(value); n >= 0 && options[n].value == "" && !ok {
				return nil, fmt.Errorf("%s must be True or False", name)
			}
			all[name] = value
		}
	}
	expanded := settings{}
	for name, value := range all {
		v, err := all.expand(value, len(all))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		expanded[name] = v
	}
	return expanded, nil
}

// expand replaces %(name)s with another setting of the section, and %% with %. depth limits nested
// references, which stops cycles.
func (s settings) expand(value string, depth int) (string, error) {
	var b strings.Builder
	for {
		before, after, found := strings.Cut(value, "%")
		b.WriteString(before)
		if !found {
			return b.String(), nil
		}
		if rest, ok := strings.CutPrefix(after, "%"); ok {
			b.WriteByte('%')
			value = rest
			continue
		}
		name, rest, ok := strings.Cut(strings.TrimPrefix(after, "("), ")s")
		inner, exists := s[strings.ToLower(name)]
		if after == "" || after[0] != '(' || !ok || !exists || depth == 0 {
			return "", errors.New("% must be %% or a reference %(NAME)s to another setting")
		}
		inner, err := s.expand(inner, depth-1)
		if err != nil {
			return "", err
		}
		b.WriteString(inner)
		value = rest
	}
}
