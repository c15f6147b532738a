package main

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

// processCPU returns the CPU time of a process in nanoseconds. /proc/PID/stat counts ticks of 10 ms,
// which is too coarse for an idle node.
func processCPU(pid int) (time.Duration, error) {
	return readClock(^pid<<3 | 2) // as clock_getcpuclockid(3) computes it
}

// threadCPU returns the CPU time of the calling thread.
func threadCPU() (time.Duration, error) {
	return readClock(3) // CLOCK_THREAD_CPUTIME_ID
}

func readClock(clock int) (time.Duration, error) {
	var t syscall.Timespec
	_, _, errno := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&t)), 0)
	if errno != 0 {
		return 0, os.NewSyscallError("clock_gettime", errno)
	}
	return time.Duration(t.Nano()), nil
}

func datasync(f *os.File) error { return syscall.Fdatasync(int(f.Fd())) }
