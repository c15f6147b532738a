package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// TestIntegrationTestingPage runs the complete programs in docs/start/integration-testing.md. A Go code
// block is a complete program if it starts with a package clause.
func TestIntegrationTestingPage(t *testing.T) {
	if harness.External() {
		t.Skip("not run against an external broker: the programs start Leveret themselves")
	}
	programs := map[string]string{}
	for _, b := range codeBlocks(t, "../../docs/start/integration-testing.md") {
		name := b.language
		if pkg := regexp.MustCompile(`^package (\w+)`).FindStringSubmatch(b.text); pkg != nil {
			name += " " + pkg[1]
		}
		programs[name] = b.text
	}
	binary := harness.Command(t).Path
	for _, c := range []struct {
		language, file string
		inside         string // directory in which the program must be to find its dependencies; "" means any
		command        []string
	}{
		{"go main", "main.go", ".", []string{"go", "run"}},
		{"go shop_test", "shop_test.go", ".", []string{"go", "test", "-v"}},
		{"python", "example.py", "", []string{"/usr/bin/python3"}},
		{"js", "example.mjs", "node", []string{"node"}},
		{"ruby", "example.rb", "", []string{"/usr/bin/ruby"}},
		{"php", "example.php", "", []string{"/usr/bin/php"}},
		{"java", "Example.java", "", []string{"java", "-cp", javaClassPath}},
	} {
		t.Run(c.language, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if c.inside != "" {
				inside, err := os.MkdirTemp(c.inside, "switching-")
				if err != nil {
					t.Fatal(err)
				}
				dir = inside
				t.Cleanup(func() { _ = os.RemoveAll(inside) })
			}
			file := filepath.Join(dir, c.file)
			if err := os.WriteFile(file, []byte(programs[c.language]), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), c.command[0], append(c.command[1:], file)...)
			cmd.Env = append(os.Environ(), "LEVERET="+binary, "PORT="+testkit.ReservePort(t))
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(out), "hello") && !strings.Contains(string(out), "--- PASS: ") {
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
