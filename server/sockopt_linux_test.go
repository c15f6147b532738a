package server

import (
	"net"
	"syscall"
	"testing"
	"time"
)

func TestSystemSocketOptions(t *testing.T) {
	s := newServer(Options{})
	l, err := s.listenForClients(t.Context(), "127.0.0.1:0",
		Sockets{SendTimeout: 15 * time.Second, TOS: 0x20, Priority: 3, DontRoute: true}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	f, err := c.(*net.TCPConn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for name, o := range map[string][3]int{
		"send timeout": {syscall.IPPROTO_TCP, tcpUserTimeout, 15000}, "TOS": {syscall.IPPROTO_IP, syscall.IP_TOS, 0x20},
		"priority": {syscall.SOL_SOCKET, syscall.SO_PRIORITY, 3}, "dontroute": {syscall.SOL_SOCKET, syscall.SO_DONTROUTE, 1},
	} {
		if got, err := syscall.GetsockoptInt(int(f.Fd()), o[0], o[1]); got != o[2] {
			t.Errorf("%s is %d (%v), want %d", name, got, err, o[2])
		}
	}
}
