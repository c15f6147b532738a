package testkit

import (
	"testing"

	"github.com/leveretmq/leveret/internal/freeport"
)

// ReservePort returns an unused TCP port that no other call, in any process, returns before t ends.
func ReservePort(t testing.TB) string {
	t.Helper()
	port, reservation, err := freeport.Reserve("")
	Check(t, err)
	t.Cleanup(func() { reservation.Close() })
	return port
}

// ReserveAddresses returns n loopback addresses with ports from ReservePort.
func ReserveAddresses(t testing.TB, n int) (addresses []string) {
	t.Helper()
	for range n {
		addresses = append(addresses, "127.0.0.1:"+ReservePort(t))
	}
	return addresses
}
