//go:build !linux

package ctlsock

import (
	"net"
	"os"
)

// peerUID returns this process's own user ID, because peer credentials are not implemented on this
// platform. Only the mode of the socket file restricts access.
func peerUID(*net.UnixConn) (uid int, err error) { return os.Geteuid(), nil }
