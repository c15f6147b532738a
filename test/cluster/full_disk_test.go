package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// bytesIn returns the size of the files in a subdirectory of the data directory.
func (n *node) bytesIn(dir string) (sum int64) {
	entries, _ := os.ReadDir(filepath.Join(n.Dir(), dir))
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			sum += info.Size()
		}
	}
	return sum
}

// fillDisks also takes the space that the nodes release when they notice.
func fillDisks(nodes ...*node) {
	for range 4 {
		time.Sleep(2 * time.Second)
		for _, n := range nodes {
			n.FillDisk()
		}
	}
}

func (n *node) setPolicyOfS(definition string) {
	n.put("policies/%2F/p", `{"pattern":"^s$","apply-to":"queues","definition":{`+definition+`}}`)
}

// The bodies of a backlog take 9 MB.
const backlogCount, backlogBody = 90, 100_000

// waysToFreeSpace removes the backlog of the queue or stream "s".
var waysToFreeSpace = []struct {
	name, dir string
	free      func(n *node, seeds []string)
}{
	{"acks", "log", func(n *node, _ []string) {
		for _, d := range client.Take(n.t, n.open().Deliveries("s", false), backlogCount) {
			_ = d.Ack(false) // the size of the files shows a failure
		}
	}},
	{"purge", "log", func(n *node, _ []string) { n.deleteByAPI("queues/%2F/s/contents", "") }},
	{"length limit", "log", func(n *node, _ []string) { n.setPolicyOfS(`"max-length":1`) }},
	{"queue expiry", "log", func(n *node, _ []string) { n.setPolicyOfS(`"expires":1000`) }},
	{"message expiry", "log", func(*node, []string) { time.Sleep(5 * time.Minute) }},
	{"queue deletion", "log", func(n *node, _ []string) { n.deleteByAPI("queues/%2F/s", "") }},
	{"stream deletion", "stream", func(n *node, _ []string) { n.deleteByAPI("queues/%2F/s", "") }},
	{"vhost deletion", "stream", func(n *node, _ []string) { n.deleteByAPI("vhosts/%2F", "") }},
	{"retention by size", "stream", func(n *node, _ []string) { n.setPolicyOfS(`"max-length-bytes":1000`) }},
	{"retention by age", "stream", func(n *node, _ []string) {
		n.put("leveret/streams/%2F/s/config", `{"config":{"retention.ms":"1000"}}`)
	}},
	{"DeleteRecords", "stream", func(n *node, seeds []string) {
		var offsets kadm.Offsets
		offsets.AddOffset("s", 0, backlogCount, -1)
		done, err := kadm.NewClient(newKafkaClient(n.t.(*testing.T), seeds)).DeleteRecords(n.t.Context(), offsets)
		if err != nil || done.Error() != nil {
			n.t.Fatal(err, done)
		}
	}},
	{"archive", "stream", func(n *node, _ []string) { n.setPolicyOfS(`"archive":"cold","local-max-length-bytes":0`) }},
	{"compaction", "stream", func(*node, []string) { time.Sleep(5 * time.Minute) }},
}

// All disks are completely full, and all nodes restart before the space is freed.
func TestFreeingSpaceNeedsNoSpace(t *testing.T) {
	for way := range waysToFreeSpace {
		for _, size := range testkit.Size([]int{1, 3}, []int{1, 3}, []int{1}) {
			testcluster.RunCase(t, fmt.Sprint(waysToFreeSpace[way].name, " ", size), func(t *testing.T) {
				testFreeingSpaceNeedsNoSpace(t, way, size)
			})
		}
	}
}

func testFreeingSpaceNeedsNoSpace(t *testing.T, index, size int) {
	way, config := waysToFreeSpace[index], kafkaConfig+testcluster.StartObjectStore(t).Config("cold")
	var nodes []*node
	if size > 1 {
		nodes = prepareCluster(t, size, config)
	} else {
		nodes = append(nodes, prepareStandalone(t, testcluster.Reserve(t, 1), 0))
		nodes[0].appendConfig(config)
	}
	seeds, n := listenForKafka(nodes...), nodes[0]
	for _, n := range nodes {
		n.UseSmallDisk()
	}
	if launchCluster(t, nodes); size > 1 {
		awaitVoters(t, nodes)
	}
	arguments, limit := quorumArguments(size), int64(5<<20)
	if way.dir == "stream" {
		arguments, limit = streamWithReplicas(size), 3<<20
		arguments["x-stream-max-segment-size-bytes"] = 1 << 20
	} else if way.name == "message expiry" {
		arguments["x-message-ttl"] = 200_000
	}
	if way.name == "compaction" {
		n.setPolicyOfS(`"stream-compaction":true,"stream-compaction-min-lag":"200s"`)
	}
	n.open().Declare("s", true, arguments)
	ch := n.open()
	for range backlogCount {
		publishOne(ch, "s", amqp.Publishing{Headers: amqp.Table{"x-kafka-key": "k"}}, strings.Repeat("v", backlogBody))
	}
	fillDisks(nodes...)
	for _, n := range nodes {
		n.Kill()
		n.FillDisk()
	}
	launchCluster(t, nodes)
	fillDisks(nodes...)
	if got := n.bytesIn(way.dir); got <= limit {
		t.Fatalf("the backlog takes only %d bytes", got)
	}
	way.free(n, seeds)
	for _, n := range nodes {
		eventually(t, n.name(0)+" frees the space", func() bool { return n.bytesIn(way.dir) <= limit })
	}
}

