package server

import (
	"math"
	"net"
	"syscall"
)

// tcpUserTimeout is TCP_USER_TIMEOUT, which package syscall lacks on some architectures.
const tcpUserTimeout = 0x12

// setSystemOptions sets the options that package net does not offer. It ignores errors, because a
// socket accepts only one of the two options for the type of service.
func setSystemOptions(c *net.TCPConn, o *Sockets) {
	raw, err := c.SyscallConn()
	if err != nil || o.SendTimeout == 0 && o.TOS == 0 && o.Priority == 0 && !o.DontRoute {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		set := func(level, option, value int) {
			if value != 0 {
				_ = syscall.SetsockoptInt(int(fd), level, option, value)
			}
		}
		set(syscall.IPPROTO_TCP, tcpUserTimeout, int(min(o.SendTimeout.Milliseconds(), math.MaxInt32)))
		set(syscall.IPPROTO_IP, syscall.IP_TOS, o.TOS) // changes the priority too, so it comes first
		set(syscall.IPPROTO_IPV6, syscall.IPV6_TCLASS, o.TOS)
		set(syscall.SOL_SOCKET, syscall.SO_PRIORITY, o.Priority)
		if o.DontRoute {
			set(syscall.SOL_SOCKET, syscall.SO_DONTROUTE, 1)
		}
	})
}
