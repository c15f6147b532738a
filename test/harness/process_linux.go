package harness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// attributes puts the process in its own group, and makes the kernel kill it if the test process
// dies without stopping it.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// isStopping reports whether SIGSTOP is pending for a running process. If the process is already stopped, the signal
// stays pending until SIGCONT discards it.
func isStopping(pid int) bool {
	mask, _ := strconv.ParseUint(statusField(pid, "ShdPnd"), 16, 64) // 0 if the process does not exist
	return mask&(1<<(syscall.SIGSTOP-1)) != 0 && !strings.Contains(statusField(pid, "State"), "stop")
}

// statusField returns a value of /proc/PID/status, or "" if the process does not exist.
func statusField(pid int, name string) string {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "\n"+name+":\t")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}
