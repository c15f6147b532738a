//go:build !linux

package frontend

import "syscall"

const hasSendfile = false

func trySendFile(syscall.Conn, []byte, syscall.Conn, []FileRange) int { return 0 }
