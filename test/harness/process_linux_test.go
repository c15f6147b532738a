package harness

import (
	"io"
	"os/exec"
	"syscall"
	"testing"
)

func TestStopSignalWaitsForTheProcess(t *testing.T) {
	p, err := launch(exec.Command("sleep", "600"), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	signal := func(s syscall.Signal) {
		t.Helper()
		if err := p.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	defer func() {
		signal(syscall.SIGKILL)
		<-p.Done()
	}()
	for range 100 {
		signal(syscall.SIGSTOP)
		if state := statusField(p.PID(), "State"); state != "T (stopped)" {
			t.Fatalf("the state after SIGSTOP is %q", state)
		}
		signal(syscall.SIGSTOP) // stays pending, and must not block
		signal(syscall.SIGCONT)
	}
}
