package cluster

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"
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

// restartWithOffset restarts a node with an adjustable wall clock. Its next start uses the normal binary again.
func (f *faultRun) restartWithOffset(n *node, offset time.Duration) {
	path, err := steppableBinary()
	if err != nil {
		f.t.Fatalf("build the binary with an adjustable clock: %v", err)
	}
	n.Stop()
	f.setOffset(n, offset)
	n.UseBinary(path)
	n.Start()
	n.UseBinary("")
}

// setOffset steps the wall clock of a node that restartWithOffset started.
func (f *faultRun) setOffset(n *node, offset time.Duration) {
	f.t.Helper()
	f.note("the clock of %s is off by %v", f.nameOf(n), offset)
	file, err := os.OpenFile(n.Dir()+".clock", os.O_CREATE|os.O_WRONLY, 0o644) // truncating it would break the mapping
	if err == nil {
		err = errors.Join(binary.Write(file, binary.NativeEndian, int64(offset.Seconds())), file.Close())
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// pauseTimed drains the workloads that wait for a wall-clock time, and pauses them until resume is
// called. Otherwise a message with a timestamp an hour ahead would correctly be delivered an hour
// late.
func (f *faultRun) pauseTimed() (resume func()) {
	var timed []*load
	for _, l := range f.loads {
		if l.indirect() || l.scheduled {
			timed = append(timed, l)
			l.paused.Store(true)
			l.backlog.Store(false)
		}
	}
	for _, l := range timed {
		if err := l.verify(f.apis[0]); err != nil {
			f.t.Fatal(err)
		}
	}
	return func() {
		for _, l := range timed {
			l.paused.Store(false)
		}
	}
}

// stepClock steps the clock of a running node forward and back: by seconds under all workloads, then by an hour.
func (f *faultRun) stepClock() {
	n := f.randomNode()
	f.restartWithOffset(n, 0)
	swing := func(size time.Duration) {
		for _, sign := range [][]time.Duration{{1, -1, 0}, {-1, 1, 0}}[f.random.IntN(2)] {
			f.setOffset(n, sign*size)
			f.awaitAvailable()
			f.holdFault(3)
		}
	}
	swing(10 * time.Second)
	defer f.pauseTimed()()
	swing(time.Hour)
	n.Restart()
}

// restoreWithEarlierClock runs a node with its clock an hour ahead, and then restores it from an
// older backup with the correct clock. The other nodes restart too, so that the node's future
// timestamps remain only on their disks.
func (f *faultRun) restoreWithEarlierClock() {
	defer f.pauseTimed()()
	n := f.randomNode()
	b := f.backUp(n)
	f.restartWithOffset(n, time.Hour)
	f.awaitAvailable()
	f.holdFault(3)
	f.expectRestore(n, b.began)
	for _, each := range f.nodes {
		each.Stop()
	}
	f.restoreFrom(n, b)
	f.startAll(f.nodes...)
}
