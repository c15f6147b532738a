package server_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testport"
	"github.com/leveretmq/leveret/server"
)

// nodeNames are the names of the nodes that startCluster starts.
var nodeNames = []string{"n0@127.0.0.1", "n1@127.0.0.1", "n2@127.0.0.1"}

// startCluster starts nodes that have the same list of seeds.
func startCluster(t *testing.T, n int) []*server.Server {
	t.Helper()
	seeds := testport.Addresses(t, n)
	nodes := make([]*server.Server, n)
	done := make(chan int)
	for i := range nodes {
		go func() {
			defer func() { done <- i }()
			nodes[i] = start(t, server.Options{DataDir: t.TempDir(), NodeName: nodeNames[i], HTTP: "127.0.0.1:0",
				Logger:  slog.New(slog.NewTextHandler(t.Output(), nil)).With("node", i),
				Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")}})
		}()
	}
	for range nodes {
		<-done
	}
	return nodes
}

// dialNode opens a connection and a channel.
func dialNode(t *testing.T, n *server.Server) (*client.Connection, *client.Channel) {
	t.Helper()
	c, err := client.Dial(n.URL())
	if err != nil {
		t.Fatal(err)
	}
	ch, err := c.Channel()
	if err != nil {
		t.Fatal(err)
	}
	return c, ch
}

// TestQueuesAreSharedAcrossNodes declares a queue on one node, publishes on the second and consumes
// on the third. It also checks that an exclusive queue is locked on all nodes until its connection
// closes.
func TestQueuesAreSharedAcrossNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	var connections []*client.Connection
	var channels []*client.Channel
	for _, n := range nodes {
		c, ch := dialNode(t, n)
		connections, channels = append(connections, c), append(channels, ch)
	}
	if _, err := channels[0].QueueDeclare("q", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	if err := channels[1].Confirm(false); err != nil {
		t.Fatal(err)
	}
	sent, err := channels[1].PublishWithDeferredConfirmWithContext(t.Context(), "", "q", true, false,
		client.Publishing{Body: []byte("hello")})
	if err != nil || !sent.Wait() {
		t.Fatal("the message was not confirmed", err)
	}
	got, err := channels[2].Consume("q", "", false, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	d := <-got
	if string(d.Body) != "hello" {
		t.Fatalf("got %q", d.Body)
	}
	if err := d.Ack(false); err != nil {
		t.Fatal(err)
	}
	if _, err := channels[0].QueueDeclare("mine", false, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	_, err = channels[1].QueueDeclarePassive("mine", false, false, true, false, nil)
	if e := new(client.Error); !errors.As(err, &e) || e.Code != client.ResourceLocked {
		t.Fatalf("the exclusive queue of another node: %v", err)
	}
	if err := connections[0].Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := channels[2].QueueDeclare("mine", false, false, true, false, nil); err != nil {
		t.Errorf("the exclusive queue has outlived its connection: %v", err)
	}
}

// TestMemberRefusesToStartStandalone checks that a member does not start without its cluster
// configuration, because its definitions would diverge from those of the other nodes.
func TestMemberRefusesToStartStandalone(t *testing.T) {
	o := server.Options{DataDir: t.TempDir(), NodeName: "n@127.0.0.1",
		Cluster: server.Cluster{Listen: "127.0.0.1:0", Secret: []byte("secret")}}
	s, err := server.Start(t.Context(), o)
	if err == nil {
		err = s.Shutdown(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	o.Cluster = server.Cluster{}
	if _, err := server.Start(t.Context(), o); err == nil ||
		!strings.Contains(err.Error(), "belongs to a cluster node") {
		t.Fatal("want an error when a member starts as a standalone node, got", err)
	}
}

// TestHistoryPrecedesBindOk checks that a new binding's queue has the history when the bind
// returns, whichever nodes the client, the queue and the leader of the state queue are on.
func TestHistoryPrecedesBindOk(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nodes := startCluster(t, 2)
	var channels [2]*client.Channel
	for i := range channels {
		_, channels[i] = dialNode(t, nodes[i])
	}
	must(channels[0].ExchangeDeclare("h", "x-recent-history", true, false, false, false, nil))
	must(channels[0].Confirm(false))
	sent, err := channels[0].PublishWithDeferredConfirmWithContext(t.Context(), "h", "", false, false,
		client.Publishing{})
	if err != nil || !sent.Wait() {
		t.Fatal("the message was not confirmed", err)
	}
	for i := range 40 {
		home, binder, name := channels[i%2], channels[i/2%2], fmt.Sprint("q", i)
		_, err := home.QueueDeclare(name, true, false, false, false, nil)
		must(err)
		must(binder.QueueBind(name, "", "h", false, nil))
		if _, found, err := home.Get(name, true); !found {
			t.Fatalf("queue %s is empty after the bind (error: %v)", name, err)
		}
	}
}
