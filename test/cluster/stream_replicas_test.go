package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// streamWithReplicas returns the arguments of a stream with small segments.
func streamWithReplicas(count int) amqp.Table {
	return amqp.Table{"x-queue-type": "stream", "x-initial-cluster-size": count, "x-stream-max-segment-size-bytes": 4000}
}

// offsetReader consumes a stream whose message at offset i has the body that publishRange gives it.
type offsetReader struct {
	t          testing.TB
	deliveries <-chan amqp.Delivery
	next       int
	mayJump    bool
	numbering  client.Numbering
}

// acrossJumps lets the offsets jump, as after a restore.
func (r *offsetReader) acrossJumps() *offsetReader {
	r.mayJump = true
	return r
}

func (n *node) readFromFirstOffset(stream string) *offsetReader {
	n.t.Helper()
	ch := n.open()
	ch.Prefetch(100)
	deliveries := ch.Subscribe(stream, "", false, amqp.Table{"x-stream-offset": "first"})
	return &offsetReader{t: n.t, deliveries: deliveries}
}

// readTo checks that the consumer gets each offset below end exactly once, and in order.
func (r *offsetReader) readTo(end int) {
	r.t.Helper()
	for ; r.next < end; r.next++ {
		d := client.Take(r.t, r.deliveries, 1)[0]
		offset, _ := d.Headers["x-stream-offset"].(int64)
		if r.mayJump {
			r.numbering.Learn(int64(r.next), offset)
		}
		if offset != r.numbering.Offset(int64(r.next)) || string(d.Body) != fmt.Sprint("m", r.next) {
			r.t.Fatalf("got %q at offset %v, want m%d at offset %[3]d", d.Body, offset, r.next)
		}
		if err := d.Ack(false); err != nil {
			r.t.Fatal(err)
		}
	}
}

// publishUntilStopped continues the messages of publishRange at from. stop returns the end of the
// stream, and fails the test if a message was not confirmed.
func (n *node) publishUntilStopped(stream string, from int) (stop func() (end int)) {
	ch, stopping, result := n.open(), make(chan struct{}), make(chan error, 1)
	if err := ch.Confirm(false); err != nil {
		n.t.Fatal(err)
	}
	next := from
	go func() {
		for ; ; next++ {
			select {
			case <-stopping:
				result <- nil
				return
			default:
			}
			m := amqp.Publishing{Body: fmt.Append(nil, "m", next)}
			confirm, err := ch.PublishWithDeferredConfirm("", stream, false, false, m)
			if err != nil || !confirm.Wait() {
				result <- fmt.Errorf("message %d was not confirmed: %v", next, err)
				return
			}
		}
	}()
	return func() int {
		n.t.Helper()
		close(stopping)
		if err := <-result; err != nil {
			n.t.Fatal(err)
		}
		return next
	}
}

// awaitStreamReplicas waits until a stream has replicas on exactly the named nodes, and
// all of them vote and have the messages below end. names must be sorted.
func (n *node) awaitStreamReplicas(stream string, end int, names ...string) {
	n.t.Helper()
	var body []byte
	defer func() {
		if n.t.Failed() {
			n.t.Logf("the replicas of %s are %s", stream, body)
		}
	}()
	eventually(n.t, fmt.Sprint("the replicas of ", stream, " are in sync on ", names), func() bool {
		var rows []struct {
			Node, Role, Membership string
			Offset                 *int
		}
		body, _ = n.Request("GET", ":15672/api/leveret/queues/%2f/"+stream+"/replicas", "")
		_ = json.Unmarshal(body, &rows) // an error leaves no rows
		var ready []string
		for _, r := range rows {
			if r.Membership == "voter" && r.Offset != nil && *r.Offset >= end-1 {
				ready = append(ready, r.Node)
			}
		}
		return len(rows) == len(names) && slices.Equal(ready, names)
	})
}

func allNames(nodes []*node) (names []string) {
	for i, n := range nodes {
		names = append(names, n.name(i))
	}
	return names
}

// TestChangeStreamReplicasUnderLoad grows a stream, changes its leader and removes its first replica
// while a publisher and a consumer use it.
//
//tier:race
func TestChangeStreamReplicasUnderLoad(t *testing.T) {
	testcluster.Run(t, testChangeStreamReplicasUnderLoad)
}

