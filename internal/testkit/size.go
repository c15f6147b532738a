package testkit

import "testing"

// Size selects how many rounds or messages a test uses: full without -short, short with -short, and shortRace with
// -short and the race detector, which makes code about ten times slower. A smaller size must reach the same
// statements. Call it from a test, because it reads the flag -short.
func Size[T any](full, short, shortRace T) T {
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
	return Size(full, short, min(short, 2))
}
