package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

type moveStatus struct {
	Node     string
	MovingTo string `json:"moving_to"`
	Phase    string
	Copied   int `json:"messages_copied"`
}

func movePath(queue string) string { return ":15672/api/leveret/queues/%2f/" + queue + "/move" }

func (n *node) moveStatus(queue string) (s moveStatus) {
	n.t.Helper()
	if err := json.Unmarshal(n.get(movePath(queue)), &s); err != nil {
		n.t.Fatal(err)
	}
	return s
}

// startMove repeats the request while it is refused for a temporary reason.
func (n *node) startMove(queue, to string) {
	n.t.Helper()
	eventually(n.t, "the move of "+queue+" starts", func() bool {
		_, err := n.Request(http.MethodPost, movePath(queue), fmt.Sprintf(`{"node":%q}`, to))
		if err != nil && !strings.HasPrefix(err.Error(), "409") && !strings.HasPrefix(err.Error(), "503") {
			n.t.Fatal(err)
		}
		return err == nil
	})
}

// awaitMoveEnd returns the node on which the queue is when it no longer moves.
func (n *node) awaitMoveEnd(queue string) string {
	n.t.Helper()
	var s moveStatus
	eventually(n.t, "the move of "+queue+" ends", func() bool { s = n.moveStatus(queue); return s.MovingTo == "" })
	return s.Node
}

// tool runs a command of a CLI tool on the node.
func (n *node) tool(name, words string) (string, error) {
	return n.runCommand("leveret " + name + " --data-dir " + n.Dir() + " " + words)
}

func (n *node) mustRun(name, words string) string {
	n.t.Helper()
	output, err := n.tool(name, words)
	if err != nil {
		n.t.Fatalf("%s: %v: %s", words, err, output)
	}
	return output
}

// TestMoveRunningQueue moves queues there and back under load. No message may be nacked, lost,
// duplicated or reordered, and consumers keep their subscriptions and unacknowledged messages.
func TestMoveRunningQueue(t *testing.T) { testcluster.Run(t, testMoveRunningQueue) }

func testMoveRunningQueue(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	home := nodes[0]
	home.open().Declare("held", true, nil)
	home.open().Publish("held", amqp.Transient, "a", "b", "c", "d")
	ch := nodes[1].open()
	ch.Prefetch(2)
	deliveries := ch.Deliveries("held", false)
	held := client.Take(t, deliveries, 2)
	traffic := startOrderedTraffic(t, nodes)
	definitions := fmt.Sprint(home.definitions())
	for _, to := range []int{2, 0} {
		traffic.awaitProgress()
		name := nodes[to].name(to)
		home.startMove("busy", name)
		home.startMove("held", name)
		expectText(t, nodes[1].mustRun("queues", "move ordered "+name), `Moved queue "ordered" in vhost "/" to node `+name)
		for _, queue := range []string{"busy", "held", "ordered"} {
			if at := home.awaitMoveEnd(queue); at != name {
				t.Fatalf("%s is on %s, want %s", queue, at, name)
			}
		}
	}
	traffic.awaitProgress()
	traffic.finish(home)
	if err := held[0].Ack(false); err != nil {
		t.Fatal(err)
	}
	if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != "c" || d.Redelivered {
		t.Errorf("the next delivery is %q, redelivered: %v", d.Body, d.Redelivered)
	}

	// A moved queue looks like any other unreplicated queue.
	s := nodes[1].queueInfo("held")
	if s.Node != home.name(0) || s.Mirrors != nil || s.Recoverable != nil || s.Members != nil {
		t.Errorf("the moved queue is shown as %+v", s)
	}
	if row := string(home.get(":15672/api/queues/%2f/held?columns=availability,replicas,moving_to")); strings.TrimSpace(row) != `{"availability":"ok"}` {
		t.Errorf("the moved queue is shown as %s", row)
	}
	if now := fmt.Sprint(home.definitions()); now != definitions {
		t.Errorf("the exported definitions changed from %s to %s", definitions, now)
	}
	home.get(":15672/api/health/checks/node-is-mirror-sync-critical")
	expectText(t, home.Output(), "queue move started", "queue move completed")
	home.put("policies/%2f/ha", `{"pattern":"^held$","definition":{"ha-mode":"all"}}`)
	eventually(t, "a policy mirrors the moved queue", func() bool { return len(home.queueInfo("held").InSync) == 2 })
}

// TestMoveSurvivesKill kills the source or the target in each phase. The move ends on one of the two
// nodes, with every message.
func TestMoveSurvivesKill(t *testing.T) { testcluster.Run(t, testMoveSurvivesKill) }

