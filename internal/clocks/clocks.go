// Package clocks has the node's source of time, and a sleep that can be interrupted.
package clocks

import "time"

// Clock is the source of the times of messages, and of the timers that act on them. Tests substitute their own.
type Clock interface {
	// Now must include a monotonic reading, so that nothing expires early when the wall clock is changed.
	Now() time.Time
	// AfterFunc is like time.AfterFunc. stop reports whether it has prevented the call of f.
	AfterFunc(d time.Duration, f func()) (stop func() bool)
}

// System is the operating system's Clock.
type System struct{}

// Now calls time.Now.
func (System) Now() time.Time { return time.Now() }

// AfterFunc calls time.AfterFunc.
func (System) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return time.AfterFunc(d, f).Stop
}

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
