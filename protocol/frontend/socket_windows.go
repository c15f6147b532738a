package frontend

import (
	"syscall"
	"unsafe"
)

// canPeek is false because Go uses completion ports on Windows, so a reader cannot wait for data
// without a buffer.
const canPeek = false

// errReset is the error of a connection that the client has reset. Windows has its own numbers for
// socket errors.
const errReset = syscall.Errno(10054) // WSAECONNRESET

// readable reports whether fd has unread bytes.
func readable(fd uintptr) bool {
	const fionread = 0x4004667f
	var unread, size uint32
	err := syscall.WSAIoctl(syscall.Handle(fd), fionread, nil, 0, (*byte)(unsafe.Pointer(&unread)), 4, &size, nil, 0)
	return err == nil && unread > 0
}
