// Package freeport reserves TCP ports for test servers that must keep their address across a restart.
package freeport

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
)

// blockedPort is the only port in the range of Reserve that browsers and the fetch of Node.js refuse to connect to.
const blockedPort = "10080"

// Reserve returns a TCP port that is unused on host, and that no other call, in any process, returns before the
// reservation is closed.
//
// The port is below the ephemeral range. Otherwise a client that reconnects while the broker is down
// could be assigned the broker's port, or even connect to itself.
func Reserve(host string) (port string, reservation io.Closer, err error) {
	for range 200 {
		if port = strconv.Itoa(10000 + rand.IntN(20000)); port == blockedPort {
			continue
		}
		if reservation, err = reserve(host, port); err == nil {
			return port, reservation, nil
		}
	}
	return "", nil, errors.Join(errors.New("no free port found in 200 tries"), err)
}

// reserve uses the UDP port of the same number as a lock, which leaves the TCP port to the broker.
func reserve(host, port string) (io.Closer, error) {
	lock, err := net.ListenPacket("udp", "127.0.0.1:"+port)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", net.JoinHostPort(host, port))
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, l.Close()
}
