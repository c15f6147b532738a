package lint

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"iter"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/exp/apidiff"

	"github.com/leveretmq/leveret/test/harness"
)

// apiPackages are the Go API, together with the types of other packages that they name.
var apiPackages = []string{"server", "server/servertest", "archive/s3"}

// otherReleasedNames are needed to fill in server.Options, but no signature leads to them.
var otherReleasedNames = map[string][]string{
	"broker": {"DiskAlarm", "MemoryAlarm", "NewLogExchange"},
	"login":  {"CompileQuery", "Atom", "List", "Tuple"},
}

// knownBreaks lists, by the release that they affect, the incompatible changes that a later release contains, and
// that therefore cannot be undone. docs/operate/upgrading.md states each of them.
var knownBreaks = map[string][]string{harness.Release1: changedInRelease3, harness.Release2: changedInRelease3}

var changedInRelease3 = []string{
	"server/servertest.Options: old is comparable, new is not",
	// The old name is an alias of the moved type, so only reflection notices. apidiff reports every such move. The
	// comparison with Release3 covers the fields.
	"amqp.CertificateName: changed from CertificateName to " + module + "/frontend.CertificateName",
	"amqp.Options.CertificateName: changed from CertificateName to " + module + "/frontend.CertificateName",
}

// TestReleasedAPIIsUnchanged requires that a program written for any release still compiles. The API may grow.
func TestReleasedAPIIsUnchanged(t *testing.T) {
	current := compileAPI(t, "../..")
	for _, release := range harness.Releases {
		t.Run(release, func(t *testing.T) {
			expectBreaks(t, releasedAPI(t, release), current, knownBreaks[release])
		})
	}
}

// TestAPICheckFindsBreaks compares two versions of a small module. In its source, «a|b» is a in the old version and b
// in the new one.
func TestAPICheckFindsBreaks(t *testing.T) {
	sources := map[string]string{
		"server": `import ("MODULE/amqp"; "MODULE/internal/trial")
			type Options struct { Protocol *amqp.Options; Trial trial.Options; hidden amqp.Internal; «|Added int» }
			func Start(Options«|, ...int») {}
			func «Removed|Added»() {}`,
		"server/servertest": `type Options struct { Dir string; «|links []string» }`,
		"archive/s3":        `import "MODULE/archive"; func New() archive.Store { return nil }`,
		"archive":           `type Store interface { Get(); «|Put()» }`,
		"amqp": `import "MODULE/broker"
			type Options struct { Broker *broker.Broker; Limits map[string][]func() broker.Limits; «Timeout int|» }
			type Internal struct { Field «int|string» }`,
		"broker": `type Limits struct { Max «int|string»; embedded }
			type embedded struct{}
			func (*embedded) «Promoted|Renamed»() {}
			func (Limits) Mode() Mode { return 0 }
			type Mode int
			const Strict Mode = «1|2»
			const DiskAlarm, Internal = «1, 1|2, 2»
			type Broker struct{}
			func (*Broker) «Open|Close»() {}`,
		"internal/trial": `type Options struct { Hook «int|string» }`,
	}
	compile := func(choice string) exportData {
		files := fstest.MapFS{"go.mod": {Data: []byte("module " + module + "\ngo 1.26\n")}}
		for dir, text := range sources {
			text = regexp.MustCompile(`«(.*?)\|(.*?)»`).ReplaceAllString(text, choice)
			text = "package " + filepath.Base(dir) + "\n" + strings.ReplaceAll(text, "MODULE", module)
			files[dir+"/source.go"] = &fstest.MapFile{Data: []byte(text)}
		}
		root := t.TempDir()
		if err := os.CopyFS(root, files); err != nil {
			t.Fatal(err)
		}
		return compileAPI(t, root)
	}
	old := compile("$1")
	expectBreaks(t, old, old, nil)
	expectBreaks(t, old, compile("$2"), []string{
		"amqp.Options.Timeout: removed",
		"archive.Store.Put: added",
		"broker.(*embedded).Promoted, method set of *Limits: removed",
		"broker.DiskAlarm: value changed from 1 to 2",
		"broker.Limits.Max: changed from int to string",
		"broker.Strict: value changed from 1 to 2",
		"server.Removed: removed",
		"server.Start: changed from func(Options) to func(Options, ...int)",
		"server/servertest.Options: old is comparable, new is not",
	})
	without := maps.Clone(old)
	delete(without, "archive/s3")
	expectBreaks(t, old, without, []string{"archive/s3: removed"})
}

