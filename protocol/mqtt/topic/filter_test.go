package topic

import (
	"strings"
	"testing"
)

func TestCheckFilter(t *testing.T) {
	for _, filter := range strings.Fields("# + / a a/ /# +/+/# a/+/b $share/g/# a.b/*") {
		if err := CheckFilter(filter); err != nil {
			t.Errorf("%q: %v", filter, err)
		}
	}
	for _, filter := range append(strings.Fields("a# #a ## #/ #/a a/#/b a+ +a ++ a/+b/c +#"), "") {
		if CheckFilter(filter) == nil {
			t.Errorf("%q is accepted", filter)
		}
	}
}

func TestMatches(t *testing.T) {
	for _, c := range []struct{ filter, match, differ string }{
		{"#", "a / a/b a/$b", "$a $a/b"},
		{"+", "a a.b", "/ a/ /a $a"},
		{"+/+", "/ a/ /a a/b", "a a/b/c $a/b"},
		{"a", "a", "A aa a/ /a"},
		{"a/", "a/", "a a/b a//"},
		{"a/#", "a a/ a/b a/b/c", "aa /a b"},
		{"a/+/#", "a/ a/b a/b/c", "a b/c"},
		{"a/+/c", "a//c a/b/c", "a/c a/b/c/ a/b/b/c"},
		{"$a/#", "$a $a/b", "a"},
		{"a.b/*", "a.b/*", "a/b/* a.b/c"},
	} {
		for want, names := range map[bool]string{true: c.match, false: c.differ} {
			for name := range strings.FieldsSeq(names) {
				if Matches(c.filter, []byte(name)) != want {
					t.Errorf("Matches(%q, %q) = %t", c.filter, name, !want)
				}
			}
		}
	}
}

func TestSplitShared(t *testing.T) {
	for _, c := range []struct {
		filter, group, inner string
		shared, invalid      bool
	}{
		{"a/b", "", "a/b", false, false},
		{"$share", "", "$share", false, false},
		{"$shared/g/a", "", "$shared/g/a", false, false},
		{"$share/g/a/#", "g", "a/#", true, false},
		{"$share/g//", "g", "/", true, false},
		{"$share/", "", "", true, true},
		{"$share/g", "", "", true, true},
		{"$share/g/", "", "", true, true},
		{"$share//a", "", "", true, true},
		{"$share/+/a", "", "", true, true},
		{"$share/g#/a", "", "", true, true},
	} {
		group, inner, shared, err := SplitShared(c.filter)
		if group != c.group || inner != c.inner || shared != c.shared || (err != nil) != c.invalid {
			t.Errorf("SplitShared(%q) = %q, %q, %t, %v", c.filter, group, inner, shared, err)
		}
	}
}
