package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// TestIntegrationTestingPage runs the programs in docs/start/integration-testing.md that start the binary. The suite
// deploy runs those that need a package.
func TestIntegrationTestingPage(t *testing.T) {
	if harness.External() {
		t.Skip("not run against an external broker: the programs start Leveret themselves")
	}
	programs := map[string]string{}
	for _, b := range codeBlocks(t, "../../docs/start/integration-testing.md") {
		programs[b.language] = b.text
	}
	path := "PATH=" + filepath.Dir(harness.Command(t).Path) + ":" + os.Getenv("PATH")
	for _, c := range []struct {
		language, file string
		command        []string
	}{
		{"ruby", "example.rb", []string{"/usr/bin/ruby"}},
		{"php", "example.php", []string{"/usr/bin/php"}},
		{"java", "Example.java", []string{"java", "-cp", javaClassPath}},
	} {
		t.Run(c.language, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), c.file)
			if err := os.WriteFile(file, []byte(programs[c.language]), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), c.command[0], append(c.command[1:], file)...)
			cmd.Env = append(os.Environ(), path)
			// The broker shares standard error, so this also waits until it has exited.
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "hello\n") {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
}

// TestReadme runs the README's Python program and checks that its message arrives.
func TestReadme(t *testing.T) {
	requireInstalled(t, "python3-pika", "/usr/lib/python3/dist-packages/pika")
	b := harness.Start(t)
	for _, block := range codeBlocks(t, "../../README.md") {
		_, program, found := strings.Cut(block.text, "python3 - <<'EOF'\n")
		if !found {
			continue
		}
		program, _, _ = strings.Cut(program, "\nEOF\n")
		cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", "-")
		cmd.Stdin = strings.NewReader(strings.ReplaceAll(program, "amqp://guest:guest@localhost:5672", b.URL()))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if m := client.Open(t, b.URL()).Pull("hello"); string(m.Body) != "Hello, world!" {
			t.Errorf("body = %q, want Hello, world!", m.Body)
		}
		return
	}
	t.Error("README.md has no Python program")
}

// codeBlock is a fenced code block of a Markdown page.
type codeBlock struct{ language, text string }

func codeBlocks(t *testing.T, page string) (all []codeBlock) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```").FindAllStringSubmatch(string(text), -1) {
		all = append(all, codeBlock{m[1], m[2]})
	}
	return all
}
