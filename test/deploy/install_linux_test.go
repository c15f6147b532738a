package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// skippedMethods lists the sections of docs/start/install.md that cannot run on the test machine, with
// the reason and any other test coverage.
var skippedMethods = map[string]string{
	"Fedora, RHEL and openSUSE": "needs an RPM-based system; the package has the same files as the .deb",
	"Windows":                   "needs Windows; make systems runs the service under Wine",
}

// TestInstallPage follows each installation method in docs/start/install.md, and then publishes and
// consumes a message as the page describes.
//
//tier:full
func TestInstallPage(t *testing.T) {
	requireSystemd(t)
	text, err := os.ReadFile("../../docs/start/install.md")
	if err != nil {
		t.Fatal(err)
	}
	methods := map[string]string{}
	for _, part := range strings.Split(string(text), "\n## ")[1:] {
		name, rest, _ := strings.Cut(part, "\n")
		if block := regexp.MustCompile("(?s)```(?:sh|powershell)\n(.*?)```").FindStringSubmatch(rest); block != nil {
			methods[name] = block[1]
		}
	}
	message := methods["Verify the installation"]
	delete(methods, "Verify the installation")
	if message == "" || len(methods) < 5 {
		t.Fatalf("the page lacks an installation method or the verification step; found %q", methods)
	}
	files := buildDistribution(t)
	t.Run("contents", func(t *testing.T) { testArtifacts(t, files) })
	t.Run("test packages", func(t *testing.T) { testPackages(t, files) })
	t.Run("package lifecycle", func(t *testing.T) { testPackageLifecycle(t, files) })
	for name, commands := range methods {
		if why := skippedMethods[name]; why != "" {
			t.Run(name, func(t *testing.T) { t.Skip(why) })
			continue
		}
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			runCommand(t, "cp", "-r", files+"/.", dir)
			if name == "Go" { // The test has no network, so it installs from the checkout.
				root, err := filepath.Abs("../..")
				if err != nil {
					t.Fatal(err)
				}
				runCommand(t, "env", releaseFlags, "GOBIN="+dir, "CGO_ENABLED=0", "go", "install", "-C", root, "-trimpath", "./cmd/leveret")
				commands = "PATH=$PWD:$PATH\n" + commands[strings.Index(commands, "\n")+1:]
			}
			commands = strings.ReplaceAll(commands, "sudo ", "")
			commands = strings.ReplaceAll(commands, "amd64", strings.TrimSpace(runCommand(t, "go", "env", "GOARCH")))
			runUnderSystemd(t, dir, commands+message+"leveret version\n")
			out, err := os.ReadFile(filepath.Join(dir, "output"))
			if err != nil || !regexp.MustCompile(`(?m)^\|.*Hello, world!`).Match(out) {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

// requireSystemd fails the test unless it runs as root on Debian with systemd installed.
func requireSystemd(t *testing.T) {
	t.Helper()
	for _, needed := range []string{"dpkg-deb", "unshare", "/lib/systemd/systemd"} {
		if _, err := exec.LookPath(needed); err != nil || os.Getuid() != 0 {
			t.Fatalf("this test needs root on Debian with systemd: %v", err)
		}
	}
}

// runUnderSystemd boots a copy of this Debian system under its own systemd, and runs the commands
// there in dir. Their output is written to dir/output.
func runUnderSystemd(t *testing.T, dir, commands string) {
	t.Helper()
	script, err := os.ReadFile(filepath.Join("testdata", "boot.sh"))
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, dir, "/boot.sh", string(script))
	writeFile(t, dir, "/life.sh", commands)
	out, err := exec.Command("timeout", "--signal", "KILL", "300", "unshare", "--mount", "--pid", "--fork", "--net", "--uts", "--ipc", "--cgroup", "--kill-child",
		"sh", filepath.Join(dir, "boot.sh"), dir).CombinedOutput()
	if err != nil {
		printed, _ := os.ReadFile(filepath.Join(dir, "output"))
		t.Fatalf("%v\n%s\n%s", err, out, printed)
	}
}
