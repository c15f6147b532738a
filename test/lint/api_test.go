package lint

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/leveretmq/leveret/test/harness"
)

// apiPackages hold the Go API. Of package server, only the documented names belong to it.
var apiPackages = []string{"server", "server/servertest", "archive/s3"}

// documentedNames matches the declarations of the API, and serverMethods the methods that package server adds to it.
// The types of package server that these declarations name are part of the API too.
var (
	documentedNames = regexp.MustCompile(`^(server\.Start|archive\.ObjectStore|(server/servertest|archive/s3)\.\w+)$`)
	serverMethods   = regexp.MustCompile(`^server\.Server\.(Shutdown|Err|SetAlarm|Drain|Revive|\w*Addr|\w*URL)$`)
)

// knownBreaks lists, by the release that they affect, the incompatible changes that a later release contains, and
// that therefore cannot be undone. docs/reference/upgrade-notes.md states each of them.
var knownBreaks = map[string][]string{harness.Release1: changedInRelease3, harness.Release2: changedInRelease3}

var changedInRelease3 = []string{"server/servertest.Options: no longer comparable"}

// TestReleasedAPIIsUnchanged requires that a program that uses the documented API of any release still compiles.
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
		"server": `import ("MODULE/broker"; "MODULE/internal/trial"; «|"MODULE/mqtt"»)
			type Options struct { Limits «broker.Limits|Limits»; MQTT MQTT; Listeners map[string][]*Listener
				Timeout «int|uint»; «Gone, Promoted int|embedded; Added int»; «Trial|Hooks» trial.Options }
			type embedded struct { Promoted int }
			type Limits struct{}
			type MQTT «struct { Port, Lost int }|= mqtt.Options»
			type Listener struct { Accept func(«int|int, int») }
			func (Listener) «Internal|Renamed»() {}
			type Server struct{}
			func Start(Options«|, ...int») *Server { return nil }
			func (*Server) SetAlarm(broker.Alarm) {}
			func (*Server) «KafkaAddr|Kafka»() {}
			func (*Server) «Promote|Renamed»() {}
			func «Undocumented|Added»() {}`,
		"server/servertest": `type Options struct { Dir string; «|links []string» }
			type Clock struct{}
			func («Clock|*Clock») Now() {}`,
		"archive/s3": `import "MODULE/archive"; func New() archive.ObjectStore { return nil }
			const Timeout = «1|2»
			func «Removed|Added»() {}`,
		"archive":        `type ObjectStore interface { Get(«int|string»); «|Put()» }; type Internal «int|string»`,
		"mqtt":           `type Options struct { Port int }`,
		"broker":         `type Limits struct { Max «int|string» }; type Alarm «string|int»`,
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
		"archive.ObjectStore.Get: changed",
		"archive.ObjectStore.Put: added",
		"archive/s3.Removed: removed",
		"archive/s3.Timeout: changed",
		"server.Listener.Accept: changed",
		"server.MQTT.Lost: removed",
		"server.Options.Gone: removed",
		"server.Options.Promoted: removed",
		"server.Options.Timeout: changed",
		"server.Server.KafkaAddr: removed",
		"server.Server.SetAlarm: changed",
		"server.Start: changed",
		"server/servertest.Clock.Now: removed",
		"server/servertest.Options: no longer comparable",
	})
	without := maps.Clone(old)
	delete(without, "archive/s3")
	expectBreaks(t, old, without,
		[]string{"archive/s3.New: removed", "archive/s3.Removed: removed", "archive/s3.Timeout: removed"})
}

