package ctl

import (
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestZombieIsNotAlive covers a node whose parent does not wait for it, such as `tail -f` as PID 1.
func TestZombieIsNotAlive(t *testing.T) {
	child := exec.Command("true")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = child.Wait() }()
	for limit := time.Now().Add(30 * time.Second); isAlive(child.Process.Pid); time.Sleep(pollInterval) {
		if time.Now().After(limit) {
			t.Fatal("a process that has exited counts as alive")
		}
	}
	if !isAlive(os.Getpid()) {
		t.Error("a running process does not count as alive")
	}
}
