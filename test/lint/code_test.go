package lint

import (
	"bytes"
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A type needs its own comment. Constants and variables may share the comment of their group.
func TestExportedNamesAreDocumented(t *testing.T) {
	r := load(t)
	for _, f := range r.files {
		if f.test || f.generated {
			continue
		}
		check := func(name *ast.Ident, docs ...*ast.CommentGroup) {
			if name.IsExported() && !slices.ContainsFunc(docs, func(c *ast.CommentGroup) bool { return c != nil }) {
				t.Errorf("%s: %s has no comment", r.at(name.Pos()), name.Name)
			}
		}
		for _, decl := range f.syntax.Decls {
			switch d := decl.(type) {
			case *ast.FuncDecl:
				if d.Recv == nil || isExportedType(d.Recv.List[0].Type) {
					check(d.Name, d.Doc)
				}
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					switch s := spec.(type) {
					case *ast.TypeSpec:
						check(s.Name, s.Doc, d.Doc)
					case *ast.ValueSpec:
						for _, name := range s.Names {
							check(name, s.Doc, s.Comment, d.Doc)
						}
					}
				}
			}
		}
	}
}

func isExportedType(receiver ast.Expr) bool {
	switch e := receiver.(type) {
	case *ast.StarExpr:
		return isExportedType(e.X)
	case *ast.IndexExpr:
		return isExportedType(e.X)
	case *ast.Ident:
		return e.IsExported()
	}
	return false
}

func TestPackagesAreDocumented(t *testing.T) {
	comments := map[string]string{}
	for _, f := range load(t).files {
		comments[f.pkg] += f.syntax.Doc.Text()
	}
	for pkg, comment := range comments {
		if comment == "" {
			t.Errorf("package %s has no package comment", pkg)
		}
	}
}

// Importing Leveret must have no side effects, and several brokers must fit into one process.
func TestNoInitFunctions(t *testing.T) {
	r := load(t)
	for _, f := range r.files {
		for _, d := range f.functions() {
			if d.Name.Name == "init" && d.Recv == nil {
				t.Errorf("%s: init function", r.at(d.Pos()))
			}
		}
	}
}

// Unit tests use virtual time (testing/synctest) or wait for an event. The suites in test/ may
// sleep, because they run against real processes.
func TestNoSleepInUnitTests(t *testing.T) {
	r := load(t)
	for _, f := range r.files {
		if !f.test || strings.HasPrefix(f.path, "test/") || bytes.Contains(f.source, []byte(`"testing/synctest"`)) {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if isSelector(n, "time", "Sleep") {
				t.Errorf("%s: time.Sleep", r.at(n.Pos()))
			}
			return true
		})
	}
}

func TestNoUnfinishedWork(t *testing.T) {
	r := load(t)
	marker := regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X)\b`)
	for _, f := range r.files {
		for _, group := range f.syntax.Comments {
			if marker.MatchString(group.Text()) {
				t.Errorf("%s: unfinished: %s", r.at(group.Pos()), strings.TrimSpace(group.Text()))
			}
		}
	}
}

// expectedSkips lists the files whose tests may skip in CI, with the reason.
var expectedSkips = map[string]string{
	"test/harness/testcluster/testcluster.go": "the test runs in the other mode: virtual time or -processes",

	"test/deploy/install_linux_test.go": "two installation methods need other operating systems",
	"server/options_test.go":            "the machine may have no IPv6",
	"cmd/leveret/ctl/endpoint_test.go":  "the machine may have no IPv6",
	"test/conformance/random_test.go":   "only oracle.sh starts the RabbitMQ that it compares with",
	"test/conformance/target_test.go":   "some tests do not apply to the RabbitMQ that oracle.sh starts",
}

// A test may skip against an external broker, which CI never uses, and a fuzz target may skip an input. Any other
// skip could hide a test from CI. A test that is too slow or needs other programs declares a tier instead.
func TestNoUnexpectedSkips(t *testing.T) {
	r := load(t)
	used := map[string]bool{}
	for _, f := range r.files {
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				return !strings.HasPrefix(n.Name.Name, "Fuzz")
			case *ast.IfStmt:
				call, ok := n.Cond.(*ast.CallExpr)
				return !ok || n.Else != nil || !isSelector(call.Fun, "harness", "External")
			}
			for _, receiver := range []string{"t", "b", "tb"} {
				if isSelector(n, receiver, "Skip", "Skipf", "SkipNow") {
					if used[f.path] = true; expectedSkips[f.path] == "" {
						t.Errorf("%s: unexpected skip; fail instead, or extend expectedSkips", r.at(n.Pos()))
					}
				}
			}
			return true
		})
	}
	for name := range expectedSkips {
		if !used[name] {
			t.Errorf("expectedSkips lists %s, which does not skip", name)
		}
	}
}

// The race detector disturbs tests of memory use, so a build constraint excludes them from
// "make test-race". CI runs them only in "make test", which passes -short.
func TestAllocationTestsIgnoreShort(t *testing.T) {
	for _, f := range load(t).files {
		if bytes.HasPrefix(f.source, []byte("//go:build !race")) && bytes.Contains(f.source, []byte("testing.Short")) {
			t.Errorf("%s uses testing.Short, so CI would never run it in full", f.path)
		}
	}
}
