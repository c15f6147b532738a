package main

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// testFunc is a Test, Fuzz or Example function.
type testFunc struct {
	module, dir string // relative to the repository's root
	file, name  string
	noOutput    bool              // an example that go test only compiles
	tiers       map[string]string // see tiersOf
}

// matchedBy reports whether one alternative of a -run pattern selects the test or any of its subtests.
func (t testFunc) matchedBy(alternative string) bool {
	return alternative == "" || matches(split(alternative, '/')[0], t.name)
}

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|[^a-z])`)

// findTests returns the tests of all modules, regardless of build constraints.
func findTests() (tests []testFunc, err error) {
	modules := map[string]string{} // by directory
	err = fs.WalkDir(os.DirFS("."), ".", func(name string, d fs.DirEntry, err error) error {
		dir := path.Dir(name)
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "bin", "data", "node_modules", "testdata"}, d.Name()):
			return fs.SkipDir
		case d.IsDir():
			modules[name] = modules[dir]
			if _, err := os.Stat(name + "/go.mod"); err == nil {
				modules[name] = name
			}
		case strings.HasSuffix(name, "_test.go"):
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			if err != nil {
				return err
			}
			noOutput := map[string]bool{}
			for _, e := range doc.Examples(file) {
				noOutput["Example"+e.Name] = e.Output == "" && !e.EmptyOutput
			}
			for _, decl := range file.Decls {
				if f := functionName(decl); testName.MatchString(f) && f != "TestMain" {
					tiers := tiersOf(decl.(*ast.FuncDecl))
					tests = append(tests, testFunc{modules[dir], dir, d.Name(), f, noOutput[f], tiers})
				}
			}
		}
		return nil
	})
	return tests, err
}

// functionName returns the name of a function, and "" for a method or any other declaration.
func functionName(decl ast.Decl) string {
	if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil {
		return f.Name.Name
	}
	return ""
}

// declarations adds the text of a file's declarations, except imports, to texts under their functionName.
func declarations(source []byte, texts map[string]string) {
	// Only an earlier version of a file can have syntax errors here, and what is lost of it then counts as changed.
	file, _ := parser.ParseFile(token.NewFileSet(), "", string(source), parser.SkipObjectResolution)
	for _, decl := range file.Decls {
		if d, ok := decl.(*ast.GenDecl); !ok || d.Tok != token.IMPORT {
			texts[functionName(decl)] += string(source[decl.Pos()-1 : min(int(decl.End())-1, len(source))])
		}
	}
}

var functionCall = regexp.MustCompile(`[^.\w](\w+)[(\[]`)

// reaches reports whether found is true for a function or for any function in texts that it calls, even indirectly.
func reaches(texts map[string]string, name string, found func(name string) bool) bool {
	for i, names := 0, []string{name}; i < len(names); i++ {
		if found(names[i]) {
			return true
		}
		for _, call := range functionCall.FindAllStringSubmatch(texts[names[i]], -1) {
			if texts[call[1]] != "" && !slices.Contains(names, call[1]) {
				names = append(names, call[1])
			}
		}
	}
	return false
}

// isVirtual reports whether the test uses virtual time by default. texts has the declarations of its package.
func (t testFunc) isVirtual(texts map[string]string) bool {
	return t.dir == "test/cluster" || reaches(texts, t.name, func(name string) bool {
		return startsBubble.MatchString(texts[name])
	})
}

var startsBubble = regexp.MustCompile(`synctest\.|(testkit|testcluster)\.Run`)