// expectBreaks requires exactly the given incompatible changes.
func expectBreaks(t *testing.T, old, current exportData, want []string) {
	t.Helper()
	c := apiComparison{current: current.load(t), seen: map[string]bool{}}
	for _, pkg := range old.load(t) {
		for _, name := range pkg.Scope().Names() {
			if o := pkg.Scope().Lookup(name); o.Exported() && documentedNames.MatchString(apiName(o)) {
				c.compareDeclaration(o)
			}
		}
	}
	if got := slices.Compact(slices.Sorted(slices.Values(c.breaks))); !slices.Equal(got, want) {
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

// apiName returns the directory and the name of one of Leveret's declarations, or "" for another module's.
func apiName(o types.Object) string {
	if o.Pkg() != nil {
		if dir, ours := strings.CutPrefix(o.Pkg().Path(), module+"/"); ours {
			return dir + "." + o.Name()
		}
	}
	return ""
}

// apiComparison compares the declarations of a release with the current ones. It goes by names and not by the identity
// of types, because a type may move to another package if its old name stays as an alias.
type apiComparison struct {
	current map[string]*types.Package
	seen    map[string]bool
	breaks  []string
}

func (c *apiComparison) require(ok bool, name, problem string) bool {
	if !ok {
		c.breaks = append(c.breaks, name+": "+problem)
	}
	return ok
}

// compareDeclaration returns the current declaration with the name of old, or nil.
func (c *apiComparison) compareDeclaration(old types.Object) (now types.Object) {
	name := apiName(old)
	if pkg := c.current[strings.TrimSuffix(name, "."+old.Name())]; pkg != nil {
		now = pkg.Scope().Lookup(old.Name())
	}
	if c.seen[name] || !c.require(now != nil, name, "removed") {
		return now
	}
	c.seen[name] = true
	switch old := old.(type) {
	case *types.TypeName:
		c.compareDefinition(name, old.Type(), now.Type())
	case *types.Const:
		constant, ok := now.(*types.Const)
		c.require(ok && constant.Val().ExactString() == old.Val().ExactString() && c.matches(old.Type(), now.Type()),
			name, "changed")
	default:
		c.require(c.matches(old.Type(), now.Type()), name, "changed")
	}
	return now
}

// compareDefinition compares the fields and methods of a named type.
func (c *apiComparison) compareDefinition(name string, old, now types.Type) {
	oldMembers, members, inServer := membersOf(old), membersOf(now), strings.HasPrefix(name, "server.")
	for member, o := range oldMembers {
		path := name + "." + member
		if _, isMethod := o.(*types.Func); member == "Trial" || inServer && isMethod && !serverMethods.MatchString(path) {
			continue
		}
		if c.require(members[member] != nil, path, "removed") {
			c.require(c.matches(o.Type(), members[member].Type()), path, "changed")
		}
	}
	for method := range types.NewMethodSet(old).Methods() { // a value loses a method that gets a pointer receiver
		if m := method.Obj(); m.Exported() && !inServer {
			c.require(types.NewMethodSet(now).Lookup(nil, m.Name()) != nil, name+"."+m.Name(), "removed")
		}
	}
	switch old.Underlying().(type) {
	case *types.Struct:
		c.require(inServer || !types.Comparable(old) || types.Comparable(now), name, "no longer comparable")
	case *types.Interface: // programs implement it
		for member := range members {
			c.require(oldMembers[member] != nil, name+"."+member, "added")
		}
	default:
		c.require(c.matches(old.Underlying(), now.Underlying()), name, "changed")
	}
}

// membersOf returns the exported methods of a type, and the fields that a composite literal can set.
func membersOf(t types.Type) map[string]types.Object {
	members := map[string]types.Object{}
	if s, ok := t.Underlying().(*types.Struct); ok {
		for field := range s.Fields() {
			members[field.Name()] = field
		}
	}
	if !types.IsInterface(t) {
		t = types.NewPointer(t)
	}
	for method := range types.NewMethodSet(t).Methods() {
		members[method.Obj().Name()] = method.Obj()
	}
	maps.DeleteFunc(members, func(name string, _ types.Object) bool { return !token.IsExported(name) })
	return members
}

// matches reports whether now can replace old in a declaration. It compares the API's types that old names.
func (c *apiComparison) matches(old, now types.Type) bool {
	if named, ok := old.(interface{ Obj() *types.TypeName }); ok {
		switch name := apiName(named.Obj()); {
		case strings.HasPrefix(name, "server.") || documentedNames.MatchString(name):
			declared := c.compareDeclaration(named.Obj())
			return declared != nil && types.Identical(declared.Type(), now)
		case name != "": // an internal type may change, but a program can pass a constant for it
			_, isBasic := old.Underlying().(*types.Basic)
			return !isBasic || types.Identical(old.Underlying(), now.Underlying())
		}
	}
	old, now = types.Unalias(old), types.Unalias(now)
	if reflect.TypeOf(old) != reflect.TypeOf(now) {
		return false
	}
	switch old := old.(type) {
	case *types.Pointer:
		return c.matches(old.Elem(), now.(*types.Pointer).Elem())
	case *types.Slice:
		return c.matches(old.Elem(), now.(*types.Slice).Elem())
	case *types.Map:
		now := now.(*types.Map)
		return c.matches(old.Key(), now.Key()) && c.matches(old.Elem(), now.Elem())
	case *types.Signature:
		now := now.(*types.Signature)
		params, results := c.matchesAll(old.Params(), now.Params()), c.matchesAll(old.Results(), now.Results())
		return params && results && old.Variadic() == now.Variadic()
	}
	return old.String() == now.String()
}

// matchesAll does not stop at a difference, so that the types in the other positions are still compared.
func (c *apiComparison) matchesAll(old, now *types.Tuple) bool {
	all := old.Len() == now.Len()
	for i := range min(old.Len(), now.Len()) {
		all = c.matches(old.At(i).Type(), now.At(i).Type()) && all
	}
	return all
}
