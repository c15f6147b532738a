//go:build !linux

package server

import "net"

// setSystemOptions does nothing, because these options are supported only on Linux.
func setSystemOptions(*net.TCPConn, *Sockets) {}
