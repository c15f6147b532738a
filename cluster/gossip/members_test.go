package gossip_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/cluster/gossip"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// node is a member of an in-memory cluster.
type node struct {
	transport *transport.Transport
	members   *gossip.Members

	mu     sync.Mutex // guards events
	events []string
}

func start(t *testing.T, network *transporttest.Net, cluster, name string, incarnation uint64, address string) *node {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	n := &node{}
	var err error
	n.transport, err = transport.Open(transport.Options{Name: name, Address: address, Incarnation: incarnation,
		Secret: []byte("secret"), Logger: quiet,
		Listener: network.Listen(address), Dial: network.Dialer(address)})
	if err != nil {
		t.Fatal(err)
	}
	if err = n.transport.Join(cluster, uint32(incarnation)); err != nil {
		t.Fatal(err)
	}
	n.members, err = gossip.Open(gossip.Options{Transport: n.transport, Logger: quiet,
		OnChange: func(m gossip.Member, alive bool) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.events = append(n.events, fmt.Sprint(m.Name, m.Incarnation, " ", alive))
		}})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *node) close() {
	n.members.Close()
	n.transport.Close()
}

// crash closes the Transport first, so that no other node receives the leave message.
func (n *node) crash() {
	n.transport.Close()
	n.members.Close()
}

// expectMembers checks the names, incarnations and addresses of the members that n knows.
func (n *node) expectMembers(t *testing.T, want string) {
	t.Helper()
	var got []string
	for _, m := range n.members.List() {
		if m.NodeID != uint32(m.Incarnation) || m.MinProtocol != transport.MinProtocol ||
			m.MaxProtocol != transport.MaxProtocol {
			t.Errorf("%+v", m)
		}
		got = append(got, fmt.Sprint(m.Name, m.Incarnation, "@", m.Address))
	}
	if s := strings.Join(got, " "); s != want {
		t.Errorf("got members %q, want %q", s, want)
	}
}

// expectEvents checks the OnChange calls since the last check, in any order.
func (n *node) expectEvents(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	slices.Sort(n.events)
	if !slices.Equal(n.events, want) {
		t.Errorf("got events %q, want %q", n.events, want)
	}
	n.events = nil
}

// Three nodes find each other. Then one leaves, and one crashes and restarts at another address.
func TestJoinLeaveAndCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(func() time.Duration { return time.Millisecond })
		a := start(t, network, "one", "a", 1, "host-a:1")
		b := start(t, network, "one", "b", 2, "host-b:1")
		c := start(t, network, "one", "c", 3, "host-c:1")
		defer a.close()
		for _, n := range []*node{b, c} {
			if err := n.members.Join("nowhere:1", "host-a:1"); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		for _, n := range []*node{a, b, c} {
			n.expectMembers(t, "a1@host-a:1 b2@host-b:1 c3@host-c:1")
			n.expectEvents(t, "a1 true", "b2 true", "c3 true")
		}
		b.close()
		time.Sleep(2 * time.Second)
		a.expectMembers(t, "a1@host-a:1 c3@host-c:1")
		a.expectEvents(t, "b2 false")
		c.crash()
		time.Sleep(10 * time.Second)
		a.expectMembers(t, "a1@host-a:1")
		a.expectEvents(t, "c3 false")
		c = start(t, network, "one", "c", 4, "host-d:1")
		defer c.close()
		if err := c.members.Join("host-a:1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		a.expectMembers(t, "a1@host-a:1 c4@host-d:1")
		a.expectEvents(t, "c4 true")
	})
}

// A partition splits the members, and they find each other again when it heals.
func TestMembersRejoinAfterPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		a, b := start(t, network, "one", "a", 1, "a"), start(t, network, "one", "b", 2, "b")
		defer a.close()
		defer b.close()
		if err := b.members.Join("a"); err != nil {
			t.Fatal(err)
		}
		for _, partitioned := range []bool{true, false} {
			network.Partition("a", "b", partitioned)
			network.Partition("b", "a", partitioned)
			time.Sleep(25 * time.Second)
			if partitioned {
				a.expectMembers(t, "a1@a")
				b.expectMembers(t, "b2@b")
			} else {
				a.expectMembers(t, "a1@a b2@b")
				b.expectMembers(t, "a1@a b2@b")
			}
		}
	})
}

// memberlist updates its nodes in place for every alive message. The race detector fails this test
// if List reads those nodes.
func TestListDuringAliveMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := start(t, transporttest.New(nil), "one", "a", 1, "a")
		defer a.close()
		for range 100 {
			var both sync.WaitGroup
			both.Go(func() {
				if err := a.members.Announce(); err != nil {
					t.Error(err)
				}
			})
			both.Go(func() { a.expectMembers(t, "a1@a") })
			both.Wait()
		}
	})
}

// Nodes of different clusters do not add each other.
func TestOtherClusterIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		a, b := start(t, network, "one", "a", 1, "a"), start(t, network, "two", "b", 2, "b")
		defer a.close()
		defer b.close()
		if err := b.members.Join("a"); err == nil {
			t.Error("a node of another cluster has joined")
		}
		time.Sleep(time.Minute)
		a.expectMembers(t, "a1@a")
		b.expectMembers(t, "b2@b")
	})
}

// A Transport can be reused for new Members after the previous ones were closed.
func TestReopenOnSameTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		a, b := start(t, network, "one", "a", 1, "a"), start(t, network, "one", "b", 2, "b")
		defer a.close()
		defer b.close()
		if err := a.members.Close(); err != nil {
			t.Fatal(err)
		}
		var err error
		if a.members, err = gossip.Open(gossip.Options{Transport: a.transport,
			Logger: slog.New(slog.DiscardHandler)}); err != nil {
			t.Fatal(err)
		}
		if err = b.members.Join("a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		a.expectMembers(t, "a1@a b2@b")
	})
}

// Open's error names what the Transport lacks.
func TestOpenValidatesTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := transporttest.New(nil)
		for _, c := range []struct{ cluster, address, err string }{
			{"", "a", "belongs to a cluster"},
			{"one", "", "needs an address"},
			{strings.Repeat("x", 255), strings.Repeat("y", 255), "too long"},
		} {
			tr, err := transport.Open(transport.Options{Name: "a", Address: c.address, Secret: []byte("secret"),
				Listener: network.Listen("a")})
			if err != nil {
				t.Fatal(err)
			}
			if c.cluster != "" {
				if err = tr.Join(c.cluster, 1); err != nil {
					t.Fatal(err)
				}
			}
			if _, err = gossip.Open(gossip.Options{Transport: tr}); err == nil ||
				!strings.Contains(err.Error(), c.err) {
				t.Errorf("%.20q, %.20q: %v", c.cluster, c.address, err)
			}
			tr.Close()
		}
	})
}
