package frontend

import "syscall"

// HasInput reports whether the next Read is certain not to wait. It returns false if that is unknown, as with
// WebSocket.
func (s *Socket) HasInput() bool {
	switch {
	case s.ws != nil:
		return false
	case s.secure != nil: // a part of a record is not enough
		s.secure.filled = true
		s.hasFirst = s.hasFirst || s.secure.readArrived(s.first[:]) > 0
		return s.hasFirst
	}
	return kernelHasData(s.raw)
}

// kernelHasData reports whether a read of the system's socket would not wait. raw may be nil.
func kernelHasData(raw syscall.RawConn) (has bool) {
	if raw != nil {
		_ = raw.Control(func(fd uintptr) { has = readable(fd) }) // an error means that the socket is closed
	}
	return has
}
