package transport

import (
	"net"
	"syscall"
)

const (
	tcpNotSentLowat = 25        // TCP_NOTSENT_LOWAT, which package syscall does not name
	maxUnsent       = 128 << 10 // bytes
)

// limitUnsent bounds the bytes that wait in the kernel before they are sent. Urgent frames cannot
// overtake those bytes, and by default there can be megabytes of them. Bytes in flight are not limited.
func limitUnsent(c net.Conn) {
	tcp, ok := networkConn(c).(syscall.Conn)
	if !ok {
		return
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	// The connection also works without the option, so errors are ignored.
	_ = raw.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpNotSentLowat, maxUnsent)
	})
}