// expectBreaks requires that apidiff finds exactly the given incompatible changes.
func expectBreaks(t *testing.T, old, current exportData, want []string) {
	t.Helper()
	var got []string
	packages := current.load(t)
	for dir, pkg := range reduceToAPI(old.load(t)) {
		if packages[dir] == nil {
			got = append(got, dir+": removed")
			continue
		}
		for _, change := range apidiff.Changes(pkg, packages[dir]).Changes {
			if !change.Compatible {
				got = append(got, dir+"."+change.Message)
			}
		}
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("incompatible changes:\n%s\nwant exactly:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// exportData holds the compiler's description of Leveret's packages, by directory.
type exportData map[string][]byte

// compileAPI returns the export data of the API packages of a source tree, and of their dependencies.
func compileAPI(t *testing.T, root string) exportData {
	t.Helper()
	cmd := exec.Command("go", "list", "-trimpath", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}")
	for _, dir := range apiPackages {
		if _, err := os.Stat(filepath.Join(root, dir)); err == nil { // early releases have no archive
			cmd.Args = append(cmd.Args, "./"+dir)
		}
	}
	cmd.Dir, cmd.Env, cmd.Stderr = root, append(os.Environ(), "CGO_ENABLED=0"), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	data := exportData{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		if dir, ours := strings.CutPrefix(path, module+"/"); ours {
			if data[dir], err = readExportData(file); err != nil {
				t.Fatal(err)
			}
		}
	}
	return data
}

// readExportData reads a compiled package without its machine code. The file is an ar archive, whose first member
// is the export data.
func readExportData(file string) ([]byte, error) {
	const sizeFrom, sizeEnd, headerEnd = 56, 66, 68
	archive, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	size, err := strconv.Atoi(string(bytes.TrimSpace(archive[sizeFrom:sizeEnd])))
	if err != nil {
		return nil, fmt.Errorf("%s is not an ar archive: %w", file, err)
	}
	return bytes.Clone(archive[:headerEnd+size]), nil
}

// releasedAPI returns the export data of a release. Its format depends on the Go version.
func releasedAPI(t *testing.T, release string) (data exportData) {
	t.Helper()
	name := url.QueryEscape("api-" + runtime.Version() + "-" + strings.Join(apiPackages, "-"))
	path, err := harness.ReleasedFile(release, name, func(source, path string) error {
		var encoded bytes.Buffer
		if err := gob.NewEncoder(&encoded).Encode(compileAPI(t, source)); err != nil {
			return err
		}
		return os.WriteFile(path, encoded.Bytes(), 0o644)
	})
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := os.ReadFile(path)
	if err == nil {
		err = gob.NewDecoder(bytes.NewReader(encoded)).Decode(&data)
	}
	if err != nil {
		t.Fatalf("read %s: %v", path, err)
	}
	return data
}

// load returns the packages by directory.
func (data exportData) load(t *testing.T) map[string]*types.Package {
	t.Helper()
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(data[strings.TrimPrefix(path, module+"/")])), nil
	})
	packages := map[string]*types.Package{}
	for dir := range data {
		var err error
		if packages[dir], err = imports.Import(module + "/" + dir); err != nil {
			t.Fatal(err)
		}
	}
	return packages
}

// reduceToAPI removes all declarations and packages that are not part of the API. apidiff compares a type of another
// package only by its name, so each package that contributes a type needs its own comparison.
func reduceToAPI(packages map[string]*types.Package) map[string]*types.Package {
	api := apiObjects{}
	for dir, pkg := range packages {
		for _, name := range pkg.Scope().Names() {
			if token.IsExported(name) && slices.Contains(apiPackages, dir) ||
				slices.Contains(otherReleasedNames[dir], name) {
				api.add(pkg.Scope().Lookup(name))
			}
		}
	}
	for dir, pkg := range packages {
		all := pkg.Scope()
		// In place, because apidiff compares the objects' pointers to it.
		*pkg = *types.NewPackage(pkg.Path(), pkg.Name())
		for _, name := range all.Names() {
			if o := all.Lookup(name); api[o] || api.isValueOfType(o) {
				pkg.Scope().Insert(o)
			}
		}
		if pkg.Scope().Len() == 0 {
			delete(packages, dir)
		}
	}
	return packages
}

// apiObjects is a set of package-level declarations.
type apiObjects map[types.Object]bool

// isValueOfType reports whether o is a constant of a type in the set, from the package of that type.
func (api apiObjects) isValueOfType(o types.Object) bool {
	_, constant := o.(*types.Const)
	named, ok := o.Type().(*types.Named)
	return constant && ok && api[named.Obj()] && named.Obj().Pkg() == o.Pkg()
}

// add adds one of Leveret's declarations, and the types that it names.
func (api apiObjects) add(o types.Object) {
	if o.Pkg() == nil || api[o] {
		return
	}
	// No released function returns a Broker, and other modules cannot import the hooks of package trial.
	dir, ours := strings.CutPrefix(o.Pkg().Path(), module+"/")
	if !ours || dir == "internal/trial" || dir == "broker" && o.Name() == "Broker" {
		return
	}
	api[o] = true
	api.visit(o.Type())
	if named, ok := o.Type().(*types.Named); ok && named.Obj() == o {
		api.visit(named.Underlying())
		api.visitMethods(named.Methods())
	}
}

func (api apiObjects) visitMethods(methods iter.Seq[*types.Func]) {
	for method := range methods {
		if method.Exported() {
			api.visit(method.Type())
		}
	}
}

// visit adds the types that another package can reach from t.
func (api apiObjects) visit(t types.Type) {
	switch t := t.(type) {
	case *types.Alias:
		api.add(t.Obj())
		api.visit(t.Rhs())
	case *types.Named:
		api.add(t.Obj())
		for argument := range t.TypeArgs().Types() {
			api.visit(argument)
		}
	case *types.Map:
		api.visit(t.Key())
		api.visit(t.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		api.visit(t.Elem())
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() || field.Embedded() {
				api.visit(field.Type())
			}
		}
	case *types.Interface:
		api.visitMethods(t.Methods())
	case *types.Signature:
		api.visit(t.Params())
		api.visit(t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			api.visit(v.Type())
		}
	}
}
