package server_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
)

// startPair starts a cluster of two nodes without seeds.
func startPair(t *testing.T) (first, second server.Options, a, b *server.Server) {
	t.Helper()
	first, address := clusterNodeOptions(t, "a")
	second, _ = clusterNodeOptions(t, "b")
	a = start(t, first)
	if err := join(t, second, address); err != nil {
		t.Fatal(err)
	}
	return first, second, a, start(t, second)
}

// declareWith declares a durable queue through a node, and publishes count confirmed messages to it.
func declareWith(t *testing.T, n *server.Server, name string, arguments amqp091.Table, count int) {
	t.Helper()
	ch := client.Open(t, n.URL())
	defer ch.Close()
	ch.Declare(name, true, arguments)
	ch.Publish(name, amqp091.Persistent, make([]string, count)...)
}

// messagesIn returns the number of ready messages in a queue, or -1 if the queue does not exist.
func messagesIn(t *testing.T, n *server.Server, name string) int {
	t.Helper()
	ch := client.Open(t, n.URL())
	defer ch.Close()
	q, err := ch.QueueDeclarePassive(name, true, false, false, false, nil)
	if e, ok := errors.AsType[*amqp091.Error](err); ok && strings.Contains(e.Reason, "no queue") {
		return -1
	} else if err != nil {
		t.Fatal(err)
	}
	return q.Messages
}

func quorumArgs(size int) amqp091.Table {
	return amqp091.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": size}
}

func expectLosses(t *testing.T, want string, losses []broker.QueueLoss, err error) {
	t.Helper()
	var got []string
	for _, q := range losses {
		got = append(got, q.Name+map[bool]string{true: "?"}[q.AtRisk])
	}
	if strings.Join(got, " ") != want || err != nil {
		t.Errorf("the losses are %v (%v), want %s", got, err, want)
	}
}

// TestEmptiedNodeRejoins checks the case in which the node that bootstrapped the cluster loses its
// disk. Its only seed is itself, so it learns of the cluster only when the other member dials it.
func TestEmptiedNodeRejoins(t *testing.T) { testkit.RunVirtual(t, testEmptiedNodeRejoins) }

func testEmptiedNodeRejoins(t *testing.T) {
	first, address := clusterNodeOptions(t, "a")
	second, _ := clusterNodeOptions(t, "b")
	first.Cluster.Seeds, second.Cluster.Seeds = []string{address}, []string{address}
	a := start(t, first)
	b := start(t, second)
	declareWith(t, b, "q", quorumArgs(2), 3)
	awaitVoter(t, b)
	stop(t, a)
	first.DataDir = t.TempDir()
	a = start(t, first)
	if got := members(t, first); len(got) != 2 {
		t.Fatal("the emptied node has bootstrapped a second cluster:", got)
	}
	if got := messagesIn(t, a, "q"); got != 3 {
		t.Errorf("the queue has %d messages", got)
	}
}

// awaitVoter waits until a node that has joined is a voter of the metadata Raft group.
func awaitVoter(t *testing.T, n *server.Server) {
	t.Helper()
	await(t, "the node is a voter", func() bool { return server.IsVoter(n) })
}

// TestResetNodeDoesNotRejoin checks that a node without seeds stays out of its old cluster after a
// reset.
func TestResetNodeDoesNotRejoin(t *testing.T) { testkit.RunVirtual(t, testResetNodeDoesNotRejoin) }

func testResetNodeDoesNotRejoin(t *testing.T) {
	_, second, _, b := startPair(t)
	stop(t, b)
	// force_boot must have no effect on an empty node.
	if err := errors.Join(datadir.Reset(second.DataDir), datadir.ForceStartAlone(second.DataDir)); err != nil {
		t.Fatal(err)
	}
	start(t, second)
	if got := members(t, second); len(got) != 1 {
		t.Error("the node has rejoined:", got)
	}
}

// TestLastReplica checks that an empty node cannot replace the member that has the only replica of
// a queue. Removing that member lists the queue as a loss and deletes it.
func TestLastReplica(t *testing.T) { testkit.RunVirtual(t, testLastReplica) }

