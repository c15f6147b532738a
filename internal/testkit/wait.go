package testkit

import (
	"testing"
	"time"
)

// WaitLimit is how long a test waits for something that must happen. It only detects a hang, so it is long
// enough for an overloaded machine. A test of a deadline uses virtual time instead.
const WaitLimit = time.Minute

// Eventually polls condition until it is true, and ends the test if that takes longer than WaitLimit. In a
// testing/synctest bubble it waits in virtual time.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	if !poll(condition) {
		t.Fatalf("timed out after %v waiting for: %s", WaitLimit, what)
	}
}

// Await polls get until it returns a value that is wanted, and returns that value. It waits like Eventually, and
// reports the last value after a timeout.
func Await[T any](t testing.TB, what string, get func() T, wanted func(T) bool) (last T) {
	t.Helper()
	if !poll(func() bool { last = get(); return wanted(last) }) {
		t.Fatalf("timed out after %v waiting for: %s; got %+v", WaitLimit, what, last)
	}
	return last
}

func poll(condition func() bool) bool {
	for start := time.Now(); !condition(); {
		waited := time.Since(start)
		if waited > WaitLimit {
			return false
		}
		// The pause grows, so that a short wait ends promptly and a long one uses little CPU.
		time.Sleep(min(2*time.Millisecond+waited/3, 500*time.Millisecond))
	}
	return true
}
