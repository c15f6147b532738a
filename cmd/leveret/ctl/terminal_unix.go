//go:build unix

package ctl

import (
	"os"

	"golang.org/x/sys/unix"
)

// isForegroundTerminal reports whether a stream is a terminal that this process can read. A read by a
// background job, such as a command under timeout(1) in a script, would stop the process.
func isForegroundTerminal(stream any) bool {
	if !isTerminal(stream) {
		return false
	}
	foreground, err := unix.IoctlGetInt(int(stream.(*os.File).Fd()), unix.TIOCGPGRP)
	own, _ := unix.Getpgid(0)                          // cannot fail for this process
	return err != nil || int(int32(foreground)) == own // job control applies only to the controlling terminal
}