func testMoveSurvivesKill(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	observer, phases := nodes[2], []string{"preparing", "copying", "switching", ""}
	for step, phase := range phases[:3] {
		for victim := range 2 {
			queue := fmt.Sprint(phase, victim)
			nodes[0].declareFilled(queue, nil, 500)
			observer.startMove(queue, nodes[1].name(1))
			for deadline := time.Now().Add(client.Timeout); ; { // without a pause, because the phases are short
				if now := observer.moveStatus(queue); slices.Index(phases, now.Phase) >= step {
					t.Logf("killing node %d during the move of %s: %+v", victim, queue, now)
					if now.Phase == "switching" && now.Copied != 500 {
						t.Errorf("the target took over with %d of 500 messages", now.Copied)
					}
					break
				} else if time.Now().After(deadline) {
					t.Fatalf("the move of %s stays in phase %s", queue, now.Phase)
				}
			}
			nodes[victim].Kill()
			nodes[victim].Start()
			if at := observer.awaitMoveEnd(queue); at != nodes[1].name(1) {
				expectText(t, nodes[0].Output(), "queue move aborted")
			}
			publishRange(observer, queue, 500, 510)
			consumeRange(observer, queue, 510)
		}
	}
}

// TestWaitingConsumersFollowAMove restarts the source before the queue has its first replica. The consumers that
// waited for the source reach it before their nodes learn of that replica.
//
//tier:race
func TestWaitingConsumersFollowAMove(t *testing.T) {
	testcluster.Run(t, testWaitingConsumersFollowAMove)
}

func testWaitingConsumersFollowAMove(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	awaitVoters(t, nodes)
	source, target := nodes[2], nodes[1]
	source.open().Declare("q", true, nil)
	source.startMove("q", target.name(1))
	time.Sleep(100 * time.Millisecond) // the source stores the move
	source.Kill()
	var subscribing sync.WaitGroup
	var deliveries [2]<-chan amqp.Delivery
	var errs [2]error
	for i, n := range nodes[:2] {
		defer n.DelaySyncs(n.Process(), 100*time.Millisecond)() // delays the new definition
		ch := n.open()
		ch.Prefetch(1)
		subscribing.Go(func() { deliveries[i], errs[i] = ch.Consume("q", "", false, false, false, false, nil) })
	}
	source.Start()
	subscribing.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	if target.awaitMoveEnd("q") != target.name(1) { // the restart can abort the move
		target.mustRun("queues", "move q "+target.name(1))
	}
	target.open().Publish("q", amqp.Persistent, "a", "b")
	for _, d := range deliveries {
		client.Take(t, d, 1)
	}
}

// TestMoveIsAborted checks that the queue stays on its node and keeps working if the operator
// cancels the move, or the target gets an alarm or stays down.
func TestMoveIsAborted(t *testing.T) { testcluster.Run(t, testMoveIsAborted) }

func testMoveIsAborted(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	source, target, to := nodes[0], nodes[1], nodes[1].name(1)
	awaitVoters(t, nodes)
	source.declareFilled("work", nil, 100)
	expectAtSource := func(logged string) {
		t.Helper()
		if at := source.awaitMoveEnd("work"); at != source.name(0) {
			t.Fatalf("the queue is on %s", at)
		}
		eventually(t, "the log says "+logged, func() bool { return strings.Contains(source.Output(), logged) })
	}

	source.startMove("work", to)
	target.put("leveret/alarms/disk", "")
	expectAtSource("the target node has a disk alarm")
	if _, err := target.Request(http.MethodDelete, ":15672/api/leveret/alarms/disk", ""); err != nil {
		t.Fatal(err)
	}

	source.startMove("work", to)
	target.Kill()
	expectText(t, string(source.get(":15672/api/queues/%2f/work")), `"moving_to":"`+to+`"`)
	expectText(t, string(source.get(":15692/metrics")), "\nrabbitmq_queue_moving 1\n")
	output, _ := source.tool("queues", "move work "+to+" --timeout 0.1")
	expectText(t, output, "continues in the background")
	source.mustRun("queues", "cancel_move work")
	expectAtSource("queue move cancelled")
	publishRange(source, "work", 100, 200)
	target.Start()

	source.startMove("work", to)
	target.Kill()
	publishRange(source, "work", 200, 300)
	expectAtSource("the target node has been unreachable")
	target.Start()

	source.startMove("work", to)
	if at := source.awaitMoveEnd("work"); at != to {
		t.Errorf("the last move ended on %s", at)
	}
	consumeRange(nodes[2], "work", 300)
}

