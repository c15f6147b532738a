package lint

import (
	"cmp"
	"go/ast"
	"go/token"
	"go/types"
	"math"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxFileLines     = 800
	maxFunctionLines = 100 // outside tests
	maxMethods       = 200 // of a type, outside tests
	maxColumns       = 120
	tabColumns       = 4
)

func TestFileAndFunctionLengths(t *testing.T) {
	r := load(t)
	for _, f := range r.files {
		if f.generated {
			continue
		}
		if n := len(f.lines()); n > maxFileLines {
			t.Errorf("%s has %d lines; the limit is %d", f.path, n, maxFileLines)
		}
		for _, d := range f.functions() {
			n := r.fset.Position(d.End()).Line - r.fset.Position(d.Pos()).Line + 1
			if !f.test && n > maxFunctionLines {
				t.Errorf("%s: %s has %d lines; the limit is %d", r.at(d.Pos()), d.Name.Name, n, maxFunctionLines)
			}
		}
	}
}

// largeTypes lists the exceptions to maxMethods.
var largeTypes = map[string]int{
	"queue.Queue":  310,
	"mgmt.request": math.MaxInt, // its methods are the handlers of the route table
}

func TestMethodCounts(t *testing.T) {
	counts := map[string]int{}
	for _, f := range load(t).files {
		for _, d := range f.functions() {
			if !f.test && d.Recv != nil {
				receiver, _, _ := strings.Cut(types.ExprString(d.Recv.List[0].Type), "[")
				counts[f.pkg+"."+strings.TrimPrefix(receiver, "*")]++
			}
		}
	}
	for name, n := range counts {
		if limit := cmp.Or(largeTypes[name], maxMethods); n > limit {
			t.Errorf("%s has %d methods; the limit is %d, so give a part of it its own type", name, n, limit)
		}
	}
	for name := range largeTypes {
		if counts[name] == 0 {
			t.Errorf("largeTypes lists %s, which has no methods", name)
		}
	}
}

// Table rows and the contents of strings do not count, so that a message stays searchable.
func TestLineWidths(t *testing.T) {
	quoted := regexp.MustCompile(`"(\\.|[^"\\])*"` + "|`[^`]*`")
	r := load(t)
	for _, f := range r.files {
		inString := map[int]bool{} // by line number
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if s, ok := n.(*ast.BasicLit); ok && s.Kind == token.STRING && strings.Contains(s.Value, "\n") {
				for line := r.fset.Position(s.Pos()).Line; line <= r.fset.Position(s.End()).Line; line++ {
					inString[line] = true
				}
			}
			return true
		})
		for i, line := range f.lines() {
			text := strings.TrimLeft(line, "\t")
			if f.generated || inString[i+1] || text == "" || text[0] == '{' || text[0] == '"' {
				continue
			}
			indent := tabColumns * (len(line) - len(text))
			if !strings.HasPrefix(text, "//") {
				text = quoted.ReplaceAllString(text, `""`)
			}
			if n := indent + utf8.RuneCountInString(text); n > maxColumns {
				t.Errorf("%s:%d has %d columns; the limit is %d", f.path, i+1, n, maxColumns)
			}
		}
	}
}
