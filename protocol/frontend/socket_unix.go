//go:build unix

package frontend

import "syscall"

const canPeek = true

// errReset is the error of a connection that the client has reset.
const errReset = syscall.ECONNRESET

// readable reports whether a read of fd would return immediately, with data, the end of the stream
// or an error. It has to peek, because the runtime's poller reports each readiness event only once.
func readable(fd uintptr) bool {
	var b [1]byte
	for {
		_, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		if err != syscall.EINTR {
			return err != syscall.EAGAIN && err != syscall.EWOULDBLOCK
		}
	}
}
