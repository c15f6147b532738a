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

	"github.com/leveretmq/leveret/internal/testsize"
	"github.com/leveretmq/leveret/test/harness/client"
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
		for _, size := range testsize.Pick([]int{1, 3}, []int{1, 3}, []int{1}) {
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

func TestForwardingToAFullDisk(t *testing.T) {
	for name, arguments := range map[string]amqp.Table{"classic": nil, "quorum": quorumArguments(3),
		"stream": streamWithReplicas(1)} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes := startWithSmallDisk(t)
			if arguments == nil {
				nodes[2].bindUnreplicated("target")
			} else {
				nodes[2].open().Declare("target", true, arguments)
			}
			fillDisks(nodes[2])
			if publishOne(nodes[1].open(), "target", amqp.Publishing{}, strings.Repeat("v", 10<<20)) {
				t.Fatal("a message that cannot be stored was confirmed")
			}
			nodes[2].awaitLogLine("rejecting messages that were published through other nodes")
			expectFullNodeWorks(nodes)
			nodes[0].Start()
			nodes[2].FreeDisk()
			publishRange(nodes[1], "target", 0, 10)
		})
	}
}
