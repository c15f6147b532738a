package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// sourceText returns the concatenated Go source of a directory, without its tests.
func sourceText(t *testing.T, dir string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join("..", "..", dir, "*.go"))
	if err != nil || len(names) == 0 {
		t.Fatalf("no Go files in %s: %v", dir, err)
	}
	var all strings.Builder
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(name, "_test.go") {
			all.Write(text)
		}
	}
	return all.String()
}

// TestQueueKeysTakeEffectOrAreListed requires that each policy key and queue argument is either
// applied by the queue, read by the broker, or listed in queue.IgnoredKeys.
func TestQueueKeysTakeEffectOrAreListed(t *testing.T) {
	broker := sourceText(t, "broker")
	listed := func(name string) bool {
		return slices.ContainsFunc(queue.IgnoredKeys(), func(k queue.IgnoredKey) bool {
			return k.Policy == name || k.Argument == name
		})
	}
	for _, k := range queue.PolicyKeys() {
		switch {
		case k.ChangesSettings() && listed(k.Name):
			t.Errorf("the policy key %s has an effect, but queue.IgnoredKeys lists it", k.Name)
		case !k.ChangesSettings() && !listed(k.Name) && !strings.Contains(broker, `"`+k.Name+`"`):
			t.Errorf("nothing reads the policy key %s: implement it, or add it to queue.IgnoredKeys", k.Name)
		}
	}
	for _, a := range queue.DeclareArguments() {
		if (a.Description == "") != listed(a.Name) {
			t.Errorf("the argument %s must have either a description or an entry in queue.IgnoredKeys", a.Name)
		}
	}
}

// TestFlagsAreReadOrMarked requires that the CLI tools read each flag, unless its help says that it
// has no effect. The table of ignored settings is generated from that help text.
func TestFlagsAreReadOrMarked(t *testing.T) {
	source := sourceText(t, "cmd/leveret/ctl")
	// This finds the flags that are bound to no variable.
	definition := regexp.MustCompile(
		`(?m)^\s*f\.(?:Bool|String|Int|Float64|Duration)P?\(("[a-z-]+"),(?: "\w",)? [^,]+,\s+"(no effect: )?`)
	flags, uses := definition.FindAllStringSubmatch(source, -1), definition.ReplaceAllString(source, "")
	if len(flags) < 10 {
		t.Fatalf("found only %d flags; has the form of their definitions changed?", len(flags))
	}
	for _, flag := range flags {
		if flag[2] == "" && !strings.Contains(uses, flag[1]) {
			t.Errorf(`nothing reads the flag %s: implement it, or begin its help with "no effect: "`, flag[1])
		}
	}
}
