// Package lint checks the repository itself: which packages import which, the sizes of files and
// functions, the released Go API, and that the documentation refers to things that exist.
package lint

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/leveretmq/leveret"

// repository holds the parsed Go files of all modules.
type repository struct {
	root  string
	fset  *token.FileSet
	files []*file
}

// file is one Go source file.
type file struct {
	path      string // relative to the repository's root, with slashes
	pkg       string // the directory part of path
	syntax    *ast.File
	source    []byte
	test      bool // the name ends in _test.go
	generated bool
}

var parseRepository = sync.OnceValues(func() (*repository, error) {
	r := &repository{root: filepath.Join("..", ".."), fset: token.NewFileSet()}
	err := filepath.WalkDir(r.root, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != r.root && isIgnored(d.Name()):
			return fs.SkipDir
		case !d.IsDir() && strings.HasSuffix(name, ".go"):
			return r.add(name)
		}
		return nil
	})
	return r, err
})

// load returns every Go file of the repository. All tests share the result, and must not change it.
func load(t *testing.T) *repository {
	t.Helper()
	r, err := parseRepository()
	if err != nil {
		t.Fatal(err)
	}
	if len(r.files) < 50 {
		t.Fatalf("only %d Go files found below %s", len(r.files), r.root)
	}
	return r
}

func isIgnored(dir string) bool {
	return slices.Contains([]string{"testdata", "node_modules", "bin", "data"}, dir) || strings.HasPrefix(dir, ".")
}

func (r *repository) add(name string) error {
	source, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	relative, err := filepath.Rel(r.root, name)
	if err != nil {
		return err
	}
	relative = filepath.ToSlash(relative)
	syntax, err := parser.ParseFile(r.fset, relative, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	r.files = append(r.files, &file{
		path: relative, pkg: path.Dir(relative), syntax: syntax, source: source,
		test: strings.HasSuffix(relative, "_test.go"), generated: ast.IsGenerated(syntax),
	})
	return nil
}

// at formats a position as file:line.
func (r *repository) at(p token.Pos) string {
	position := r.fset.Position(p)
	position.Column = 0
	return position.String()
}

// read returns a text file of the repository, or fails the test.
func (r *repository) read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(r.root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// exists reports whether the repository has a file or directory.
func (r *repository) exists(name string) bool {
	_, err := os.Stat(filepath.Join(r.root, filepath.FromSlash(name)))
	return err == nil
}

// functions returns the file's functions and methods.
func (f *file) functions() (all []*ast.FuncDecl) {
	for _, decl := range f.syntax.Decls {
		if d, ok := decl.(*ast.FuncDecl); ok {
			all = append(all, d)
		}
	}
	return all
}

func (f *file) lines() []string {
	return strings.Split(string(bytes.TrimSuffix(f.source, []byte("\n"))), "\n")
}

// isSelector reports whether n is the expression x.name for one of the names.
func isSelector(n ast.Node, x string, names ...string) bool {
	s, ok := n.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	id, ok := s.X.(*ast.Ident)
	return ok && id.Name == x && slices.Contains(names, s.Sel.Name)
}
