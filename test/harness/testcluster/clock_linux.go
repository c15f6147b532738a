package testcluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// A clock step must affect one node only, and never the machine. Linux time namespaces do not cover the wall
// clock, and Go does not read the time through libc. The test therefore builds a separate binary whose time.Now
// adds an offset that it reads from a memory-mapped file. The product's source is unchanged.

// offsetSource is added to package time. The file is next to the data directory, which is the node's HOME.
const offsetSource = `package time

import (
	"syscall"
	"unsafe"
)

var wallOffset = func() *int64 {
	home, _ := syscall.Getenv("HOME")
	fd, err := syscall.Open(home+".clock", syscall.O_RDONLY, 0)
	if err != nil {
		panic(err)
	}
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	return (*int64)(unsafe.Pointer(&b[0]))
}()
`

// steppableBinary builds the binary with the adjustable wall clock, and returns its path.
var steppableBinary = sync.OnceValues(func() (string, error) {
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", err
	}
	original := filepath.Join(strings.TrimSpace(string(goroot)), "src", "time")
	source, err := os.ReadFile(filepath.Join(original, "time.go"))
	if err != nil {
		return "", err
	}
	const reading = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(string(source), reading) {
		return "", errors.New("time.Now has changed in this version of Go; update steppableBinary")
	}
	dir, err := filepath.Abs("../../bin/clock")
	if err != nil {
		return "", err
	}
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{
		filepath.Join(original, "time.go"):        filepath.Join(dir, "time.txt"),
		filepath.Join(original, "wall_offset.go"): filepath.Join(dir, "offset.txt"),
	}})
	err = errors.Join(err, os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "time.txt"), []byte(strings.Replace(string(source), reading, reading+"\tsec += *wallOffset\n", 1)), 0o644),
		os.WriteFile(filepath.Join(dir, "offset.txt"), []byte(offsetSource), 0o644),
		os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o644))
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "leveret")
	build := exec.Command("go", "build", "-C", "../..", "-pgo=off", "-overlay", filepath.Join(dir, "overlay.json"), "-o", path, "./cmd/leveret")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return path, nil
})
