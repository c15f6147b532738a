package testkit

import (
	"math/rand/v2"
	"net"
	"strconv"
	"testing"
)

// blockedPort is the only port in the range of ReservePort that browsers and the fetch of Node.js refuse to connect to.
const blockedPort = "10080"

// ReservePort returns an unused TCP port that no other call, in any process, returns before t ends.
//
// The port is below the ephemeral range. Otherwise a client that reconnects while the broker is down
// could be assigned the broker's port, or even connect to itself.
func ReservePort(t testing.TB) string {
	t.Helper()
	for range 200 {
		if port := strconv.Itoa(10000 + rand.IntN(20000)); port != blockedPort && tryReserve(t, port) {
			return port
		}
	}
	t.Fatal("no free port found in 200 tries")
	return ""
}

// ReserveAddresses returns n loopback addresses with ports from ReservePort.
func ReserveAddresses(t testing.TB, n int) (addresses []string) {
	t.Helper()
	for range n {
		addresses = append(addresses, "127.0.0.1:"+ReservePort(t))
	}
	return addresses
}

// tryReserve uses the UDP port of the same number as a lock, which leaves the TCP port to the broker.
func tryReserve(t testing.TB, port string) bool {
	lock, err := net.ListenPacket("udp", "127.0.0.1:"+port)
	if err != nil {
		return false
	}
	l, err := net.Listen("tcp", ":"+port)
	if err != nil {
		lock.Close()
		return false
	}
	l.Close()
	t.Cleanup(func() { lock.Close() })
	return true
}