// TestMoveRefusals checks that each refusal names its cause and changes nothing.
func TestMoveRefusals(t *testing.T) { testcluster.Run(t, testMoveRefusals) }

func testMoveRefusals(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	home, target, to := nodes[0], nodes[1], nodes[1].name(1)
	awaitVoters(t, nodes)
	home.declareFilled("work", nil, 10)
	home.put("policies/%2f/ha", `{"pattern":"^mirrored$","definition":{"ha-mode":"all"}}`)
	ch := home.open()
	ch.Declare("transient", false, nil)
	ch.Declare("stream", true, amqp.Table{"x-queue-type": "stream"})
	ch.Declare("quorum", true, quorumType)
	ch.Declare("mirrored", true, nil)
	if _, err := ch.QueueDeclare("exclusive", true, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	refused := func(words, cause string) {
		t.Helper()
		output, err := nodes[2].tool("queues", words)
		if err == nil || !strings.Contains(output, cause) {
			t.Fatalf("%s: %v, want %q in: %s", words, err, cause, output)
		}
	}
	for queue, cause := range map[string]string{"transient": "only durable queues", "stream": "add_replica and delete_replica",
		"quorum": "several replicas", "mirrored": "mirroring policy", "exclusive": "an exclusive queue", "missing": "was not found"} {
		refused("move "+queue+" "+to, cause)
	}
	refused("move work missing@host", "not a member of the cluster")
	refused("cancel_move work", "is not moving")
	for _, alarm := range []string{"disk", "memory"} {
		target.put("leveret/alarms/"+alarm, "")
		refused("move work "+to, "has a "+alarm+" alarm")
		if _, err := target.Request(http.MethodDelete, ":15672/api/leveret/alarms/"+alarm, ""); err != nil {
			t.Fatal(err)
		}
	}
	target.mustRun("upgrade", "drain")
	refused("move work "+to, "maintenance mode")
	target.Stop()
	eventually(t, "the target is down", func() bool { return len(home.queueInfo("quorum").Online) == 2 })
	refused("move work "+to, "node "+to+" is down")
	home.mustRun("queues", "move work "+home.name(0))
	if strings.Contains(home.Output(), "queue move started") {
		t.Error("a move was started:", home.Output())
	}
	target.Start()
	consumeRange(target, "work", 10)
}

// TestDrainMovesQueues empties a node with drain, and then checks the moved queues across a crash
// and a restore of their new node.
//
//tier:race
func TestDrainMovesQueues(t *testing.T) { testcluster.Run(t, testDrainMovesQueues) }

func testDrainMovesQueues(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	awaitVoters(t, nodes)
	nodes[0].declareFilled("classic", nil, 50)
	nodes[0].declareFilled("single", quorumArguments(1), 50)
	nodes[0].declareFilled("replicated", quorumType, 1)
	output := nodes[0].mustRun("upgrade", "drain")
	expectText(t, output, `queue "classic" in vhost "/" (messages: 50)`, `queue "single"`, "--move-queues")
	if strings.Contains(output, `"replicated"`) || strings.Contains(nodes[0].Output(), "queue move started") {
		t.Fatal("drain listed a replicated queue, or moved a queue without being asked:", output)
	}
	nodes[0].mustRun("upgrade", "drain --move-queues")
	nodes[0].Kill()
	classic, single := nodes[1].queueInfo("classic"), nodes[1].queueInfo("single")
	if classic.Node != nodes[1].name(1) && classic.Node != nodes[2].name(2) || len(single.Members) != 1 ||
		single.Members[0] == nodes[0].name(0) {
		t.Fatalf("the queues are at %+v and %+v", classic, single)
	}
	consumeRange(nodes[1], "single", 50)
	nodes[0].Start()

	host, other := nodes[1], nodes[2]
	if classic.Node != host.name(1) {
		host, other = other, host
	}
	host.backUp()
	host.Kill()
	eventually(t, "the queue is down on its new node", func() bool {
		row := string(other.get(":15672/api/queues/%2f/classic?columns=node,state"))
		return strings.Contains(row, classic.Node) && strings.Contains(row, `"down"`)
	})
	eventually(t, "a purge fails as for any unreplicated queue", func() bool {
		_, err := other.open().QueuePurge("classic", false)
		return client.ReplyCode(err) == amqp.NotFound && strings.Contains(err.Error(), "home node '"+classic.Node+"'")
	})
	host.removeData("")
	host.mustRun("ctl", "restore "+host.backupFile())
	host.Start()
	consumeRange(other, "classic", 50)
}
