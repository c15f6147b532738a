package testkit

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/hostnet"
)

// latency is the delay of every write to a socket. Without it, a busy client would keep time from advancing.
const latency = 500 * time.Microsecond

// servers is the network of the running test's servers, or nil. It changes only between tests.
var servers hostnet.Network

// RunVirtual runs a test of embedded nodes in virtual time, on one simulated machine with the address 127.0.0.1. The
// test must call neither t.Run nor t.Parallel, and its clients connect with Dial. TestMain must have called
// iolock.Simulate. A test that needs only clients, HTTP and the CLI tools uses test/harness/testcluster instead.
func RunVirtual(t *testing.T, test func(*testing.T)) {
	RunVirtualOn(t, []string{"127.0.0.1"}, func(t *testing.T, network *transporttest.Net) {
		servers = network.Host("127.0.0.1")
		t.Cleanup(func() { servers = nil })
		test(t)
	})
}

// RunVirtualOn is like RunVirtual, for a test that adds machines to the network. The clients have the given addresses.
func RunVirtualOn(t *testing.T, clientIPs []string, test func(*testing.T, *transporttest.Net)) {
	watchdog := startWatchdog(t.Name())
	defer watchdog.stop()
	synctest.Test(t, func(t *testing.T) {
		// A bubble begins in 2000, and the message store cannot represent due times before 2020.
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
		watchdog.observe(t)
		network := transporttest.New(func() time.Duration { return latency })
		clients := network.Host(clientIPs...)
		clients.Unbounded = true
		UseNetwork(t, clients)
		t.Cleanup(func() {
			clients.Close()
			time.Sleep(2 * time.Minute) // a goroutine that outlasts this has leaked, and fails the test
		})
		test(t, network)
	})
}

// RunVirtualCase is like RunVirtual, for a subtest.
func RunVirtualCase(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { RunVirtual(t, test) })
}

// ServerNetwork returns the value for a node's option Trial.Network. It is nil outside of RunVirtual.
func ServerNetwork() hostnet.Network { return servers }

// Listen opens a free port until the test ends.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	if servers == nil {
		t.Fatal("the test must run inside testkit.RunVirtual")
	}
	l, err := servers.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // cannot fail
	return l
}

// FreeAddress returns an address that refuses connections until the test listens on it.
func FreeAddress(t testing.TB) string {
	t.Helper()
	l := Listen(t)
	defer l.Close()
	return l.Addr().String()
}
