// Package testsize selects how many seeds, rounds or messages a test uses.
//
// Tests run at one of three sizes: full without -short, short with -short, and smallest with -short and the
// race detector, which makes code about ten times slower. A smaller size must reach the same statements.
//
// This package is not part of Leveret's Go API; see package server.
package testsize

import "testing"

// Pick returns the value for the size of this run. Call it from a test, because it reads the flag -short.
func Pick[T any](full, short, shortRace T) T {
	switch {
	case !testing.Short():
		return full
	case race:
		return shortRace
	}
	return short
}

// Seeds returns how many seeds a simulation runs. A number requested on the command line takes precedence;
// 0 means that there is none. A short run with the race detector has at most two seeds.
func Seeds[T int | uint64](requested, full, short T) T {
	if requested != 0 {
		return requested
	}
	return Pick(full, short, min(short, 2))
}
