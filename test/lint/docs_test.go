package lint

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// pages returns the Markdown files for users and contributors, relative to the repository's root.
func (r *repository) pages(t *testing.T) (pages []string) {
	t.Helper()
	for _, dir := range []string{".", "docs", "docs/start", "docs/guides", "docs/operate", "docs/reference",
		"docs/internals", "examples"} {
		found, err := filepath.Glob(filepath.Join(r.root, filepath.FromSlash(dir), "*.md"))
		if err != nil || len(found) == 0 {
			t.Fatalf("no pages in %s: %v", dir, err)
		}
		for _, name := range found {
			pages = append(pages, path.Join(dir, filepath.Base(name)))
		}
	}
	return pages
}

func TestLinksResolve(t *testing.T) {
	r := load(t)
	link := regexp.MustCompile(`\]\(([^)#:\s]*)(?:#([^)]*))?\)`)
	for _, page := range r.pages(t) {
		for _, m := range link.FindAllStringSubmatch(r.read(t, page), -1) {
			target := path.Join(path.Dir(page), m[1])
			if m[1] == "" {
				target = page
			}
			if !r.exists(target) {
				t.Errorf("%s links to %s, which does not exist", page, target)
			} else if m[2] != "" && !slices.Contains(anchors(r.read(t, target)), m[2]) {
				t.Errorf("%s links to %s, which has no heading %s", page, target, m[2])
			}
		}
	}
}

var headingLine, notInAnchor = regexp.MustCompile(`(?m)^#+ (.+)$`), regexp.MustCompile(`[^a-z0-9 _-]`)

// anchors returns the fragment names that GitHub derives from the headings of a page.
func anchors(text string) (names []string) {
	for _, m := range headingLine.FindAllStringSubmatch(text, -1) {
		name := notInAnchor.ReplaceAllString(strings.ToLower(m[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}

func TestIndexLinksEveryPage(t *testing.T) {
	r := load(t)
	index := r.read(t, "docs/README.md")
	for _, page := range r.pages(t) {
		if path.Dir(path.Dir(page)) == "docs" && !strings.Contains(index, "("+strings.TrimPrefix(page, "docs/")+")") {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}

// Words are counted as by "wc -w". The reference has no limit, because it serves only for look-up.
func TestManualIsShort(t *testing.T) {
	r := load(t)
	for pattern, limit := range map[string]int{
		`^(README|CHANGELOG|docs/(README|start/|guides/|operate/))`: 50_000,
		`^docs/internals/`:        20_000,
		`^docs/operate/upgrading`: 1_200,
		`^CHANGELOG`:              800,
	} {
		words, part := 0, regexp.MustCompile(pattern)
		for _, page := range r.pages(t) {
			if part.MatchString(page) {
				words += len(strings.Fields(r.read(t, page)))
			}
		}
		if words > limit {
			t.Errorf("the pages %s have %d words, but may have %d; remove what is repeated or outdated", pattern, words, limit)
		}
	}
}

// The upgrade notes name every release, and the procedure names only the latest.
func TestOnlyUpgradePagesNameBuilds(t *testing.T) {
	r := load(t)
	for _, page := range r.pages(t) {
		for _, commit := range harness.Releases {
			named := strings.Contains(r.read(t, page), commit[:7])
			want := page == "docs/reference/upgrade-notes.md" ||
				page == "docs/operate/upgrading.md" && commit == harness.LatestRelease
			if named != want {
				t.Errorf("%s names build %s: %t, want %t", page, commit, named, want)
			}
		}
	}
}

// Pages and comments refer to Go files and manual pages by name, and a rename leaves these behind.
// A name may lack its directory, so it only has to be the end of some file's path.
func TestNamedFilesExist(t *testing.T) {
	r := load(t)
	paths := r.pages(t)
	for _, f := range r.files {
		paths = append(paths, f.path)
	}
	check := func(where, text string, name *regexp.Regexp) {
		for _, m := range name.FindAllStringSubmatch(text, -1) {
			if !slices.ContainsFunc(paths, func(p string) bool { return strings.HasSuffix("/"+p, "/"+m[1]) }) {
				t.Errorf("%s names %s, which does not exist", where, m[1])
			}
		}
	}
	inPage := regexp.MustCompile("`([a-z0-9_]+/[a-z0-9_/]+\\.go)`")
	for _, page := range r.pages(t) {
		check(page, r.read(t, page), inPage)
	}
	inComment := regexp.MustCompile(`(?:^|[\s(])([a-z][a-z0-9_/-]*\.(?:go|md))\b`)
	for _, f := range r.files {
		for _, group := range f.syntax.Comments {
			check(r.at(group.Pos()), group.Text(), inComment)
		}
	}
}

// The pages for contributors also name packages, scripts and test data by their paths. The other pages are exempt,
// because paths in the data directory and of the HTTP API look the same.
func TestNamedPathsExist(t *testing.T) {
	forContributors := regexp.MustCompile(`^(CONTRIBUTING|docs/internals/(architecture|test|decisions))`)
	r := load(t)
	name := regexp.MustCompile("`(?:\\./)?(([a-z]+)/[a-z0-9_/-]+(?:\\.[a-z]+)?)`")
	for _, page := range r.pages(t) {
		for _, m := range name.FindAllStringSubmatch(r.read(t, page), -1) {
			if forContributors.MatchString(page) && !isIgnored(m[2]) && r.exists(m[2]) && !r.exists(m[1]) {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
	}
}

func TestMakefileTargetsHaveHelp(t *testing.T) {
	text := load(t).read(t, "Makefile")
	targets := regexp.MustCompile(`(?m)^([a-z0-9-]+):.*$`).FindAllStringSubmatch(text, -1)
	if len(targets) == 0 || targets[0][1] != "help" {
		t.Error("help is not the first target")
	}
	_, phony, _ := strings.Cut(text, "\n.PHONY: ")
	for _, target := range targets {
		if !strings.Contains(target[0], "## ") {
			t.Errorf("target %s has no help text", target[1])
		}
		if !slices.Contains(strings.Fields(phony), target[1]) {
			t.Errorf("target %s is not in .PHONY, so a file of that name would disable it", target[1])
		}
	}
}
