package main

import (
	"go/build"
	"path"
	"regexp"
	"slices"
	"strings"
)

// row is one command, which runs in the repository's root.
type row struct {
	stage  string
	target string // another make target that runs the row, or ""
	// command is a shell command, unless it contains "go test ". In that case it is a list of unquoted words, in which
	// packages start with "./" and flags have the form -name or -name=value. If it ends with " &", the
	// following rows of the stage run beside it, though at most maxBackground such rows at a time.
	command string
}

func (r row) inBackground() bool { return strings.HasSuffix(r.command, " &") }

// goTest is a parsed "go test" command.
type goTest struct {
	env      []string
	module   string   // the module's directory
	packages []string // relative to the module
	flags    []string
}

// goTest parses the command, and looks up the tiers that it names in tests.
func (r row) goTest(tests []testFunc) (goTest, bool) {
	env, arguments, ok := strings.Cut(strings.TrimSuffix(r.command, " &"), "go test ")
	g := goTest{env: strings.Fields(env), module: "."}
	for word := range strings.FieldsSeq(arguments) {
		if dir, ok := strings.CutPrefix(word, "-C="); ok {
			g.module = dir
		} else if strings.HasPrefix(word, "./") {
			g.packages = append(g.packages, word)
		} else {
			g.flags = append(g.flags, word)
		}
	}
	for i, flag := range g.flags {
		if name, pattern, _ := strings.Cut(flag, "="); name == "-run" || name == "-skip" {
			g.flags[i] = name + "=" + g.expand(pattern, tests)
		}
	}
	return g, ok
}

// String returns the command for a shell.
func (g goTest) String() string {
	words := []string{"test/go.sh", "test"}
	if g.module != "." {
		words = append(words, "-C", g.module)
	}
	words = slices.Concat(g.env, words, g.packages, g.flags)
	for i, word := range words {
		if name, value, _ := strings.Cut(word, "="); strings.Contains(value, "$PWD") {
			words[i] = name + `="` + value + `"`
		} else if needsQuotes.MatchString(value) {
			words[i] = name + "='" + strings.ReplaceAll(value, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

var needsQuotes = regexp.MustCompile(`[^\w./,-]`)

func (g goTest) has(flag string) bool { return slices.Contains(g.flags, flag) }

func (g goTest) value(flag string) string {
	for _, word := range g.flags {
		if value, ok := strings.CutPrefix(word, flag+"="); ok {
			return value
		}
	}
	return ""
}

// with returns a copy in which the flags replace those of the same names.
func (g goTest) with(flags ...string) goTest {
	g.flags = slices.Clone(g.flags)
	for _, flag := range flags {
		name, _, _ := strings.Cut(flag, "=")
		g.flags = slices.DeleteFunc(g.flags, func(old string) bool { return strings.Split(old, "=")[0] == name })
	}
	g.flags = append(g.flags, flags...)
	return g
}

// only returns a copy that tests one directory of the repository.
func (g goTest) only(dir string) goTest {
	g.packages = []string{"./" + strings.TrimPrefix(dir, g.module+"/")}
	if dir == g.module {
		g.packages = []string{"./"}
	}
	return g
}

// alone returns a copy that runs one test, without the subtests that g skips.
func (g goTest) alone(name string) goTest {
	skipped := slices.DeleteFunc(split(g.value("-skip"), '|'), func(p string) bool {
		return !testFunc{name: name}.matchedBy(p)
	})
	g = g.with("-run=^"+name+"$", "-skip="+strings.Join(skipped, "|"))
	g.flags = slices.DeleteFunc(g.flags, func(flag string) bool { return flag == "-skip=" })
	return g
}

// builds reports whether the command compiles a test on Linux, where the tiers run.
func (g goTest) builds(t testFunc) bool {
	if t.module != g.module || !slices.ContainsFunc(g.packages, func(pattern string) bool {
		dir, tree := strings.CutSuffix(path.Join(g.module, pattern), "...")
		return dir == t.dir || tree && strings.HasPrefix(t.dir+"/", dir)
	}) {
		return false
	}
	context := build.Default
	context.GOOS, context.BuildTags = "linux", strings.Split(g.value("-tags"), ",")
	if g.has("-race") {
		context.BuildTags = append(context.BuildTags, "race")
	}
	ok, err := context.MatchFile(t.dir, t.file)
	return ok && err == nil
}

// runsPartOf reports whether the command runs a test, though perhaps not all its subtests.
func (g goTest) runsPartOf(t testFunc) bool {
	run := split(g.value("-run"), '|')
	return g.builds(t) && (run == nil || slices.ContainsFunc(run, t.matchedBy)) && !g.names("-skip", t)
}

// names reports whether the pattern of a flag matches a test with all its subtests.
func (g goTest) names(flag string, t testFunc) bool {
	return slices.ContainsFunc(split(g.value(flag), '|'), func(p string) bool { return matches(p, t.name) })
}

// matches reports whether the name of a test or subtest matches every level of one alternative of a -run pattern.
func matches(alternative, name string) bool {
	patterns, names := split(alternative, '/'), strings.Split(name, "/")
	return len(patterns) <= len(names) && slices.EqualFunc(patterns, names[:len(patterns)], func(p, n string) bool {
		if text := strings.Trim(p, "^$"); regexp.QuoteMeta(text) == text { // compiling each name takes seconds
			return strings.Contains("^"+n+"$", p)
		}
		ok, err := regexp.MatchString(p, n)
		return ok && err == nil
	})
}

// split splits a pattern at the separators outside brackets, as package testing does.
func split(pattern string, separator byte) (parts []string) {
	if pattern == "" {
		return nil
	}
	depth, start := 0, 0
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '\\':
			i++
		case c == '(' || c == '[':
			depth++
		case c == ')' || c == ']':
			depth--
		case c == separator && depth == 0:
			parts, start = append(parts, pattern[start:i]), i+1
		}
	}
	return append(parts, pattern[start:])
}
