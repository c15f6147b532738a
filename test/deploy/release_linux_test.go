package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// TestRelease checks that two builds of one commit produce identical files, including the release
// notes and the SBOM. A release with uncommitted changes, or with a version that differs from the
// source's, must be refused.
//
//tier:full
func TestRelease(t *testing.T) {
	dir := t.TempDir()
	checkout := filepath.Join(dir, "checkout")
	runCommand(t, "git", "clone", "--quiet", "--shared", "../..", checkout)
	release := func(out string, more ...string) (string, error) {
		args := append([]string{releaseFlags, "go", "run", "-C", filepath.Join(checkout, "deploy", "dist"), ".",
			"-root", checkout, "-out", filepath.Join(dir, out),
			"-release", "-systems", "linux/" + strings.TrimSpace(runCommand(t, "go", "env", "GOARCH"))}, more...)
		printed, err := exec.Command("env", args...).CombinedOutput()
		return string(printed), err
	}
	var sums []string
	for _, out := range []string{"one", "two"} {
		if printed, err := release(out); err != nil {
			t.Fatalf("%v\n%s", err, printed)
		}
		text, err := os.ReadFile(filepath.Join(dir, out, "SHA256SUMS"))
		if err != nil {
			t.Fatal(err)
		}
		sums = append(sums, string(text))
	}
	if sums[0] != sums[1] {
		t.Errorf("two builds of one commit differ:\n%s\n%s", sums[0], sums[1])
	}
	for _, name := range []string{".tar.gz", ".deb", ".rpm", ".whl", ".tgz", "_kubernetes.yaml", "_kubernetes_cluster.yaml", ".cdx.json", "NOTES.md"} {
		if !strings.Contains(sums[0], name+"\n") {
			t.Errorf("no %s in\n%s", name, sums[0])
		}
	}
	if printed, err := release("other", "-version", "99.0.0"); err == nil || !strings.Contains(printed, "not 99.0.0") {
		t.Errorf("release with a mismatched version: %v, %s", err, printed)
	}
	writeFile(t, checkout, "/LICENSE", "another")
	if printed, err := release("changed"); err == nil || !strings.Contains(printed, "changes that are not in the commit") {
		t.Errorf("release with uncommitted changes: %v, %s", err, printed)
	}
}

// TestDistOnOtherHosts builds on a machine without dpkg, whose Go has no licence file in GOROOT.
//
//tier:full
func TestDistOnOtherHosts(t *testing.T) {
	tools, out := t.TempDir(), t.TempDir()
	runCommand(t, "sh", "-ec", `cd "$0"; mkdir goroot; ln -s "$(go env GOROOT)"/* goroot; rm -f goroot/LICENSE goroot/PATENTS
		printf '#!/bin/sh\nexit 127\n' >dpkg-query; chmod +x dpkg-query`, tools)
	printed := runCommand(t, "env", releaseFlags, "PATH="+tools+":"+os.Getenv("PATH"), "GOROOT="+tools+"/goroot",
		"go", "run", "-C", "../../deploy/dist", "-trimpath", ".", "-out", out, "-systems", "linux/"+runtime.GOARCH)
	if !strings.Contains(printed, "docker build") || !strings.Contains(printed, "the image is not built") {
		t.Errorf("the output does not explain the missing image:\n%s", printed)
	}
	if sums := readFile(t, out+"/SHA256SUMS"); strings.Contains(sums, "_image_") || !strings.Contains(sums, ".deb\n") {
		t.Errorf("the files are:\n%s", sums)
	}
}
