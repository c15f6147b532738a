package ctl

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// TestZombieIsNotAlive covers a node whose parent does not wait for it, such as `tail -f` as PID 1.
func TestZombieIsNotAlive(t *testing.T) {
	child := exec.Command("true")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = child.Wait() }()
	// WNOWAIT waits for the exit, but leaves the zombie.
	const byPID = 1
	if _, _, errno := syscall.Syscall6(syscall.SYS_WAITID, byPID, uintptr(child.Process.Pid), 0,
		syscall.WEXITED|syscall.WNOWAIT, 0, 0); errno != 0 {
		t.Fatal(errno)
	}
	if isAlive(child.Process.Pid) {
		t.Error("a process that has exited counts as alive")
	}
	if !isAlive(os.Getpid()) {
		t.Error("a running process does not count as alive")
	}
}
