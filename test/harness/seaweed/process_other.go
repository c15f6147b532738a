//go:build !linux

package seaweed

import "syscall"

func attributes() *syscall.SysProcAttr { return nil }
