//go:build unix

package program

import (
	"os/exec"
	"syscall"
)

// startInNewSession detaches c from the terminal, so that closing the terminal does not kill it.
func startInNewSession(c *exec.Cmd) { c.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }
