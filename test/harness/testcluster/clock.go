package testcluster

import (
	"sync/atomic"
	"time"
	"unsafe"
)

// offsetClock implements clocks.Clock in virtual time. Like a real clock that is set, it steps the wall time but not
// the monotonic reading.
type offsetClock struct{ offset *atomic.Int64 }

// timeFields is the layout of time.Time. Package time cannot build a value whose two readings differ, and a synctest
// bubble has no monotonic reading at all.
type timeFields struct {
	wall      uint64 // a flag for the monotonic reading, 33 bits of seconds since 1885, and 30 of nanoseconds
	monotonic int64
	location  *time.Location
}

func (c offsetClock) Now() time.Time {
	now := time.Now()
	wall := now.Add(time.Duration(c.offset.Load()))
	seconds := uint64(wall.Unix() - time.Date(1885, 1, 1, 0, 0, 0, 0, time.UTC).Unix())
	fields := timeFields{1<<63 | seconds<<30 | uint64(wall.Nanosecond()), now.UnixNano(), time.Local}
	return *(*time.Time)(unsafe.Pointer(&fields))
}

func (offsetClock) AfterFunc(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }
