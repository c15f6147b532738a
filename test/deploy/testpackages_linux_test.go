package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// TestTestPackages installs the wheel and the npm package outside the checkout and without a network, as
// docs/start/integration-testing.md says. It runs that page's tests and those in testdata with them.
func TestTestPackages(t *testing.T) {
	t.Parallel()
	files := t.TempDir()
	runCommand(t, "go", "run", "-C", "../../deploy/dist", ".", "-out", files, "-test-packages", harness.Command(t).Path)
	testPackages(t, files)
}

func testPackages(t *testing.T, files string) {
	blocks := map[string][]string{}
	page := readFile(t, "../../docs/start/integration-testing.md")
	if runtime.GOARCH == "arm64" {
		page = strings.NewReplacer("x86_64", "aarch64", "x64", "arm64").Replace(page)
	}
	for _, m := range regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```").FindAllStringSubmatch(page, -1) {
		blocks[m[1]] = append(blocks[m[1]], m[2])
	}

	t.Run("python", func(t *testing.T) {
		dir := newProject(t, files, "python")
		for n, name := range []string{"test_expiry.py", "conftest.py", "test_celery.py"} {
			writeFile(t, dir, name, blocks["python"][n])
		}
		expectOutput(t, dir, `/usr/bin/python3 -m venv --system-site-packages --without-pip .venv; . .venv/bin/activate
			pip() { python -m pip "$@"; }
			`+blocks["sh"][0]+`python -m pytest -n 2`, "16 passed")
	})

	t.Run("node", func(t *testing.T) {
		dir := newProject(t, files, "node")
		writeFile(t, dir, "package.json", "{}")
		writeFile(t, dir, "manual.test.mjs", blocks["js"][0])
		writeFile(t, dir, "manual-jest.test.js", blocks["js"][1])
		expectOutput(t, dir, blocks["sh"][1], "added 1 package")
		expectOutput(t, dir, "node --test manual.test.mjs package.test.mjs", "pass 7")
		for command, summary := range map[string]string{
			"node --test failing-node.test.mjs": "pass 1",
			"jest jest.test.js":                 "1 failed, 2 passed",
			"vitest run vitest.test":            "1 failed | 1 passed",
		} {
			out := expectOutput(t, dir, "! "+command, summary)
			if strings.Count(out, "Leveret's log") != 1 || !strings.Contains(out, "started TCP listener") {
				t.Errorf("%s does not show the log of the failed test alone:\n%s", command, out)
			}
		}
		writeFile(t, dir, "typed.mts", readFile(t, dir+"/failing-node.test.mjs"))
		expectOutput(t, dir, "tsc --noEmit --strict --skipLibCheck --module nodenext --types node *.mts && echo ok", "ok")
	})
}

// newProject returns a directory with the packages and the tests of a language. Node.js finds the test runners and
// amqplib in its parent.
func newProject(t *testing.T, files, language string) string {
	dir := filepath.Join(t.TempDir(), "project")
	runCommand(t, "sh", "-ec", `cp -r "testdata/$2" "$0"; ln "$1"/*.whl "$1"/*.tgz "$0"
		ln -s "$PWD/node/node_modules" "$0/.."`, dir, files, language)
	return dir
}

// expectOutput runs a script in dir, without a network.
func expectOutput(t *testing.T, dir, script, want string) string {
	t.Helper()
	tests, err := filepath.Abs("..")
	testkit.Check(t, err)
	cmd := exec.CommandContext(t.Context(), tests+"/loopback-only.sh", "sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "NO_COLOR=1", "npm_config_offline=true", "npm_config_audit=false",
		"PATH="+tests+"/deploy/node/node_modules/.bin:"+tests+"/browser/types/node_modules/.bin:"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), want) {
		t.Fatalf("%s\n%v, want %q in:\n%s", script, err, want, out)
	}
	return string(out)
}

func TestTestPackageTypes(t *testing.T) {
	t.Parallel()
	expectOutput(t, "node", "tsc --project . && echo ok", "ok")
	expectOutput(t, "../../deploy/python", "/usr/bin/python3 -m mypy --strict --python-version 3.9 --cache-dir "+
		"../../bin/mypy leveret", "no issues found")
}
