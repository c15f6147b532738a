// Package clocks has the node's source of time, and a sleep that can be interrupted.
package clocks

import "time"

// Sleep waits for d on the system clock, or until stop is closed. It reports whether the caller should continue, which
// is when stop is still open.
func Sleep(d time.Duration, stop <-chan struct{}) bool {
	select {
	case <-time.After(d):
	case <-stop:
	}
	select {
	case <-stop: // also if both were ready, as after a sleep of 0
		return false
	default:
		return true
	}
}
