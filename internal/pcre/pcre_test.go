package pcre

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
)

// The test data has the result of Erlang's re:run for every pattern and subject.
func TestMatchesLikeErlang(t *testing.T) {
	var recorded struct {
		Subjects []string
		Patterns []struct{ Pattern, Matches string }
	}
	text, err := os.ReadFile("testdata/patterns.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &recorded); err != nil {
		t.Fatal(err)
	}
	for _, r := range recorded.Patterns {
		p, err := Compile(r.Pattern)
		if err != nil {
			t.Errorf("%q: %v", r.Pattern, err)
			continue
		}
		for i, s := range recorded.Subjects {
			if got := p.Match(s); got != (r.Matches[i] == '1') {
				t.Errorf("%q in %q: %v (linear %v)", r.Pattern, s, got, p.linear != nil)
			}
		}
	}
}

// As in RabbitMQ, character classes must contain only ASCII letters and digits, whichever engine
// runs the pattern.
func TestClassesAreASCIIOnly(t *testing.T) {
	for _, prefix := range []string{"^", `^(?!amq\.)`} {
		for _, class := range []string{`\w`, `\d`, "[[:alnum:]]", "[[:alpha:]]", `[^\W]`} {
			p, err := Compile(prefix + class + "+$")
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{"ü", "٣"} {
				if p.Match(name) {
					t.Errorf("%s%s+$ matches %s", prefix, class, name)
				}
			}
		}
	}
}

func TestErrorsHaveErlangFormat(t *testing.T) {
	for expr, want := range map[string]string{"(": `{"missing )",1}`, "(?:a": `{"missing )",4}`,
		"[a": `{"missing closing ]",0}`} {
		if _, err := Compile(expr); err == nil || err.Error() != want {
			t.Errorf("%q: %v, want %s", expr, err, want)
		}
	}
}

// A name that causes catastrophic backtracking must not block the broker.
func TestBacktrackingTimesOut(t *testing.T) {
	p, err := Compile(`^(?!x)(a+)+$`)
	if err != nil {
		t.Fatal(err)
	}
	if p.Match(strings.Repeat("a", 200) + "b") {
		t.Error("the pattern matched, want no match")
	}
}

// FuzzPattern checks that compiling and matching never panic, and that the required text changes no result.
func FuzzPattern(f *testing.F) {
	for _, expr := range []string{`(?!a)[[:alnum:]\w-\]]`, `(?!a)[\`, `(?!a)\`, `(?!a)(?#`,
		`(?=\Qa`, `(?<n>a)(?P=n)\k{n}\g{-1}(?(n)a)`} {
		f.Add(expr, "a")
	}
	f.Fuzz(func(t *testing.T, expr, name string) {
		if p, err := Compile(expr); err == nil {
			if got := p.Match(name); p.linear != nil && got != p.linear.MatchString(name) {
				t.Errorf("%q in %q: %t", expr, name, got)
			}
		}
		_, _ = translate(expr)
	})
}

func TestPrefix(t *testing.T) {
	for expr, want := range map[string]string{
		`^orders\.eu$`: "orders.eu", `\Aä.*`: "ä", `^ab?`: "a", `^ab{0,2}`: "a", `^a\x{FFFD}`: "a", `^a(?i)b`: "a",
		``: "", `^`: "", `ab`: "", `^a|b`: "", `^a|^b`: "", `(?i)^ab`: "", `^[aA]`: "", `(?m)^a`: "", `^a(?!b)|c`: "",
	} {
		if p, err := Compile(expr); err != nil || p.Prefix() != want {
			t.Errorf("%s: prefix %q, error %v; want %q", expr, p.Prefix(), err, want)
		}
	}
}

func TestRequiredText(t *testing.T) {
	for expr, want := range map[string]string{
		`(^|-)orders\..*`: "orders.", `.*\.dlq$`: ".dlq", `a.bcd?`: "bc", `.a\x{FFFD}b`: "a",
		``: "", `.*`: "", `ab.|cd`: "", `(?i).ab`: "", `.[aA]`: "", `.(ab)?`: "", `(?!a)bc`: "",
	} {
		if p, err := Compile(expr); err != nil || p.required != want {
			t.Errorf("%s: got %+v, error %v; want %q", expr, p, err, want)
		}
	}
}