func testChangeStreamReplicasUnderLoad(t *testing.T) {
	nodes := startCluster(t, 3)
	names, operator := allNames(nodes), nodes[2]
	awaitVoters(t, nodes)
	nodes[0].declareFilled("events", streamWithReplicas(1), 500)
	live, stop := operator.readFromFirstOffset("events"), operator.publishUntilStopped("events", 500)
	for words, cause := range map[string]string{
		"delete_replica events " + names[0]:                         "Cannot delete the last member of a stream",
		"add_replica events missing@host":                           "node_not_running",
		"restart_stream events --preferred-leader-node " + names[1]: "has no replica that can become the leader",
	} {
		if output, err := operator.tool("streams", words); err == nil || !strings.Contains(output, cause) {
			t.Errorf("%s: %v, want %q in: %s", words, err, cause, output)
		}
	}
	if output, err := operator.tool("queues", "add_member events "+names[1]); err == nil {
		t.Error("add_member accepts a stream:", output)
	}

	expectText(t, operator.mustRun("streams", "add_replica events "+names[1]), "has two replicas")
	expectText(t, operator.mustRun("streams", "grow "+names[2]+" even"), "/\tevents\t3\tok")
	operator.awaitStreamReplicas("events", 500, names...)
	live.readTo(500)
	operator.mustRun("streams", "restart_stream events --preferred-leader-node "+names[1])
	expectText(t, operator.mustRun("streams", "stream_status events --formatter table"),
		"replica\t"+names[0], "writer\t"+names[1], "replica\t"+names[2])
	operator.mustRun("streams", "delete_replica events "+names[1])
	operator.mustRun("streams", "shrink "+names[0])
	end := stop()
	live.readTo(end)

	operator.awaitStreamReplicas("events", end, names[2])
	eventually(t, "the removed replicas have deleted their segment files", func() bool {
		return !slices.ContainsFunc(nodes[:2], func(n *node) bool {
			files, _ := filepath.Glob(filepath.Join(n.Dir(), "stream", "*.seg")) // the pattern is valid
			return len(files) > 0
		})
	})
	operator.Kill()
	operator.Start()
	nodes[0].readFromFirstOffset("events").readTo(end)
}

// TestReplicateStreamOfStandaloneNode gives replicas to a stream that predates its cluster, while
// consumers and a publisher use it. It then restores the first node from a backup of the
// unreplicated stream.
func TestReplicateStreamOfStandaloneNode(t *testing.T) {
	testcluster.Run(t, testReplicateStreamOfStandaloneNode)
}

func testReplicateStreamOfStandaloneNode(t *testing.T) {
	nodes := growStandalone(t, func(n *node) {
		n.declareFilled("events", streamWithReplicas(1), 500)
		n.declareFilled("moved", streamWithReplicas(1), 50)
		n.Stop()
	})
	names, home := allNames(nodes), nodes[0]
	awaitVoters(t, nodes)
	home.awaitStreamReplicas("events", 500, names[0])
	home.backUp()

	local, remote := home.readFromFirstOffset("events"), nodes[1].readFromFirstOffset("events")
	local.readTo(250)
	remote.readTo(500)
	stop := nodes[2].publishUntilStopped("events", 500)
	nodes[2].mustRun("streams", "add_replica events "+names[1])
	nodes[2].awaitStreamReplicas("events", 500, names[0], names[1])
	nodes[2].mustRun("streams", "add_replica events "+names[2])
	nodes[2].mustRun("queues", "move moved "+names[1])
	end := stop()
	local.readTo(end)
	nodes[1].awaitStreamReplicas("events", end, names...)
	nodes[1].awaitStreamReplicas("moved", 50, names[1])

	loseDisks(home)
	publishRange(nodes[2], "events", end, end+10)
	remote.readTo(end + 10)
	nodes[2].readFromFirstOffset("moved").readTo(50)
	home.mustRun("ctl", "restore "+home.backupFile())
	home.Start()
	home.awaitStreamReplicas("events", end+10, names...)
	nodes[1].mustRun("streams", "restart_stream events --preferred-leader-node "+names[0])
	home.readFromFirstOffset("events").readTo(end + 10)
}

