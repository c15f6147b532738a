package seaweed

import "syscall"

// attributes makes the kernel kill the server if the test process dies without stopping it.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
