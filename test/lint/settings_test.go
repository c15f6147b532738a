package lint

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

// configPackage parses the configuration into the type Options.
const configPackage = "cmd/leveret/config"

// configReaders are the packages that act on the fields of Options.
var configReaders = []string{configPackage, "cmd/leveret/program", "cmd/leveret/logs", "broker/login", "server",
	"mgmt", "broker", "protocol/frontend", "internal/sealed", "internal/certs", "archive/s3", "amqp", "amqp/client", "service/link",
	"cluster", "protocol/amqp10proto", "protocol/kafka", "protocol/mqtt", "protocol/stomp", "protocol/streamproto"}

// notSettings are the fields of server.Options that hold parts of a running process.
var notSettings = []string{".Protocol.Broker", ".LogExchange", ".Cluster.Port", ".Trial"}

// TestEverySettingIsRead fails if the configuration has a field that no code reads. A key that is
// parsed into such a field would be ignored silently.
func TestEverySettingIsRead(t *testing.T) {
	r := load(t)
	exports, sources := listPackages(t, r.root)
	checker := types.Config{Importer: importer.ForCompiler(r.fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})}
	reads := fieldReads{r.fset, map[string]bool{}}
	var options types.Type
	for _, dir := range configReaders {
		var files []*ast.File
		for _, f := range r.files {
			if f.pkg == dir && slices.Contains(sources[module+"/"+dir], path.Base(f.path)) {
				files = append(files, f.syntax)
			}
		}
		info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{}}
		pkg, err := checker.Check(module+"/"+dir, r.fset, files, info)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			if r.fset.Position(f.Pos()).Filename != configPackage+"/environment.go" { // it only displays the fields
				reads.collect(f, info)
			}
		}
		if dir == configPackage {
			options = pkg.Scope().Lookup("Options").Type()
		}
	}
	fields := 0
	walkFields(options, "Options", map[types.Type]bool{}, func(name string, field *types.Var) {
		if fields++; !reads.seen[reads.key(field)] {
			t.Errorf("nothing reads %s; implement its key or list the key as ignored", name)
		}
	})
	if fields < 150 {
		t.Errorf("only %d fields were checked", fields)
	}
}

// listPackages returns the export data and the source files of the binary's packages.
func listPackages(t *testing.T, root string) (exports map[string]string, sources map[string][]string) {
	out, err := exec.Command("go", "list", "-C", root, "-export", "-deps", "-pgo=off", "-f",
		`{{.ImportPath}}|{{.Export}}|{{join .GoFiles " "}}`, "./cmd/leveret").Output()
	if err != nil {
		t.Fatal(err)
	}
	exports, sources = map[string]string{}, map[string][]string{}
	for line := range strings.Lines(string(out)) {
		parts := strings.Split(line, "|")
		exports[parts[0]], sources[parts[0]] = parts[1], strings.Fields(parts[2])
	}
	return exports, sources
}

// walkFields calls visit for each field of t and of the project's own structs within it.
func walkFields(t types.Type, name string, seen map[types.Type]bool, visit func(string, *types.Var)) {
	if container, ok := t.(interface{ Elem() types.Type }); ok {
		walkFields(container.Elem(), name, seen, visit)
		return
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok || seen[t] {
		return
	}
	seen[t] = true
	for field := range s.Fields() {
		if strings.HasPrefix(field.Pkg().Path(), module) &&
			!slices.Contains(notSettings, strings.TrimPrefix(name, "Options.Options")+"."+field.Name()) {
			if _, nested := field.Type().Underlying().(*types.Struct); !nested {
				visit(name+"."+field.Name(), field)
			}
			walkFields(field.Type(), name+"."+field.Name(), seen, visit)
		}
	}
}

// fieldReads is the set of struct fields that some code reads.
type fieldReads struct {
	fset *token.FileSet
	seen map[string]bool
}

// key identifies a field, whether its package was loaded from source or from export data.
func (r fieldReads) key(field types.Object) string {
	at := r.fset.Position(field.Pos())
	return fmt.Sprint(field.Pkg().Path(), path.Base(at.Filename), at.Line, field.Name())
}

// collect adds the reads in a file. Assigning to a field, appending to it and passing its address to
// a setter are not reads. Converting a struct to another type reads all its fields.
func (r fieldReads) collect(f *ast.File, info *types.Info) {
	written, returned := map[ast.Expr]bool{}, map[ast.Expr]bool{}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			return !onlyShowsOrDefaults(n)
		case *ast.AssignStmt:
			for _, target := range n.Lhs {
				if index, ok := target.(*ast.IndexExpr); ok {
					target = index.X
				}
				written[target] = true
			}
		case *ast.ReturnStmt: // the caller may read through a returned address
			for _, result := range n.Results {
				returned[result] = true
			}
		case *ast.UnaryExpr:
			written[n.X] = n.Op == token.AND && !returned[n] && f.Name.Name == path.Base(configPackage)
		case *ast.CallExpr:
			if id, ok := n.Fun.(*ast.Ident); ok && id.Name == "append" {
				written[n.Args[0]] = true
			} else if info.Types[n.Fun].IsType() {
				walkFields(info.TypeOf(n.Args[0]), "", map[types.Type]bool{}, func(_ string, field *types.Var) {
					r.seen[r.key(field)] = true
				})
			}
		case *ast.SelectorExpr:
			if field, ok := info.Uses[n.Sel].(*types.Var); ok && field.IsField() && !written[n] {
				r.seen[r.key(field)] = true
			}
		}
		return true
	})
}

// onlyShowsOrDefaults reports whether a function lists settings for `leveret ctl environment`, or fills in their
// defaults. Neither gives a setting an effect.
func onlyShowsOrDefaults(f *ast.FuncDecl) bool {
	return f.Name.Name == "WithDefaults" && f.Type.Params.NumFields() == 0 ||
		f.Type.Results.NumFields() == 1 && types.ExprString(f.Type.Results.List[0].Type) == "Values"
}
