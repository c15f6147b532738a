package mqtt

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var statementID = regexp.MustCompile(`\d+\.\d+\.\d+-\d+`)

const conformancePage = "../../docs/reference/mqtt-conformance.md"

func TestEveryStatementIsTestedOrListed(t *testing.T) {
	page := read(t, conformancePage)
	for column, spec := range []struct{ version, field string }{{"3.1.1", "v311"}, {"5.0", "v5"}} {
		all := serverStatements(t, "testdata/statements-"+spec.version+".txt")
		known := append(testedStatements(t, spec.field), listedStatements(page, column)...)
		for _, id := range all {
			if !slices.Contains(known, id) {
				t.Errorf("MQTT-%s of %s is neither tested nor listed in %s", id, spec.version, conformancePage)
			}
		}
		for _, id := range known {
			if !slices.Contains(all, id) {
				t.Errorf("MQTT-%s is tested or listed, but is not a statement of %s for servers", id, spec.version)
			}
		}
		if count := fmt.Sprintf("%d in MQTT %s", len(all), spec.version); !strings.Contains(page, count) {
			t.Errorf("%s does not say %q", conformancePage, count)
		}
	}
}

func read(t *testing.T, name string) string {
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func serverStatements(t *testing.T, name string) (ids []string) {
	for line := range strings.Lines(read(t, name)) {
		if line[0] == '#' {
			continue
		}
		fields := strings.Fields(line)
		for _, numbers := range fields[1:] {
			from, to, isRange := strings.Cut(numbers, "-")
			if !isRange {
				to = from
			}
			first, _ := strconv.Atoi(from)
			last, _ := strconv.Atoi(to)
			if first < 1 || last < first {
				t.Fatalf("%s: invalid range %q", name, numbers)
			}
			for n := first; n <= last; n++ {
				ids = append(ids, fmt.Sprint(fields[0], "-", n))
			}
		}
	}
	return ids
}

// testedStatements returns the IDs in one field of all values of type covers.
func testedStatements(t *testing.T, field string) (ids []string) {
	names, _ := filepath.Glob("*_test.go") // the pattern is valid
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if pair, ok := node.(*ast.KeyValueExpr); ok && fmt.Sprint(pair.Key) == field {
				for part := range ast.Preorder(pair.Value) {
					if literal, ok := part.(*ast.BasicLit); ok {
						ids = append(ids, statementID.FindAllString(literal.Value, -1)...)
					}
				}
			}
		}
	}
	return ids
}

// listedStatements returns the IDs in one column of the page's tables.
func listedStatements(page string, column int) (ids []string) {
	for line := range strings.Lines(page) {
		if cells := strings.Split(line, "|"); line[0] == '|' {
			ids = append(ids, statementID.FindAllString(cells[1+column], -1)...)
		}
	}
	return ids
}
