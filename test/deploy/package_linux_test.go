package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// testPackageLifecycle installs, upgrades and removes the Debian package.
func testPackageLifecycle(t *testing.T, files string) {
	t.Helper()
	dir := t.TempDir()
	copyPackage := func(pattern, name string) {
		t.Helper()
		found, err := filepath.Glob(filepath.Join(files, pattern))
		if err != nil || len(found) != 1 {
			t.Fatalf("%s: %q, %v", pattern, found, err)
		}
		runCommand(t, "cp", found[0], filepath.Join(dir, name))
	}
	copyPackage("leveret_*.deb", "new.deb")
	copyPackage("leveret-rabbitmq-tools_*.deb", "tools.deb")
	repack(t, dir, "old", "Version: 0.0.9")
	repack(t, dir, "rabbitmq-server", "Package: rabbitmq-server")
	script, err := os.ReadFile(filepath.Join("testdata", "life.sh"))
	if err != nil {
		t.Fatal(err)
	}
	runUnderSystemd(t, dir, string(script))
}

// repack builds name.deb from new.deb with one control field replaced.
func repack(t *testing.T, dir, name, field string) {
	t.Helper()
	tree := filepath.Join(dir, name)
	runCommand(t, "dpkg-deb", "-R", filepath.Join(dir, "new.deb"), tree)
	control := filepath.Join(tree, "DEBIAN", "control")
	text, err := os.ReadFile(control)
	if err != nil {
		t.Fatal(err)
	}
	key, _, _ := strings.Cut(field, " ")
	writeFile(t, tree, "/DEBIAN/control", regexp.MustCompile(`(?m)^`+key+` .*$`).ReplaceAllString(string(text), field))
	runCommand(t, "dpkg-deb", "-Znone", "-b", tree, tree+".deb")
}

// releaseFlags replaces the flags of test/go.sh, so that the packages are built with PGO, as for a release.
const releaseFlags = "GOFLAGS=-buildvcs=false -trimpath"

// buildDistribution builds the files of `make dist` for this architecture only, and returns their
// directory.
func buildDistribution(t *testing.T) string {
	t.Helper()
	out := t.TempDir()
	runCommand(t, "env", releaseFlags, "go", "run", "-C", "../../deploy/dist", ".", "-out", out, "-systems", "linux/"+strings.TrimSpace(runCommand(t, "go", "env", "GOARCH")))
	return out
}

func runCommand(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}
