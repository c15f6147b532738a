//go:build !linux

package main

import (
	"errors"
	"os"
	"time"
)

func processCPU(int) (time.Duration, error) {
	return 0, errors.New("the CPU time of a process can be measured on Linux only")
}

func threadCPU() (time.Duration, error) { return processCPU(0) }

func datasync(f *os.File) error { return f.Sync() }
