// Package sysmem measures the memory that the process uses, and the memory that it may use.
package sysmem

import (
	"bytes"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/metrics"
	"slices"
	"strconv"
	"strings"
)

// Used returns the number of bytes that the Go runtime has obtained from the operating system
// and not released.
func Used() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}

// Total returns the number of bytes of memory available to the process: the machine's
// physical memory or the lowest limit of the process's cgroups, whichever is smaller. For a 32-bit
// process it is at most 2 GiB. It returns 0 if the amount is unknown.
func Total() int64 {
	total := minKnown(physicalMemory(), memoryTotal(os.DirFS("/")))
	if strconv.IntSize == 32 {
		total = minKnown(total, maxMemory32Bit)
	}
	return total
}

// maxMemory32Bit is the memory that a 32-bit process can count on, however much the machine has.
// Some operating systems keep the upper half of the address space for the kernel.
const maxMemory32Bit = 2 << 30

// memoryTotal returns the lowest memory limit found in the Linux /proc and cgroup files below root,
// or 0 if there is none.
func memoryTotal(root fs.FS) int64 {
	total := int64(0)
	for _, h := range memoryHierarchies(root) {
		for _, name := range h.groupDirs() {
			for _, limit := range h.limitFiles {
				total = minKnown(total, readLimit(root, path.Join(name, limit)))
			}
		}
	}
	if b, err := fs.ReadFile(root, "proc/meminfo"); err == nil {
		line, _, _ := bytes.Cut(b, []byte("\n")) // MemTotal:  16384 kB
		if f := bytes.Fields(line); len(f) == 3 {
			total = minKnown(total, parseLimit(f[1])<<10)
		}
	}
	return total
}

// cgroupHierarchy describes a mounted cgroup tree and the position of this process in it. The
// limits of all ancestor groups apply to the process too.
type cgroupHierarchy struct {
	mount      string // the mount point
	root       string // the group that is mounted there
	group      string // the group of this process
	limitFiles []string
}

// groupDirs returns the directories of the process's group and of its mounted ancestors. In a
// container, the group's name may be valid only on the host; only the mount point is returned then.
func (h cgroupHierarchy) groupDirs() []string {
	below, inside := strings.CutPrefix(h.group, strings.TrimSuffix(h.root, "/")+"/")
	if !inside {
		return []string{h.mount}
	}
	all := []string{h.mount}
	for part := range strings.SplitSeq(below, "/") {
		if part == ".." { // the process was moved out of its namespace
			return all[:1]
		}
		all = append(all, path.Join(all[len(all)-1], part))
	}
	return all
}

// memoryHierarchies returns the cgroup v2 and v1 hierarchies that can limit memory; see cgroups(7).
// memory.high counts as a limit because above it the kernel throttles the process to a standstill,
// although it does not kill it.
func memoryHierarchies(root fs.FS) []cgroupHierarchy {
	v2 := cgroupHierarchy{mount: "sys/fs/cgroup", root: "/", group: "/",
		limitFiles: []string{"memory.max", "memory.high"}}
	v1 := cgroupHierarchy{mount: "sys/fs/cgroup/memory", root: "/", group: "/",
		limitFiles: []string{"memory.limit_in_bytes"}}
	// Example line: 33 24 0:28 ROOT MOUNT rw - cgroup cgroup rw,memory
	for _, line := range readLines(root, "proc/self/mountinfo") {
		mount, kind, _ := strings.Cut(line, " - ")
		mountFields, fsFields := strings.Fields(mount), strings.Fields(kind)
		if len(mountFields) < 5 || len(fsFields) < 3 {
			continue
		}
		switch {
		case fsFields[0] == "cgroup2":
			v2.root, v2.mount = mountFields[3], strings.TrimPrefix(mountFields[4], "/")
		case fsFields[0] == "cgroup" && slices.Contains(strings.Split(fsFields[2], ","), "memory"):
			v1.root, v1.mount = mountFields[3], strings.TrimPrefix(mountFields[4], "/")
		}
	}
	// Example lines: "4:cpu,memory:GROUP" in v1, and "0::GROUP" in v2.
	for _, line := range readLines(root, "proc/self/cgroup") {
		f := strings.SplitN(line, ":", 3)
		switch {
		case len(f) < 3:
		case f[0] == "0":
			v2.group = f[2]
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			v1.group = f[2]
		}
	}
	return []cgroupHierarchy{v2, v1}
}

// readLines returns the lines of a file, or nil if it cannot be read.
func readLines(root fs.FS, name string) []string {
	b, err := fs.ReadFile(root, name)
	if err != nil {
		return nil
	}
	return strings.Split(string(b), "\n")
}

// readLimit returns the limit in a cgroup file, or 0 if the file is missing or sets no limit.
func readLimit(root fs.FS, name string) int64 {
	b, err := fs.ReadFile(root, name)
	if err != nil {
		return 0
	}
	return parseLimit(b)
}

// parseLimit parses a decimal limit. It returns 0 for anything else, such as "max", and for cgroup
// v1's "no limit", which is math.MaxInt64 rounded down to a page boundary.
func parseLimit(b []byte) int64 {
	n, err := strconv.ParseInt(string(bytes.TrimSpace(b)), 10, 64)
	if err != nil || n > math.MaxInt64/2 {
		return 0
	}
	return n
}

// minKnown returns the smaller of x and y, ignoring a value of 0, which means unknown.
func minKnown(x, y int64) int64 {
	if x == 0 || y > 0 && y < x {
		return y
	}
	return x
}
