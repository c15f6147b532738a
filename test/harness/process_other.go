//go:build !linux

package harness

import "syscall"

func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// isStopping returns false because this system has no /proc/PID/status, so Signal does not wait.
func isStopping(int) bool { return false }
