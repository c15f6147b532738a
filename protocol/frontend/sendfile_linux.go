package frontend

import "syscall"

const hasSendfile = true

// trySendFile writes as much of header and of the file as the socket accepts without blocking, and returns the number
// of bytes. It ignores errors, which the caller meets when it reads and writes the rest.
func trySendFile(socket syscall.Conn, header []byte, file syscall.Conn, ranges []FileRange) (n int) {
	to, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	from, err := file.SyscallConn()
	if err != nil {
		return 0
	}
	_ = from.Control(func(in uintptr) {
		_ = to.Write(func(out uintptr) bool {
			n = sendRanges(int(out), header, int(in), ranges)
			return true
		})
	})
	return n
}

func sendRanges(socket int, header []byte, file int, ranges []FileRange) int {
	// Without the cork, each range would end with a short packet of its own.
	if len(ranges) > 1 && syscall.SetsockoptInt(socket, syscall.IPPROTO_TCP, syscall.TCP_CORK, 1) == nil {
		defer syscall.SetsockoptInt(socket, syscall.IPPROTO_TCP, syscall.TCP_CORK, 0)
	}
	n, _ := syscall.SendmsgN(socket, header, nil, nil, syscall.MSG_MORE)
	for complete := n == len(header); complete && len(ranges) > 0; ranges = ranges[1:] {
		r := ranges[0]
		sent, _ := syscall.Sendfile(socket, file, &r.At, r.Size)
		n, complete = n+max(sent, 0), sent == r.Size
	}
	return n
}
