package server_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
)

// members returns the cluster members that a node lists, and whether each is running.
func members(t *testing.T, o server.Options) map[string]bool {
	t.Helper()
	_, body := fetch(t, apiClient, "GET", "http://"+o.HTTP+"/api/nodes?columns=name,running", true, nil)
	var rows []nodeRow
	if err := json.Unmarshal([]byte(body), &rows); err != nil {
		t.Fatal(err)
	}
	all := map[string]bool{}
	for _, row := range rows {
		all[row.Name] = row.Running
	}
	return all
}

func stop(t *testing.T, s *server.Server) {
	t.Helper()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestJoinAndLeaveCluster(t *testing.T) { testkit.RunVirtual(t, testJoinAndLeaveCluster) }

func testJoinAndLeaveCluster(t *testing.T) {
	first, address := clusterNodeOptions(t, "a")
	second, _ := clusterNodeOptions(t, "b")
	a := start(t, first)
	if err := join(t, second, address); err != nil {
		t.Fatal(err)
	}
	if err := join(t, second, address); err != nil {
		t.Error("joining the same cluster again failed:", err)
	}
	if err := join(t, second, "127.0.0.1:1"); err == nil {
		t.Error("joining a second cluster succeeded")
	}
	b := start(t, second)
	for _, o := range []server.Options{first, second} {
		if got := members(t, o); len(got) != 2 || !got["a@127.0.0.1"] || !got["b@127.0.0.1"] {
			t.Errorf("%s lists the members %v", o.NodeName, got)
		}
	}
	stop(t, b)
	if got := members(t, first); len(got) != 2 || got["b@127.0.0.1"] {
		t.Error("the stopped node is shown as", got)
	}
	if err := server.LeaveCluster(t.Context(), second); err != nil {
		t.Fatal(err)
	}
	if got := members(t, first); len(got) != 1 {
		t.Error("the node is still listed after leaving:", got)
	}
	if err := a.ForgetNode(t.Context(), "b@127.0.0.1"); !errors.Is(err, broker.ErrNoNode) {
		t.Error(err)
	}
}

// TestForgottenNode checks that a removed node serves no clients until it is reset, whether it
// learns of its removal at startup or later.
func TestForgottenNode(t *testing.T) { testkit.RunVirtual(t, testForgottenNode) }

func testForgottenNode(t *testing.T) {
	first, address := clusterNodeOptions(t, "a")
	second, _ := clusterNodeOptions(t, "b")
	a := start(t, first)
	if err := join(t, second, address); err != nil {
		t.Fatal(err)
	}
	b := start(t, second)
	if err := a.ForgetNode(t.Context(), "b@127.0.0.1"); err == nil {
		t.Error("ForgetNode removed a running node")
	}
	stop(t, b)
	await(t, "the node is down", func() bool { return !members(t, first)["b@127.0.0.1"] })
	if err := a.ForgetNode(t.Context(), "b@127.0.0.1"); err != nil {
		t.Fatal(err)
	}
	expectForgotten := func(err error) {
		t.Helper()
		if !errors.As(err, new(cluster.ForgottenError)) ||
			!strings.Contains(err.Error(), " join_cluster a@"+address+" && leveret ctl ") {
			t.Errorf("got %v, want a Forgotten error that explains how to rejoin", err)
		}
	}
	expectForgotten(join(t, second, address))
	stop(t, a)
	b = start(t, second) // no other node is up to tell it
	a = start(t, first)
	expectForgotten(<-b.Err())
	stop(t, b)
	stop(t, a)
	_, err := server.Start(t.Context(), second)
	expectForgotten(err)
	start(t, first)
	if err := errors.Join(datadir.ForceStart(second.DataDir), server.LeaveCluster(t.Context(), second)); err != nil {
		t.Fatal(err)
	}
	_, err = server.Start(t.Context(), second) // after ForceStart it asks the other node again
	expectForgotten(err)
	if err := errors.Join(datadir.Reset(second.DataDir), join(t, second, address)); err != nil {
		t.Fatal(err)
	}
	start(t, second)
	if got := members(t, first); !got["b@127.0.0.1"] {
		t.Error("the rejoined node is not listed as running:", got)
	}
}

// TestClusterDrain checks that a node in maintenance mode hands over the leadership of its quorum
// queues, and leads no new ones until it is revived.
func TestClusterDrain(t *testing.T) { testkit.RunVirtual(t, testClusterDrain) }

func testClusterDrain(t *testing.T) {
	nodes := startCluster(t, 3)
	declare := func(n *server.Server, name, locator string) {
		t.Helper()
		ch := client.Open(t, n.URL())
		ch.Declare(name, true,
			amqp091.Table{"x-queue-type": "quorum", "x-queue-leader-locator": locator})
	}
	leads := func() (count int) { // -1 means that some queue has no leader yet
		for _, q := range getJSON[[]struct{ Leader string }](t, nodes[1], "/api/queues?columns=leader") {
			switch q.Leader {
			case nodeNames[0]:
				count++
			case "":
				return -1
			}
		}
		return count
	}
	for _, name := range []string{"a", "b", "c"} {
		declare(nodes[0], name, "client-local")
	}
	await(t, "the node leads its queues", func() bool { return leads() == 3 })
	nodes[0].Drain()
	await(t, "other nodes lead the queues", func() bool { return leads() == 0 })
	if resp, body := fetch(t, apiClient, "POST", "http://"+nodes[1].HTTPAddr()+"/api/rebalance/queues",
		true, nil); resp.StatusCode != http.StatusNoContent {
		t.Fatal(body)
	}
	declare(nodes[1], "d", "balanced")
	leadsAfterElection := func() int {
		return testkit.Await(t, "the new queue has a leader", leads, func(count int) bool { return count >= 0 })
	}
	if leadsAfterElection() != 0 {
		t.Error("a node in maintenance leads a queue")
	}
	if err := nodes[0].Revive(t.Context()); err != nil {
		t.Fatal(err)
	}
	await(t, "the node gets queues again", func() bool { // the other nodes must learn of it first
		declare(nodes[1], fmt.Sprint("e", len(getJSON[[]struct{}](t, nodes[1], "/api/queues?columns=name"))),
			"balanced")
		return leadsAfterElection() > 0
	})
}

// join makes a stopped node a member of the cluster of the node at address.
func join(t *testing.T, o server.Options, address string) error {
	return server.JoinNode(t.Context(), o, cluster.Target{Addresses: []string{address}}, false)
}
