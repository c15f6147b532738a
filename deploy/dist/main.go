// Command dist builds Leveret's release artifacts from a checkout: archives, Debian and RPM
// packages, Python wheels, npm packages, the container image and the Kubernetes manifests. The build is
// reproducible: one commit yields byte-identical files with the same Go version and Debian packages.
//
// It is a separate module, so that the broker's module does not depend on packaging libraries.
package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

func main() {
	d := dist{}
	flag.StringVar(&d.root, "root", "../..", "root of the checkout")
	flag.StringVar(&d.out, "out", "", "output directory; its contents are deleted first")
	flag.StringVar(&d.version, "version", "", "expected version; empty means the binary's version")
	flag.BoolVar(&d.release, "release", false, "require a clean commit, and also write the release notes and the SBOM")
	flag.BoolVar(&d.imageOnly, "image", false, "build only the container image for this machine")
	flag.StringVar(&d.binary, "test-packages", "",
		"build only the wheel and the npm package for this machine, with this `binary` inside")
	platforms := flag.String("systems",
		"linux/amd64,linux/arm64,linux/arm,darwin/amd64,darwin/arm64,windows/amd64,windows/arm64",
		"comma-separated GOOS/GOARCH pairs to build for")
	flag.Parse()
	if err := d.run(strings.Split(*platforms, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "dist:", err)
		os.Exit(1)
	}
}

// dist holds the flags and the state of one invocation.
type dist struct {
	root, out, version string
	release, imageOnly bool
	binary             string

	work      string    // temporary directory
	commit    bool      // the sources are a git checkout
	time      time.Time // the commit time, used as the time of all files
	helpFiles helpFiles
}

func (d *dist) run(platforms []string) (err error) {
	if d.out == "" {
		return fmt.Errorf("-out is required")
	}
	if d.root, err = filepath.Abs(d.root); err != nil {
		return err
	}
	if d.out, err = filepath.Abs(d.out); err != nil {
		return err
	}
	if d.work, err = os.MkdirTemp("", "leveret-dist-"); err != nil {
		return err
	}
	defer os.RemoveAll(d.work)
	host, err := d.prepare()
	if err != nil {
		return err
	}
	if err := os.RemoveAll(d.out); err != nil {
		return err
	}
	if err := os.MkdirAll(d.out, 0o755); err != nil {
		return err
	}
	if d.imageOnly {
		return d.image(host)
	}
	if d.binary != "" {
		return d.testPackages(runtime.GOOS+"/"+runtime.GOARCH, host)
	}
	var binaries []string
	for _, platform := range platforms {
		binaryPath, err := d.build(platform)
		if err == nil {
			err = d.writeArtifacts(platform, binaryPath)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", platform, err)
		}
		binaries = append(binaries, binaryPath)
	}
	if slices.Contains(platforms, runtime.GOOS+"/"+runtime.GOARCH) && runtime.GOOS == "linux" {
		if err := d.image(host); err != nil {
			return fmt.Errorf("image: %w", err)
		}
	}
	if err := d.manifests(); err != nil {
		return err
	}
	if d.release {
		if err := d.describeRelease(binaries); err != nil {
			return err
		}
	}
	return d.writeChecksums()
}

