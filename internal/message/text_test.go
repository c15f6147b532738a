package message

import "testing"

func TestTrimPartialRune(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "abc": "abc", "aé": "aé", "aé"[:2]: "a", "é€"[:4]: "é", "😀"[:3]: "", "😀": "😀",
		"a\xff": "a\xff", "\xff\xc3": "\xff\xc3", "a\x80": "a\x80",
	} {
		if got := string(TrimPartialRune([]byte(in))); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
}
