package lint

import (
	"go/types"
	"strings"
	"testing"
)

// TestServertestTypesCanBeNamed requires that the Go API has a name for every type that a test reaches from package
// servertest, so that the test never imports an internal package.
func TestServertestTypesCanBeNamed(t *testing.T) {
	packages := compileAPI(t, "../..").load(t)
	w := typeWalk{t: t, hasName: map[types.Type]bool{}, seen: map[types.Type]bool{}}
	for _, dir := range []string{"server", "server/servertest"} {
		for _, name := range packages[dir].Scope().Names() {
			if o, ok := packages[dir].Scope().Lookup(name).(*types.TypeName); ok && o.Exported() {
				w.hasName[types.Unalias(o.Type())] = true
			}
		}
	}
	scope := packages["server/servertest"].Scope()
	for _, name := range scope.Names() {
		if o := scope.Lookup(name); o.Exported() {
			w.visit(name, o.Type())
		}
	}
	if alarm := packages["server"].Scope().Lookup("Alarm"); alarm == nil || !w.seen[types.Unalias(alarm.Type())] {
		t.Error("the check has not reached the parameter of server.Server.SetAlarm")
	}
}

// typeWalk follows the exported fields, the stable methods and the signatures of Leveret's types.
type typeWalk struct {
	t             *testing.T
	hasName, seen map[types.Type]bool
}

func (w typeWalk) visit(path string, typ types.Type) {
	if typ = types.Unalias(typ); w.seen[typ] {
		return
	}
	w.seen[typ] = true
	switch typ := typ.(type) {
	case *types.Named:
		name := apiName(typ.Obj())
		if name == "" {
			return
		} else if !w.hasName[typ] {
			w.t.Errorf("%s has the type %s; give it an alias in package server, or use another type", path, name)
		}
		for member, o := range membersOf(typ) {
			_, isMethod := o.(*types.Func)
			isStable := strings.HasPrefix(name, "server/servertest.") || serverMethods.MatchString(name+"."+member)
			if member != "Trial" && (!isMethod || isStable) {
				w.visit(name+"."+member, o.Type())
			}
		}
		if _, isStruct := typ.Underlying().(*types.Struct); !isStruct {
			w.visit(path, typ.Underlying())
		}
	case *types.Struct:
		for member, o := range membersOf(typ) {
			w.visit(path+"."+member, o.Type())
		}
	case *types.Signature:
		w.visit(path, typ.Params())
		w.visit(path, typ.Results())
	case *types.Tuple:
		for v := range typ.Variables() {
			w.visit(path, v.Type())
		}
	case *types.Map:
		w.visit(path, typ.Key())
		w.visit(path, typ.Elem())
	case interface{ Elem() types.Type }:
		w.visit(path, typ.Elem())
	}
}
