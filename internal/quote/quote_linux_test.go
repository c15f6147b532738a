package quote

import (
	"os/exec"
	"strings"
	"testing"
)

func TestBashReadsEveryByteBack(t *testing.T) {
	var script, want strings.Builder
	for c := 1; c < 256; c++ {
		s := string([]byte{byte(c)})
		for _, word := range []string{s, s + "a", "a" + s + "1", "'" + s + `\`, "ö" + s + "$HOME"} {
			script.WriteString(`printf '%s\0' ` + Shell(word) + "\n")
			want.WriteString(word + "\x00")
		}
	}
	bash := exec.CommandContext(t.Context(), "bash")
	bash.Dir, bash.Stdin = t.TempDir(), strings.NewReader(script.String())
	if got, err := bash.CombinedOutput(); err != nil || string(got) != want.String() {
		t.Errorf("%v: %q", err, got)
	}
}
