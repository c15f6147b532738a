package quote

import (
	"strings"
	"testing"
	"unicode"
)

func TestShell(t *testing.T) {
	for word, want := range map[string]string{
		"/var/lib/leveret": "/var/lib/leveret", "rabbit@n-1.example": "rabbit@n-1.example", "": "''",
		"shop$eu": "'shop$eu'", "my data": "'my data'", "~ann": "'~ann'", "=ls": "'=ls'", `a"b`: `'a"b'`,
		"Größe": "'Größe'", "it's": `'it'\''s'`, "a\n1'": `$'a\0121\047'`, "a`b`": `$'a\140b\140'`, "\xff": `$'\377'`,
	} {
		got := Shell(word)
		if got != want || strings.ContainsFunc(got, unicode.IsControl) {
			t.Errorf("%q: got %s, want %s", word, got, want)
		}
	}
	if got := Operand("-p x"); got != "-- '-p x'" {
		t.Errorf("a name that looks like an option: %s", got)
	}
}

func TestCell(t *testing.T) {
	for _, text := range []string{"=1+1", "+1", "-1+1", "-a", "@SUM(A1)", "\t=1", "\uff1d1", `"=1+1"`, "-1\n"} {
		if got := Cell(text); got != "'"+text {
			t.Errorf("the formula %q becomes %q", text, got)
		}
	}
	for _, text := range []string{"", "orders", "a=1", "-1", "-0.5", "-1e-7", "7", `"a"`, "\xff"} {
		if got := Cell(text); got != text {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}
