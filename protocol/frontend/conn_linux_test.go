package frontend

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSkipDelayedAck(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	c := &Conn{in: newSocket(nc, nil), out: &Writer{}}
	for i, step := range []struct {
		writes uint64
		quick  int
	}{{0, 0}, {1, 1}, {1, 0}, {3, 1}} {
		c.out.writes = step.writes
		var quick int
		_ = rawConn(nc).Control(func(fd uintptr) { // an error leaves quick at 0
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0)
			c.SkipDelayedAck()
			quick, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK)
		})
		if err != nil || quick != step.quick {
			t.Errorf("step %d: TCP_QUICKACK is %d, want %d; error %v", i, quick, step.quick, err)
		}
	}
}
