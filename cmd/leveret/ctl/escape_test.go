package ctl

import (
	"io"
	"strings"
	"testing"
)

func TestEscapeOutputAcrossWrites(t *testing.T) {
	const text, want = "a\x1b[2J\r\x7f\u009b°Û\t\n", `a\u001b[2J\u000d\u007f\u009b°Û` + "\t\n"
	for cut := range len(text) {
		var got strings.Builder
		w := EscapeOutput(&got)
		io.WriteString(w, text[:cut])
		io.WriteString(w, text[cut:])
		if got.String() != want {
			t.Errorf("split at %d: got %q, want %q", cut, got.String(), want)
		}
	}
}
