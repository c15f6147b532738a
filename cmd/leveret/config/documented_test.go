package config

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestKeysAreDocumented checks that every effective key appears in a "Key" column of a table in
// docs, and that those columns contain no other keys.
func TestKeysAreDocumented(t *testing.T) {
	pages, err := filepath.Glob("../../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var documented []string
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		documented = append(documented, documentedKeys(string(text))...)
	}
	o := Default()
	valid := keys(&o)
	for _, k := range valid {
		if k.set != nil && !isLegacyKey(k.name) && !slices.ContainsFunc(documented,
			func(d string) bool { return matchesKey(d, k.name) || matchesKey(d, k.name+".none") }) {
			t.Errorf("key %s is not documented in docs/", k.name)
		}
	}
	for _, d := range documented {
		if !slices.ContainsFunc(valid, func(k key) bool { return k.set != nil && matchesKey(d, k.name) }) {
			t.Errorf("documented key %s is ignored or does not exist", d)
		}
	}
}

// isLegacyKey reports whether a key exists only for older files or for values that Leveret ignores.
func isLegacyKey(name string) bool {
	for _, old := range []string{"management.listener.", "log.default.level", "management_agent.", "auth_backends.",
		"http_dispatch.auth_backends.", "auth_cache.cached_backend.authz.", "definitions.",
		"management.enable_uaa", "default_policies.operator.$name.max_in_memory_"} {
		if strings.HasPrefix(name, old) {
			return true
		}
	}
	return false
}

// documentedKeys returns the keys in a page. An upper-case word is a placeholder, and .x stands for
// the previous key with its last word replaced.
func documentedKeys(page string) (all []string) {
	column := -1
	for _, line := range strings.Split(page, "\n") {
		cells := strings.Split(line, "|")
		switch {
		case !strings.HasPrefix(line, "|"):
			column = -1
		case column < 0:
			column = slices.IndexFunc(cells, func(cell string) bool { return strings.EqualFold(cell, " key ") })
		case column < len(cells):
			all = append(all, keysIn(cells[column])...)
		}
	}
	return all
}

func keysIn(cell string) (all []string) {
	form := regexp.MustCompile(`^[a-z][a-zA-Z0-9_.*]+$`) // excludes queue arguments and commands
	for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(cell, -1) {
		name := m[1]
		if name[0] == '.' && len(all) > 0 {
			last := all[len(all)-1]
			name = last[:strings.LastIndex(last, ".")] + name
		}
		if form.MatchString(name) {
			all = append(all, name)
		}
	}
	return all
}

// matchesKey reports whether a documented key, such as listeners.tcp.NAME or log.*, matches a key
// of keys.go.
func matchesKey(documented, name string) bool {
	pattern, words := splitKey(documented), splitKey(name)
	for n, word := range pattern {
		switch {
		case word == "*":
			return true
		case n >= len(words) || word != words[n] && words[n][0] != '$' && word != strings.ToUpper(word):
			return false
		}
	}
	return len(pattern) == len(words)
}
