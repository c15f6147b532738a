package server_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
)

// start starts a node that is shut down when the test ends.
func start(t *testing.T, o server.Options) *server.Server {
	t.Helper()
	o.Protocol.SilentClose = time.Millisecond // do not delay failed logins
	return nodetest.Start(t, o)
}

// login connects and disconnects.
func login(url string) error {
	c, err := amqp091.Dial(url)
	if err == nil {
		err = c.Close()
	}
	return err
}

// TestNoListener checks that the node runs without an AMQP listener, as RabbitMQ can.
func TestNoListener(t *testing.T) {
	s := start(t, server.Options{AMQP: "none", HTTP: "127.0.0.1:0"})
	if s.Addr() != "" || s.URL() != "" || s.Addrs("amqp") != nil {
		t.Errorf("%q, %q, %q", s.Addr(), s.URL(), s.Addrs("amqp"))
	}
	apitest.Fetch(t, "http://"+s.HTTPAddr()+"/")
}

func TestFirstBoot(t *testing.T) {
	dir := t.TempDir()
	s := start(t, server.Options{DataDir: dir, FirstBoot: broker.FirstBoot{VHost: "apps", Users: []broker.FirstUser{
		{Name: "alice", Password: "s3cret", Tags: []string{"administrator"}, Configure: ".*", Write: ".*", Read: ".*"},
		{Name: "bob", Password: "b", Read: ".*"},
	}}})
	for _, c := range []struct {
		url  string
		want error
	}{
		{"amqp://alice:s3cret@" + s.Addr() + "/apps", nil},
		{"amqp://bob:b@" + s.Addr() + "/apps", nil},
		{"amqp://alice:s3cret@" + s.Addr() + "/", amqp091.ErrVhost}, // the default vhost was not created
		{"amqp://guest:guest@" + s.Addr() + "/apps", amqp091.ErrCredentials},
	} {
		if err := login(c.url); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.url, err, c.want)
		}
	}
	if err := s.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	// The second boot of the same directory changes nothing.
	s = start(t, server.Options{DataDir: dir})
	if err := login("amqp://alice:s3cret@" + s.Addr() + "/apps"); err != nil {
		t.Error(err)
	}
	if err := login(s.URL()); client.ReplyCode(err) != amqp091.AccessRefused {
		t.Errorf("guest: %v, want 403", err)
	}
}

// TestQueueType checks that queues declared without a type get the default queue type.
func TestQueueType(t *testing.T) {
	if _, err := server.Start(t.Context(),
		server.Options{VHosts: broker.VHostDefaults{QueueType: "none"}}); err == nil {
		t.Error("started with an unknown queue type")
	}
	ch := client.Open(t, start(t, server.Options{VHosts: broker.VHostDefaults{QueueType: "quorum"}}).URL())
	for _, args := range []amqp091.Table{nil, {"x-queue-type": "quorum"}} {
		ch.Declare("q", true, args)
	}
}

func TestSeveralListeners(t *testing.T) {
	for name, second := range map[string]string{"IPv4": "127.0.0.1:0", "IPv6": "[::1]:0"} {
		t.Run(name, func(t *testing.T) {
			if l, err := net.Listen("tcp", second); err == nil {
				l.Close()
			} else if name == "IPv6" {
				t.Skipf("this machine has no IPv6 loopback: %v", err)
			}
			s := start(t, server.Options{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}, {Addr: second}}})
			if addrs := s.Addrs("amqp"); len(addrs) != 2 || s.Addr() != addrs[0] {
				t.Fatalf("addresses %q, the first is %s", addrs, s.Addr())
			}
			for _, addr := range s.Addrs("amqp") {
				if err := login("amqp://guest:guest@" + addr + "/"); err != nil {
					t.Errorf("%s: %v", addr, err)
				}
			}
		})
	}
}

// TestPortInUseFailsStartup checks that a port in use fails Start, and that the other listeners are
// closed again.
func TestPortInUseFailsStartup(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	first, err := net.Listen("tcp", "127.0.0.1:0") // find a free port
	if err != nil {
		t.Fatal(err)
	}
	free := first.Addr().String()
	first.Close()
	if _, err := server.Start(t.Context(),
		server.Options{Listeners: []server.Listener{{Addr: free}, {Addr: taken.Addr().String()}}}); err == nil {
		t.Fatal("started on a port that is taken")
	}
	again, err := net.Listen("tcp", free)
	if err != nil {
		t.Fatalf("the first listener was left open: %v", err)
	}
	again.Close()
}

func TestServerProperties(t *testing.T) {
	s := start(t, server.Options{Version: "4.0.1", ClusterName: "the \"cluster\""})
	c, err := amqp091.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got := c.Properties["version"]; got != "4.0.1" {
		t.Errorf("version %v", got)
	}
	if got := c.Properties["cluster_name"]; got != "the \"cluster\"" {
		t.Errorf("cluster name %v", got)
	}
}

// TestProxy checks that the loopback-user restriction uses the client's address, not the load
// balancer's.
func TestProxy(t *testing.T) {
	s := start(t, server.Options{Sockets: server.Sockets{Proxy: true}})
	for from, want := range map[string]int{"127.0.0.1": 0, "10.0.0.1": amqp091.AccessRefused} {
		c, err := amqp091.DialConfig(s.URL(), amqp091.Config{Dial: func(network, addr string) (net.Conn, error) {
			c, err := net.Dial(network, addr)
			if err == nil {
				_, err = c.Write([]byte("PROXY TCP4 " + from + " 10.0.0.9 1 5672\r\n"))
			}
			return c, err
		}})
		if err == nil {
			err = c.Close()
		}
		if client.ReplyCode(err) != want || want == 0 && err != nil {
			t.Errorf("guest from %s: %v, want code %d", from, err, want)
		}
	}
}
