package server_test

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/streamtest"
	"github.com/leveretmq/leveret/server"
)

// startStreamCluster starts three nodes with the same stream options.
func startStreamCluster(t *testing.T, o server.Stream) []*server.Server {
	t.Helper()
	options := seededOptions(t, 3, server.Balancing{})
	for i := range options {
		options[i].Stream = o
	}
	return startTogether(t, options)
}

// TestStreamMetadataNamesReachableNodes checks that clients are directed only to nodes that accept
// stream connections.
func TestStreamMetadataNamesReachableNodes(t *testing.T) {
	nodes := startStreamCluster(t, server.Stream{Listeners: anyLoopbackPort})
	c := mustOpenStream(t, nodes[0].StreamAddr())
	defer c.Close()
	if err := c.Call(streamtest.Create, "s", uint32(0)); err != nil {
		t.Fatal(err)
	}
	awaitMembers := func(when string, want ...*server.Server) {
		t.Helper()
		var addrs []string
		for _, n := range want {
			addrs = append(addrs, n.StreamAddr())
		}
		slices.Sort(addrs)
		await(t, "the metadata is right "+when, func() bool {
			leader, replicas, _ := c.Members("s") // fails while there is no leader
			return slices.Equal(slices.Compact(slices.Sorted(slices.Values(append(replicas, leader)))), addrs)
		})
	}
	awaitMembers("at first", nodes...)
	nodes[1].DisableStream()
	awaitMembers("after DisableStream", nodes[0], nodes[2])
	if err := nodes[1].EnableStream(t.Context()); err != nil {
		t.Fatal(err)
	}
	nodes[2].SuspendListeners()
	awaitMembers("after SuspendListeners", nodes[0], nodes[1])
	if err := cmp.Or(nodes[2].ResumeListeners(t.Context()), nodes[1].Shutdown(t.Context())); err != nil {
		t.Fatal(err)
	}
	awaitMembers("after a node has stopped", nodes[0], nodes[2])
}

// TestNewPartitionsHaveLeadersInMetadata asks immediately after the creation, as client libraries do. They
// fail if the response names no leader.
func TestNewPartitionsHaveLeadersInMetadata(t *testing.T) {
	c := mustOpenStream(t, startStreamCluster(t, server.Stream{Listeners: anyLoopbackPort})[1].StreamAddr())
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
				back, _ = net.Dial("tcp", addrs[turn%len(addrs)]) // nil if the node is down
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
func TestStreamsBehindLoadBalancer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	port, _ := strconv.Atoi(portOf(addr))
	nodes := startStreamCluster(t, server.Stream{Listeners: anyLoopbackPort, AdvertisedPort: port})
	balance(t, l, []string{nodes[0].StreamAddr(), nodes[1].StreamAddr(), nodes[2].StreamAddr()})
	c := mustOpenStream(t, addr)
	if err := c.Call(streamtest.Create, "s", uint32(0)); err != nil {
		t.Fatal(err)
	}
	await(t, "the stream has three replicas", func() bool {
		return len(getJSON[struct{ Online []string }](t, nodes[0], "/api/queues/%2F/s").Online) == 3
	})
	_ = c.Close()

	var confirmed []string
	round := func() {
		for range nodes {
			body := fmt.Sprintf("message %d.", len(confirmed))
			await(t, body+" is confirmed", func() bool { // a client reconnects and retries during a failover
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
	if err := nodes[0].Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	round()
}
