package cluster

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// mustOpenStream opens a stream protocol connection as guest.
func mustOpenStream(t *testing.T, addr string) *streamtest.Client {
	t.Helper()
	socket, err := testkit.Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	c := &streamtest.Client{Conn: socket}
	if err := c.Open("guest", "guest", "/"); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestNewPartitionsHaveLeadersInMetadata asks immediately after the creation, as client libraries do. They
// fail if the response names no leader.
func TestNewPartitionsHaveLeadersInMetadata(t *testing.T) {
	testcluster.Run(t, testNewPartitionsHaveLeadersInMetadata)
}

func testNewPartitionsHaveLeadersInMetadata(t *testing.T) {
	c := mustOpenStream(t, startClusterWith(t, 3, streamConfig)[1].streamAddress())
	defer c.Close()
	partitions := []string{"s-0", "s-1", "s-2", "s-3", "s-4", "s-5"}
	if err := c.Call(streamtest.CreateSuperStream, "s", partitions, partitions, uint32(0)); err != nil {
		t.Fatal(err)
	}
	for _, name := range partitions {
		if leader, _, err := c.Members(name); leader == "" {
			t.Errorf("%s has no leader (error: %v)", name, err)
		}
	}
}

// balance forwards the connections of l to the nodes in turn, skipping those that refuse.
func balance(t *testing.T, l net.Listener, addrs []string) {
	var running sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); running.Wait() })
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // any error ends the connection
		_, _ = to.Close(), from.Close()
	}
	running.Go(func() {
		for turn := 0; ; {
			front, err := l.Accept()
			if err != nil {
				return
			}
			var back net.Conn
			for try := 0; back == nil && try < len(addrs); try, turn = try+1, turn+1 {
				back, _ = testkit.Dial(addrs[turn%len(addrs)]) // nil if the node is down
			}
			if back == nil {
				_ = front.Close()
				continue
			}
			running.Go(func() { forward(back, front) })
			running.Go(func() { forward(front, back) })
		}
	})
}

// TestStreamsBehindLoadBalancer uses only the load balancer's address. Every node publishes and delivers,
// before and after the node on which the stream was created has stopped.
func TestStreamsBehindLoadBalancer(t *testing.T) { testcluster.Run(t, testStreamsBehindLoadBalancer) }

func testStreamsBehindLoadBalancer(t *testing.T) {
	l := testcluster.Listen(t)
	addr := l.Addr().String()
	host, port, _ := strings.Cut(addr, ":")
	nodes := startClusterWith(t, 3, streamConfig+"stream.advertised_host = "+host+"\nstream.advertised_port = "+port+"\n")
	balance(t, l, []string{nodes[0].streamAddress(), nodes[1].streamAddress(), nodes[2].streamAddress()})
	c := mustOpenStream(t, addr)
	if err := c.Call(streamtest.Create, "s", uint32(0)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the stream has three replicas", func() bool {
		return len(nodes[0].queueInfo("s").Online) == 3
	})
	_ = c.Close()

	var confirmed []string
	round := func() {
		for range nodes {
			body := fmt.Sprintf("message %d.", len(confirmed))
			eventually(t, body+" is confirmed", func() bool { // a client reconnects and retries during a failover
				c := mustOpenStream(t, addr)
				defer c.Close()
				leader, replicas, err := c.Members("s")
				if err != nil || leader == "" {
					return false
				}
				if named := slices.Compact(append(replicas, leader, c.Advertised, addr)); len(named) != 1 {
					t.Fatalf("the client is directed to %q", named)
				}
				return c.Call(streamtest.DeclarePublisher, uint8(0), "", "s") == nil && c.Publish(body) == nil
			})
			confirmed = append(confirmed, body)
		}
		for range nodes {
			c := mustOpenStream(t, addr)
			err := c.Subscribe("s")
			for received := ""; err == nil && slices.ContainsFunc(confirmed, func(body string) bool {
				return !strings.Contains(received, body)
			}); {
				var chunk string
				chunk, err = c.Chunk()
				received += chunk
			}
			if _ = c.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	round()
	nodes[0].Stop()
	round()
}