func testLastReplica(t *testing.T) {
	first, second, a, b := startPair(t)
	declareWith(t, b, "single", quorumArgs(1), 2)
	declareWith(t, a, "elsewhere", nil, 1)
	stop(t, b)
	await(t, "the node is down", func() bool { _, err := a.ForgetNodeLosses(second.NodeName); return err == nil })
	empty := second
	empty.DataDir = t.TempDir()
	if err := join(t, empty, first.Cluster.Listen); err == nil ||
		!strings.Contains(err.Error(), "'single'") {
		t.Fatal("want an error that names the queue when an empty node joins, got", err)
	}
	b = start(t, second)
	if got := messagesIn(t, b, "single"); got != 2 {
		t.Errorf("the queue has %d messages", got)
	}
	stop(t, b)
	await(t, "the node is down", func() bool { _, err := a.ForgetNodeLosses(second.NodeName); return err == nil })
	losses, err := server.ResetLosses(t.Context(), second)
	expectLosses(t, "single", losses, err)
	if got := b.MessageCounts()[losses[0].ID]; got != 2 {
		t.Errorf("the stopped node has counted %d messages", got)
	}
	losses, err = a.ForgetNodeLosses(second.NodeName)
	expectLosses(t, "single", losses, err)
	if err := a.ForgetNode(t.Context(), second.NodeName); err != nil {
		t.Fatal(err)
	}
	if single, elsewhere := messagesIn(t, a, "single"), messagesIn(t, a, "elsewhere"); single != -1 || elsewhere != 1 {
		t.Errorf("the queues have %d and %d messages", single, elsewhere)
	}
}

// TestLeavePair checks that when one of two voters leaves, the other keeps working, also after a
// restart.
func TestLeavePair(t *testing.T) { testkit.RunVirtual(t, testLeavePair) }

func testLeavePair(t *testing.T) {
	first, second, a, b := startPair(t)
	declareWith(t, b, "q", quorumArgs(2), 3)
	awaitVoter(t, b)
	stop(t, a)
	stop(t, b)
	losses, err := server.ResetLosses(t.Context(), second)
	expectLosses(t, "q?", losses, err) // the other replica is unreachable, so the queue is at risk
	a = start(t, first)
	losses, err = server.ResetLosses(t.Context(), second)
	expectLosses(t, "", losses, err)
	if err := server.LeaveCluster(t.Context(), second); err != nil {
		t.Fatal(err)
	}
	for round := range 2 {
		declareWith(t, a, fmt.Sprint("new", round), nil, 1)
		if got := messagesIn(t, a, "q"); got != 3 {
			t.Errorf("the queue has %d messages", got)
		}
		stop(t, a)
		a = start(t, first)
	}
}

// TestRenamedNode checks that a member refuses to start under another name. After force_boot
// --alone it accepts that name and any later one, and keeps its queues.
func TestRenamedNode(t *testing.T) { testkit.RunVirtual(t, testRenamedNode) }

func testRenamedNode(t *testing.T) {
	first, second, a, b := startPair(t)
	declareWith(t, a, "classic", nil, 2)
	declareWith(t, a, "single", quorumArgs(1), 2)
	declareWith(t, b, "lost", quorumArgs(1), 1)
	stop(t, b)
	stop(t, a)
	refused := func(name string) {
		t.Helper()
		first.NodeName = name
		if _, err := server.Start(t.Context(), first); err == nil ||
			!strings.Contains(err.Error(), "set node_name = a@127.0.0.1") {
			t.Fatalf("as %s: %v", name, err)
		}
	}
	refused("spare@127.0.0.1")
	losses, err := datadir.ForceStartAloneLosses(first.DataDir)
	expectLosses(t, "lost", losses, errors.Join(err, datadir.ForceStartAlone(first.DataDir)))
	refused(second.NodeName)
	for _, first.NodeName = range []string{"spare@127.0.0.1", "other@127.0.0.1"} {
		a = start(t, first)
		await(t, "force_boot is complete", func() bool {
			_, err := os.Stat(first.DataDir + "/cluster/force")
			return err != nil
		})
		if got := members(t, first); len(got) != 1 || !got[first.NodeName] {
			t.Error("the members are", got)
		}
		if got := []int{messagesIn(t, a, "classic"), messagesIn(t, a, "single"),
			messagesIn(t, a, "lost")}; !slices.Equal(got, []int{2, 2, -1}) {
			t.Error("the queues have", got)
		}
		stop(t, a)
	}
}
