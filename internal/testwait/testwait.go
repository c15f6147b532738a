// Package testwait lets a test wait for a condition that has no event to wait on.
//
// This package is not part of Leveret's Go API; see package server.
package testwait

import (
	"testing"
	"time"
)

// Limit is how long a test waits for something that must happen. It only detects a hang, so it is long
// enough for an overloaded machine. A test of a deadline uses virtual time instead.
const Limit = time.Minute

// Eventually polls condition until it is true, and ends the test if that takes longer than Limit. In a
// testing/synctest bubble it waits in virtual time.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for start := time.Now(); !condition(); {
		waited := time.Since(start)
		if waited > Limit {
			t.Fatalf("timed out after %v waiting for: %s", Limit, what)
		}
		// The pause grows, so that a short wait ends promptly and a long one uses little CPU.
		time.Sleep(min(time.Millisecond+waited/10, 50*time.Millisecond))
	}
}