// prepare determines what all artifacts need: the commit time, the version, and the man pages and
// shell completions. It builds the binary for this machine and returns its path.
func (d *dist) prepare() (host string, err error) {
	stamp, err := d.command("git", "log", "-1", "--format=%ct").Output()
	seconds, parseErr := strconv.ParseInt(strings.TrimSpace(string(stamp)), 10, 64)
	if err = cmp.Or(err, parseErr); err != nil && d.release {
		return "", fmt.Errorf("git log: %w; a release must be built from a git checkout", err)
	}
	d.commit, d.time = err == nil, time.Unix(seconds, 0).UTC()
	if !d.commit { // not a checkout; use the earliest time that zip supports
		d.time = time.Date(1980, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if host, err = d.host(); err != nil {
		return "", err
	}
	if err := d.checkVersion(host); err != nil {
		return "", err
	}
	d.helpFiles, err = generateHelpFiles(host)
	return host, err
}

// writeArtifacts writes the archive and the packages for one platform.
func (d *dist) writeArtifacts(platform, binaryPath string) error {
	if err := d.archive(platform, binaryPath); err != nil {
		return err
	}
	if err := d.testPackages(platform, binaryPath); err != nil {
		return err
	}
	if arch, ok := strings.CutPrefix(platform, "linux/"); ok {
		return d.packages(arch, binaryPath)
	}
	return nil
}

// host builds the binary for this machine, which is run to get its command names and help texts.
func (d *dist) host() (string, error) {
	if d.binary != "" {
		return filepath.Abs(d.binary)
	}
	return d.build(runtime.GOOS + "/" + runtime.GOARCH)
}

// command returns a command that runs in the checkout's root.
func (d *dist) command(name string, arguments ...string) *exec.Cmd {
	cmd := exec.Command(name, arguments...)
	cmd.Dir, cmd.Stderr = d.root, os.Stderr
	return cmd
}

// build builds the binary for a platform, unless it was built already. Go embeds the commit if
// there is one.
//
// GOARM=6 targets the first Raspberry Pi, the oldest ARM processor with a floating-point unit that
// Go supports. Debug symbols are stripped, because they are a third of the file and stack traces do
// not need them.
func (d *dist) build(platform string) (binaryPath string, err error) {
	goos, goarch, _ := strings.Cut(platform, "/")
	binaryPath = filepath.Join(d.work, goos+"_"+goarch, "leveret")
	if goos == "windows" {
		binaryPath += ".exe"
	}
	if _, err := os.Stat(binaryPath); err == nil {
		return binaryPath, nil
	}
	cmd := d.command("go", "build", "-trimpath", fmt.Sprintf("-buildvcs=%t", d.commit), "-ldflags=-s -w", "-o",
		binaryPath, "./cmd/leveret")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+goarch, "GOARM=6", "GOAMD64=v1",
		"GOWORK=off")
	if out, err := cmd.Output(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return binaryPath, nil
}

// checkVersion compares the requested version with the binary's, which prints "leveret version
// 0.1.0 (commit ...)". For a release it also requires a clean commit.
func (d *dist) checkVersion(binaryPath string) error {
	out, err := exec.Command(binaryPath, "version").Output()
	if err != nil {
		return err
	}
	words := strings.Fields(string(out))
	if len(words) < 4 {
		return fmt.Errorf("cannot find a version in %q", out)
	}
	if d.version == "" {
		d.version = words[2]
	}
	switch {
	case d.version != words[2]:
		return fmt.Errorf("the version is %s, not %s: change Version in broker/broker.go first", words[2], d.version)
	case !d.release:
	case !bytes.Contains(out, []byte("(commit ")):
		return fmt.Errorf("a release must be built from a commit, but the binary reports %q", out)
	case bytes.Contains(out, []byte(" with changes")):
		return fmt.Errorf("the checkout has changes that are not in the commit; commit or discard them before a release")
	}
	return nil
}

// write writes an artifact to the output directory.
func (d *dist) write(name string, contents []byte) error {
	return os.WriteFile(filepath.Join(d.out, name), contents, 0o644)
}

// writeChecksums writes SHA256SUMS, for `sha256sum -c`.
func (d *dist) writeChecksums() error {
	entries, err := os.ReadDir(d.out)
	if err != nil {
		return err
	}
	var all bytes.Buffer
	for _, e := range entries {
		contents, err := os.ReadFile(filepath.Join(d.out, e.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&all, "%x  %s\n", sha256.Sum256(contents), e.Name())
	}
	return d.write("SHA256SUMS", all.Bytes())
}