// TestStreamsThroughMaintenance drains a node, rebalances the leaders, and removes the node.
func TestStreamsThroughMaintenance(t *testing.T) { testcluster.Run(t, testStreamsThroughMaintenance) }

func testStreamsThroughMaintenance(t *testing.T) {
	nodes := startCluster(t, 3)
	names, leaving, operator := allNames(nodes), nodes[2], nodes[0]
	awaitVoters(t, nodes)
	streams := []string{"a", "b", "c"}
	for _, stream := range streams {
		leaving.declareFilled(stream, streamWithReplicas(3), 100)
		operator.awaitStreamReplicas(stream, 100, names...)
	}
	leaving.declareFilled("single", streamWithReplicas(1), 100)
	output := leaving.mustRun("upgrade", "drain --move-queues")
	if !strings.Contains(output, `Moved queue "single"`) || strings.Contains(output, `queue "a"`) {
		t.Error("drain must move only the stream with one replica:", output)
	}
	for _, stream := range streams {
		eventually(t, "another node leads "+stream, func() bool {
			return slices.Contains(names[:2], operator.queueInfo(stream).Leader)
		})
	}
	leaving.mustRun("upgrade", "revive")
	eventually(t, "each node leads a stream", func() bool {
		return strings.Count(operator.mustRun("queues", "-s rebalance stream --formatter table"), "\n") == 3
	})

	leaving.declareFilled("lost", streamWithReplicas(1), 1)
	operator.mustRun("upgrade", "await_online_quorum_plus_one")
	leaving.Kill()
	eventually(t, "the remaining nodes are critical for the streams", func() bool {
		output, err := operator.tool("queues", "check_if_node_is_quorum_critical")
		return err != nil && strings.Contains(output, "queue 'a' in vhost '/'")
	})
	eventually(t, "the node is forgotten", func() bool {
		var err error
		output, err = operator.ctl("forget_cluster_node " + names[2])
		return err == nil
	})
	expectText(t, output, "only copy on "+names[2]+":\n  queue \"lost\"")
	for _, stream := range streams {
		publishRange(operator, stream, 100, 110)
		operator.awaitStreamReplicas(stream, 110, names[0], names[1])
		nodes[1].readFromFirstOffset(stream).readTo(110)
	}
	nodes[1].readFromFirstOffset("single").readTo(100)
}

// TestStreamsRebalanceAutomatically checks that the cluster hands over the leaders of streams in use.
// It then empties the disk of a node, whose replicas must be replaced.
func TestStreamsRebalanceAutomatically(t *testing.T) {
	testcluster.Run(t, testStreamsRebalanceAutomatically)
}

func testStreamsRebalanceAutomatically(t *testing.T) {
	nodes := prepareCluster(t, 3, "queue_leader_rebalancing_delay = 2000\n")
	launchCluster(t, nodes)
	names, streams := allNames(nodes), []string{"a", "b", "c", "d"}
	awaitVoters(t, nodes)
	var readers []*offsetReader
	var stops []func() int
	for _, stream := range streams {
		nodes[0].declareFilled(stream, streamWithReplicas(3), 100)
		readers = append(readers, nodes[1].readFromFirstOffset(stream))
		stops = append(stops, nodes[1].publishUntilStopped(stream, 100))
	}
	eventually(t, "the first node leads at most two streams", func() bool {
		return strings.Count(string(nodes[1].get(":15672/api/queues?columns=leader")), names[0]) <= 2 &&
			strings.Contains(nodes[0].Output(), "rebalancing: transferred a queue leader")
	})
	ends := make([]int, len(streams))
	for i, stop := range stops {
		ends[i] = stop()
	}
	for i, reader := range readers {
		reader.readTo(ends[i])
	}

	loseDisks(nodes[2])
	nodes[2].Start()
	for i, stream := range streams {
		nodes[0].awaitStreamReplicas(stream, ends[i], names...)
	}
	eventually(t, "the replaced replica leads", func() bool {
		_, err := nodes[0].tool("streams", "restart_stream a --preferred-leader-node "+names[2])
		return err == nil
	})
	nodes[2].readFromFirstOffset("a").readTo(ends[0])
}
