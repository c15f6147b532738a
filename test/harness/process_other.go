//go:build !linux

package harness

import "syscall"

func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// isStopping cannot see the signals of another process on this system.
func isStopping(int) bool { return false }
