package ctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// portOwner reports whether a process listens on a TCP port. If it is a node of this user, dataDir is its data
// directory. Another user's process is never inspected, because it could direct root's tools to any file.
func portOwner(_ context.Context, port int) (dataDir string, listens bool) {
	var sockets []string
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		text, _ := os.ReadFile(table) // tcp6 is missing without IPv6
		for line := range strings.Lines(string(text)) {
			const address, state, uid, inode, listening = 1, 3, 7, 9, "0A"
			f := strings.Fields(line)
			if len(f) <= inode || f[state] != listening || !strings.HasSuffix(f[address], fmt.Sprintf(":%04X", port)) {
				continue
			}
			if listens = true; f[uid] == strconv.Itoa(os.Geteuid()) {
				sockets = append(sockets, "socket:["+f[inode]+"]")
			}
		}
	}
	if sockets == nil {
		return "", listens
	}
	processes, _ := filepath.Glob("/proc/[0-9]*/fd") // the pattern is valid
	for _, descriptors := range processes {
		if dir := lockedDataDir(descriptors, sockets); dir != "" {
			return dir, true
		}
	}
	return "", true
}

// lockedDataDir returns the data directory that a process has locked, if it also has one of the sockets.
func lockedDataDir(descriptors string, sockets []string) (dir string) {
	entries, _ := os.ReadDir(descriptors) // the process may have exited
	hasSocket := false
	for _, e := range entries {
		target, _ := os.Readlink(filepath.Join(descriptors, e.Name()))
		hasSocket = hasSocket || slices.Contains(sockets, target)
		if filepath.Base(target) == "lock" && mayExist(filepath.Join(filepath.Dir(target), "ctl.sock")) {
			dir = filepath.Dir(target)
		}
		if hasSocket && dir != "" {
			return dir
		}
	}
	return ""
}
