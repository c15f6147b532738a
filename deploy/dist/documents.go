package main

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

// licensesFile is the name of the file with the licences of the linked libraries.
const licensesFile = "THIRD_PARTY_LICENSES.txt"

// licenses returns the licences of the libraries in a binary. The set differs between platforms.
func (d *dist) licenses(binaryPath string) ([]byte, error) {
	text, err := d.command("sh", "deploy/licenses.sh", binaryPath).Output()
	if err != nil {
		return nil, fmt.Errorf("deploy/licenses.sh, which needs sh, awk and find: %w", err)
	}
	return text, nil
}

// localLink matches a Markdown link to a file or directory, and captures the path.
var localLink = regexp.MustCompile(`\]\(([\w./-]+)(?:#[^)]*)?\)`)

// documents returns the README, docs/ and every file that they link to, so that no link in an archive
// is dead. A linked directory contributes its files, but not its subdirectories.
func (d *dist) documents() (tree, error) {
	all := tree{}
	for todo := []string{"README.md", "CHANGELOG.md", "docs"}; len(todo) > 0; todo = todo[1:] {
		name := todo[0]
		if _, done := all[name]; done || !filepath.IsLocal(name) {
			continue
		}
		file := filepath.Join(d.root, name)
		if entries, err := os.ReadDir(file); err == nil {
			for _, e := range entries {
				if e.Type().IsRegular() && !strings.HasPrefix(e.Name(), ".") {
					todo = append(todo, path.Join(name, e.Name()))
				}
			}
			continue
		}
		contents, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("a link in the documentation is dead: %w", err)
		}
		all[name] = entry{contents: contents, mode: 0o644}
		if path.Ext(name) == ".md" {
			for _, m := range localLink.FindAllSubmatch(contents, -1) {
				todo = append(todo, path.Join(path.Dir(name), string(m[1])))
			}
		}
	}
	return all, nil
}
