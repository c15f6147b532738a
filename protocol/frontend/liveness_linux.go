package frontend

import (
	"io"
	"time"

	"golang.org/x/sys/unix"
)

// heartbeatWindow is a TCP receive window, in bytes, that certainly fits a client's heartbeats.
const heartbeatWindow = 16 << 10

// checkClient returns an error if the client has closed the socket or died. It needs no read, so it
// works while the reader has stopped reading. timeout is how long the client may be silent; 0 means
// forever. There are four cases:
//
//   - The client has closed the socket, and all its data has arrived. The error is io.EOF.
//   - The client has closed the socket, but the rest of its data cannot arrive until the server
//     reads. Its kernel responds to the next heartbeat with a reset.
//   - The client's machine is down, so the server's heartbeats are not acknowledged.
//   - The client hangs: the window has space for its heartbeats, but none has arrived.
func (s *Socket) checkClient(timeout time.Duration) error {
	raw := rawConn(s.nc)
	if raw == nil {
		return nil
	}
	var err error
	if closed := raw.Control(func(fd uintptr) { err = checkFD(int(fd), timeout) }); closed != nil {
		return closed
	}
	return err
}

func checkFD(fd int, timeout time.Duration) error {
	p := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
	if n, err := unix.Poll(p, 0); err == nil && n > 0 {
		if p[0].Revents&unix.POLLERR != 0 {
			return unix.ECONNRESET
		}
		return io.EOF
	}
	// A Unix socket has no TCP_INFO, but its client cannot be on a machine that is down either.
	i, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || timeout == 0 {
		return nil
	}
	expired := func(ms uint32) bool { return time.Duration(ms)*time.Millisecond > timeout }
	if i.Unacked > 0 && expired(i.Last_ack_recv) || i.Rcv_wnd >= heartbeatWindow && expired(i.Last_data_recv) {
		return ErrNoHeartbeat
	}
	return nil
}

// bytesAcked returns how many bytes the client's kernel has acknowledged, or 0 if that is unknown.
// The number stops growing when the client does not read.
func (s *Socket) bytesAcked() (n uint64) {
	if raw := rawConn(s.nc); raw != nil {
		_ = raw.Control(func(fd uintptr) { // an error means that the socket is closed
			if i, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				n = i.Bytes_acked
			}
		})
	}
	return n
}

// sendAck makes the kernel send the TCP acknowledgement that it is delaying.
func (s *Socket) sendAck() {
	if raw := rawConn(s.nc); raw != nil {
		_ = raw.Control(func(fd uintptr) { // an error means that the socket is closed, or not TCP
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1)
		})
	}
}
