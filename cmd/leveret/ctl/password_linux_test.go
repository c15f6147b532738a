package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/leveretmq/leveret/internal/testkit"
)

// terminal opens a pseudoterminal (pts(4)). The test types on master, and the command uses slave.
func terminal(t *testing.T) (master, slave *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { master.Close() })
	fd := int(master.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		slave, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { slave.Close() })
	return master, slave
}

// echoes reports whether a terminal echoes its input.
func echoes(t *testing.T, program *os.File) bool {
	t.Helper()
	state, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return state.Lflag&unix.ECHO != 0
}

func TestPasswordIsNotEchoed(t *testing.T) {
	n := &fakeNode{responses: map[string]string{"PUT /api/users/carl": "204 "}}
	dir := n.serve(t)
	master, program := terminal(t)
	done := make(chan error, 1)
	go func() {
		for _, c := range Commands(func(bool) NodeLocation {
			return NodeLocation{Socket: filepath.Join(dir,
				"ctl.sock")}
		}) {
			if c.Name() == "ctl" {
				c.SetIn(program)
				c.SetArgs([]string{"-q", "add_user", "carl"})
				done <- c.Execute()
			}
		}
	}()
	testkit.Eventually(t, "echo is disabled", func() bool { return !echoes(t, program) })
	if _, err := master.WriteString("s3cret\n"); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if last := n.requests[len(n.requests)-1]; !strings.Contains(last, `"password":"s3cret"`) {
		t.Errorf("last request: %s", last)
	}
	if !echoes(t, program) {
		t.Error("echo was not restored")
	}
	seen := make([]byte, 100)
	if _, err := program.WriteString("end"); err != nil {
		t.Fatal(err)
	}
	if k, err := master.Read(seen); err != nil || strings.Contains(string(seen[:k]), "s3cret") {
		t.Errorf("the terminal shows %q: %v", seen[:k], err)
	}
}