// startWithSmallDisk returns three nodes, the last of which has a small disk and no free space limit. It has the only
// replica of "local", and is a follower of the quorum queues "small" and "large".
func startWithSmallDisk(t *testing.T) []*node {
	nodes := prepareCluster(t, 3, fixedLeaders+"disk_free_limit.absolute = 0\n")
	nodes[2].UseSmallDisk()
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	nodes[2].open().Declare("local", true, quorumArguments(1))
	for _, name := range []string{"small", "large"} {
		nodes[0].open().Declare(name, true, quorumArguments(3))
		awaitInSync(t, nodes, name)
	}
	publishRange(nodes[2], "local", 0, 10)
	publishRange(nodes[0], "small", 0, 10)
	return nodes
}

// expectFullNodeWorks needs its fsyncs for deliveries, acknowledgements and an election.
func expectFullNodeWorks(nodes []*node) {
	consumeRange(nodes[2], "local", 10)
	nodes[0].Kill()
	consumeRange(nodes[2], "small", 10)
}

func TestFollowerWithAFullDisk(t *testing.T) { testcluster.Run(t, testFollowerWithAFullDisk) }

func testFollowerWithAFullDisk(t *testing.T) {
	nodes := startWithSmallDisk(t)
	fillDisks(nodes[2])
	if !publishOne(nodes[0].open(), "large", amqp.Publishing{}, strings.Repeat("v", 10<<20)) {
		t.Fatal("the majority has not confirmed the message")
	}
	nodes[0].awaitResponse(":15672/api/nodes", `"disk_free_alarm":true`)
	expectFullNodeWorks(nodes)

	// The follower catches up on the same disk, because the message is gone.
	nodes[0].Start()
	nodes[0].deleteByAPI("queues/%2F/large/contents", "")
	eventually(t, "the alarm ends", func() bool {
		return !strings.Contains(string(nodes[0].get(":15672/api/nodes")), `"disk_free_alarm":true`)
	})
	nodes[1].Kill()
	publishRange(nodes[0], "large", 0, 10)
	consumeRange(nodes[2], "large", 10)
	nodes[1].Start()
}

// largeBody fits neither on a full disk nor in the files that its node has preallocated.
var largeBody = strings.Repeat("v", 10<<20)

const waitingForSpace = "messages that were published through other nodes are waiting"

// forwardToAFullDisk publishes largeBody and then "next" to "target" without confirms, through a node with free space.
func forwardToAFullDisk(nodes []*node) {
	fillDisks(nodes[2])
	ch := nodes[1].open()
	for _, body := range []string{largeBody, "next"} {
		ch.Send("", "target", amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(body)})
	}
	nodes[2].awaitLogLine(waitingForSpace)
	time.Sleep(2 * time.Minute) // longer than any timeout
}

func expectForwarded(t *testing.T, n *node, arguments amqp.Table) {
	t.Helper()
	ch := n.open()
	ch.Prefetch(10)
	deliveries := ch.Subscribe("target", "", false, arguments)
	if got := client.Take(t, deliveries, 2); string(got[0].Body) != largeBody || string(got[1].Body) != "next" {
		t.Errorf("the messages have %d and %d bytes", len(got[0].Body), len(got[1].Body))
	}
}

func TestForwardingToAFullDisk(t *testing.T) {
	for name, arguments := range map[string]amqp.Table{"classic": nil, "quorum": quorumArguments(3),
		"stream": streamWithReplicas(1)} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes, from := startWithSmallDisk(t), amqp.Table{}
			if arguments == nil {
				nodes[2].bindUnreplicated("target")
			} else {
				nodes[2].open().Declare("target", true, arguments)
			}
			if name == "stream" {
				from["x-stream-offset"] = "first"
			} else {
				publishRange(nodes[1], "target", 0, 10)
			}
			forwardToAFullDisk(nodes)
			if name != "stream" { // the acknowledgements take the same way as the waiting messages
				ch := nodes[1].open()
				if err := client.Take(t, ch.Deliveries("target", false), 10)[9].Ack(true); err != nil {
					t.Fatal(err)
				}
				ch.Close()
			}
			expectFullNodeWorks(nodes)
			nodes[0].Start()
			nodes[2].FreeDisk()
			expectForwarded(t, nodes[1], from)
			publishRange(nodes[1], "target", 0, 10)
		})
	}
}

