package main

import (
	"go/ast"
	"slices"
	"strings"
)

// A test declares a tier with a line in its comment, which "go test" ignores:
//
//	//tier:full
//	//tier:full kombu|java
//
// The second form applies only to the subtests that match a pattern in the syntax of -run. A row of the table selects
// or omits the tests of a tier with an alternative such as @full in its -run or -skip.
var declarableTiers = []string{ // read-only
	"e2e",    // needs other programs, so "make test-e2e" runs it. A cluster scenario runs there on real processes
	"full",   // like e2e, but only in "make ci-full"
	"race",   // a cluster scenario that "make test-race" repeats: a failover or a race for each feature
	"slow",   // too slow for "make test-race"; "make ci-full" runs it with the race detector
	"norace", // never runs with the race detector
}

// needsProcesses is the tier of a test that calls testcluster.NeedProcesses, and so cannot run in virtual time.
const needsProcesses = "processes"

// tiersOf returns the tiers of a test function, each with the pattern of its subtests or "".
func tiersOf(f *ast.FuncDecl) map[string]string {
	tiers := map[string]string{}
	if f.Doc != nil {
		for _, line := range f.Doc.List {
			if d, ok := ast.ParseDirective(line.Pos(), line.Text); ok && d.Tool == "tier" {
				tiers[d.Name] = d.Args
			}
		}
	}
	for node := range ast.Preorder(f) {
		if s, ok := node.(*ast.SelectorExpr); ok && s.Sel.Name == "NeedProcesses" {
			tiers[needsProcesses] = ""
		}
	}
	return tiers
}

// expand replaces each tier in a -run or -skip pattern with those of its tests that g builds. A tier without tests
// stays, because an empty -run would select all tests.
func (g goTest) expand(pattern string, tests []testFunc) string {
	var expanded []string
	for _, alternative := range split(pattern, '|') {
		var members []string
		if tier, ok := strings.CutPrefix(alternative, "@"); ok {
			for _, t := range tests {
				if subtests, ok := t.tiers[tier]; ok && g.builds(t) {
					members = append(members, t.patterns(subtests)...)
				}
			}
		}
		if members == nil {
			members = []string{alternative}
		}
		expanded = append(expanded, members...)
	}
	slices.Sort(expanded)
	return strings.Join(slices.Compact(expanded), "|")
}

// patterns returns the alternatives of a -run pattern that select the test, or its subtests if they are given.
func (t testFunc) patterns(subtests string) []string {
	if subtests == "" {
		return []string{"^" + t.name + "$"}
	}
	alternatives := split(subtests, '|')
	for i, alternative := range alternatives {
		alternatives[i] = "^" + t.name + "$/" + alternative
	}
	return alternatives
}
