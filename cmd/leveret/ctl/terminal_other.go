//go:build !unix

package ctl

// isForegroundTerminal is isTerminal, because this system has no job control.
func isForegroundTerminal(stream any) bool { return isTerminal(stream) }