func TestWaitingMessagesGoToTheNextLeader(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startWithSmallDisk(t)
		nodes[2].open().Declare("target", true, quorumArguments(3))
		awaitInSync(t, nodes, "target")
		forwardToAFullDisk(nodes)
		nodes[2].Freeze()
		time.Sleep(time.Minute)
		expectForwarded(t, nodes[1], nil)
		nodes[2].Kill()
	})
}

func TestDeletionEndsTheWaitForDiskSpace(t *testing.T) {
	for _, replicas := range []int{0, 3} {
		testcluster.RunCase(t, fmt.Sprint(replicas), func(t *testing.T) {
			nodes := startWithSmallDisk(t)
			if replicas == 0 {
				nodes[2].bindUnreplicated("target")
			} else {
				nodes[2].open().Declare("target", true, quorumArguments(replicas))
			}
			forwardToAFullDisk(nodes)
			if _, err := nodes[1].open().QueueDelete("target", false, false, false); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			publishRange(nodes[1], "local", 0, 1)
		})
	}
}

func TestDeadLetterToAFullDisk(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startWithSmallDisk(t)
		nodes[2].bindUnreplicated("target")
		arguments := quorumArguments(1)
		arguments["x-dead-letter-exchange"], arguments["x-dead-letter-routing-key"] = "", "target"
		ch := nodes[1].open()
		ch.Declare("source", true, arguments)
		ch.Publish("source", amqp.Persistent, largeBody, "next")
		fillDisks(nodes[2])
		if err := client.Take(t, ch.Deliveries("source", false), 2)[1].Nack(true, false); err != nil {
			t.Fatal(err)
		}
		nodes[2].awaitLogLine(waitingForSpace)
		time.Sleep(2 * time.Minute)
		nodes[2].FreeDisk()
		expectForwarded(t, nodes[0], nil)
	})
}

// The target of a move copies a snapshot that does not fit. The move either waits, or is aborted by the disk alarm.
func TestMoveToAFullDisk(t *testing.T) {
	for name, arguments := range map[string]amqp.Table{"quorum": quorumArguments(1), "stream": streamWithReplicas(1)} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes, from := startWithSmallDisk(t), amqp.Table{}
			if name == "stream" {
				from["x-stream-offset"] = "first"
			}
			ch := nodes[1].open()
			ch.Declare("target", true, arguments)
			ch.Publish("target", amqp.Persistent, largeBody, "next")
			fillDisks(nodes[2])
			nodes[1].startMove("target", nodes[2].name(2))
			time.Sleep(2 * time.Minute)
			expectFullNodeWorks(nodes)
			nodes[0].Start()
			nodes[2].FreeDisk()
			if nodes[1].awaitMoveEnd("target") != nodes[2].name(2) {
				nodes[1].awaitLogLine("the target node has a disk alarm")
			}
			expectForwarded(t, nodes[1], from)
		})
	}
}

// The producer writes more than the leader's files hold, and nothing announces the full disk beforehand.
func TestKafkaProducerOnAFullDisk(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := prepareCluster(t, 3, fixedLeaders+kafkaConfig+"disk_free_limit.absolute = 0\n")
		seeds := listenForKafka(nodes...)
		nodes[2].UseSmallDisk()
		launchCluster(t, nodes)
		awaitVoters(t, nodes)
		nodes[2].open().Declare("local", true, quorumArguments(1))
		nodes[2].open().Declare("target", true, streamWithReplicas(3))
		publishRange(nodes[2], "local", 0, 10)
		fillDisks(nodes[2])
		const producers, each = 10, 3
		results := make(chan error, producers*each)
		for range producers {
			c := newKafkaClient(t, seeds, kgo.ProducerBatchCompression(kgo.NoCompression()))
			for range each {
				c.Produce(t.Context(), &kgo.Record{Topic: "target", Value: []byte(largeBody[:900_000])},
					func(_ *kgo.Record, err error) { results <- err })
			}
		}
		time.Sleep(20 * time.Second)
		consumeRange(nodes[2], "local", 10)
		nodes[2].FreeDisk()
		for range producers * each {
			if err := <-results; err != nil {
				t.Fatal(err)
			}
		}
		nodes[0].awaitStreamReplicas("target", producers*each, allNames(nodes)...)
	})
}
