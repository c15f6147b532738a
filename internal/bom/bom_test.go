package bom

import "testing"

func TestTrim(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "\ufeff": "", "\ufeffa": "a", "a\ufeff": "a\ufeff", "\ufeff\ufeff": "\ufeff", "\xef\xbb": "\xef\xbb",
	} {
		if s, b := Trim(text), Trim([]byte(text)); s != want || string(b) != want {
			t.Errorf("Trim(%q) = %q as a string and %q as bytes, want %q", text, s, b, want)
		}
	}
}
