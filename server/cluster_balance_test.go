package server_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/server"
)

// rebalancingDelay is the shortest delay that a node accepts.
const rebalancingDelay = 2 * time.Second

// changeByAPI sends a request with a JSON body to a node's management API, and requires success.
func changeByAPI(t *testing.T, n *server.Server, method, path, body string) {
	t.Helper()
	apitest.Client{URL: "http://guest:guest@" + n.HTTPAddr()}.Call(t, method, path, body)
}

// placedQueue is where the management API says that a queue is.
type placedQueue struct {
	Name, Node string
	Members    []string
}

func placedQueues(t *testing.T, n *server.Server) []placedQueue {
	t.Helper()
	return getJSON[[]placedQueue](t, n, "/api/queues?columns=name,node,members")
}

// countByNode returns how many queues each node leads or hosts, and how many quorum queue replicas
// it has.
func countByNode(t *testing.T, n *server.Server) (leaders, replicas map[string]int) {
	t.Helper()
	leaders, replicas = map[string]int{}, map[string]int{}
	for _, q := range placedQueues(t, n) {
		leaders[q.Node]++
		for _, member := range q.Members {
			replicas[member]++
		}
	}
	return leaders, replicas
}

// awaitLeaderLimit waits until the queues have leaders, and no node leads more than limit.
func awaitLeaderLimit(t *testing.T, n *server.Server, queues, limit int) {
	t.Helper()
	await(t, fmt.Sprint("no node leads more than ", limit, " queues"), func() bool {
		leaders, _ := countByNode(t, n)
		total := 0
		for node, count := range leaders {
			if node != "" && count <= limit {
				total += count
			}
		}
		return total == queues
	})
}

// sumOfMetric adds up a metric without labels over nodes.
func sumOfMetric(t *testing.T, nodes []*server.Server, name string) (sum int) {
	t.Helper()
	for _, n := range nodes {
		_, metrics := server.Handlers(n) // a drained node has closed its port
		response := httptest.NewRecorder()
		metrics.ServeHTTP(response, httptest.NewRequest("GET", "/metrics", nil))
		_, rest, _ := strings.Cut(response.Body.String(), "\n"+name+" ")
		line, _, _ := strings.Cut(rest, "\n")
		value, err := strconv.Atoi(line)
		if err != nil {
			t.Fatalf("metric %s: %v", name, err)
		}
		sum += value
	}
	return sum
}

// numberedStream publishes numbered messages to one queue, and checks that its consumer receives each
// once and in order. The consumer holds its first messages unacknowledged until finish.
type numberedStream struct {
	queue               string
	confirmed, received atomic.Int64
	consumer            *amqp091.Channel
	connections         []*amqp091.Connection
	publishing          sync.WaitGroup
	consuming           sync.WaitGroup
}

const heldMessages = 5

// startNumberedStream starts a stream that publishes until ctx is cancelled.
func startNumberedStream(ctx context.Context, t *testing.T, queue string, from, to *server.Server) *numberedStream {
	t.Helper()
	publisher, consumer := client.Open(t, from.URL()), client.Open(t, to.URL())
	s := &numberedStream{queue: queue, consumer: consumer.Channel,
		connections: []*amqp091.Connection{publisher.Connection, consumer.Connection}}
	deliveries := consumer.Deliveries(queue, false)
	testkit.Check(t, publisher.Confirm(false))
	s.consuming.Go(func() {
		for d := range deliveries {
			want := s.received.Load()
			if d.Redelivered || string(d.Body) != fmt.Sprint(want) {
				t.Errorf("%s: got message %s (redelivered: %v), want %d", queue, d.Body, d.Redelivered, want)
			}
			if want >= heldMessages {
				_ = d.Ack(false) // finish notices a message that stays in the queue
			}
			s.received.Add(1)
		}
	})
	s.publishing.Go(func() {
		// At the full size, every sync of a slow disk overlaps a publish.
		pace := time.Tick(testkit.Size[time.Duration](10, 250, 250) * time.Millisecond)
		for ctx.Err() == nil {
			sent, err := publisher.PublishWithDeferredConfirm("", queue, false, false,
				amqp091.Publishing{Body: fmt.Append(nil, s.confirmed.Load())})
			if err != nil || !sent.Wait() {
				t.Errorf("%s: a message was not confirmed: %v", queue, err)
				return
			}
			if s.confirmed.Add(1) > heldMessages {
				<-pace
			}
		}
	})
	t.Cleanup(s.close)
	await(t, "the consumer holds messages", func() bool { return s.received.Load() > heldMessages })
	return s
}

// finish acknowledges the held messages, and checks that none is left. Publishing must be cancelled.
func (s *numberedStream) finish(t *testing.T, n *server.Server) {
	t.Helper()
	s.publishing.Wait()
	await(t, "all messages of "+s.queue+" have arrived", func() bool { return s.received.Load() >= s.confirmed.Load() })
	if err := s.consumer.Ack(heldMessages, true); err != nil {
		t.Fatal(err)
	}
	await(t, s.queue+" is empty", func() bool {
		return getJSON[struct{ Messages int }](t, n, "/api/queues/%2F/"+s.queue).Messages == 0
	})
	s.close()
}

func (s *numberedStream) close() {
	for _, c := range s.connections {
		_ = c.Close() // it may be closed already
	}
	s.publishing.Wait()
	s.consuming.Wait()
}

// TestLeadersSpreadWithoutRedeliveries restarts a node and then adds one, while all queues are under
// load and have unacknowledged messages. It then empties the new node, which must stay empty.
//
//tier:slow
func TestLeadersSpreadWithoutRedeliveries(t *testing.T) {
	testkit.RunVirtual(t, testLeadersSpreadWithoutRedeliveries)
}

func testLeadersSpreadWithoutRedeliveries(t *testing.T) {
	const queues = 10
	options := seededOptions(t, 4, server.Balancing{LeaderRebalancingDelay: rebalancingDelay})
	for i := range options {
		options[i].Cluster.Seeds = options[i].Cluster.Seeds[:3]
	}
	// The followers of the first node sync faster than it does. A plain Raft transfer would therefore
	// commit deliveries that this node has not sent yet, and they would be redelivered.
	slowDisk := memfs.New()
	slowDisk.SetFault(func(_ int, op, _ string) error {
		if op == "sync" {
			<-time.After(40 * time.Millisecond)
		}
		return nil
	})
	options[0].Trial.FS = slowDisk
	nodes := startTogether(t, options[:3])
	nodes[2].Drain() // nothing moves before the load has started
	changeByAPI(t, nodes[0], "PUT", "/api/policies/%2F/ha", `{"pattern":"^q1$","definition":{"ha-mode":"exactly","ha-params":3}}`)
	ctx, stopPublishing := context.WithCancel(t.Context())
	defer stopPublishing()
	var streams []*numberedStream
	for i := range queues {
		name, arguments := fmt.Sprint("q", i), quorumArgs(3)
		if i == 1 {
			arguments = nil
		}
		declareWith(t, nodes[0], name, arguments, 0)
		streams = append(streams, startNumberedStream(ctx, t, name, nodes[i/2%2], nodes[i%2]))
	}
	stop(t, nodes[2])
	nodes[2] = start(t, options[2])
	awaitLeaderLimit(t, nodes[0], queues, 4)

	options[3].Cluster.Seeds = nil
	if err := join(t, options[3], options[0].Cluster.Listen); err != nil {
		t.Fatal(err)
	}
	nodes = append(nodes, start(t, options[3]))
	awaitLeaderLimit(t, nodes[0], queues, 3)
	stopPublishing()
	for _, s := range streams {
		s.finish(t, nodes[0])
	}
	for _, q := range placedQueues(t, nodes[0]) {
		if q.Name != "q1" && len(q.Members) != 3 {
			t.Errorf("%s has the replicas %v, want three", q.Name, q.Members)
		}
	}
	await(t, "the metrics count the steps", func() bool {
		return sumOfMetric(t, nodes, "rabbitmq_rebalancing_leader_transfers_total") >= 7 &&
			sumOfMetric(t, nodes, "rabbitmq_rebalancing_replica_moves_total") >= 1
	})

	changeByAPI(t, nodes[0], "DELETE", "/api/queues/%2F/q1", "")
	changeByAPI(t, nodes[0], "DELETE", "/api/queues/quorum/replicas/on/"+options[3].NodeName+"/shrink", "{}")
	for i := range 6 {
		declareWith(t, nodes[0], fmt.Sprint("later", i), quorumArgs(3), 0)
	}
	awaitLeaderLimit(t, nodes[0], queues-1+6, 6)
	if _, replicas := countByNode(t, nodes[0]); replicas[options[3].NodeName] != 0 {
		t.Errorf("the shrunk node has replicas again: %v", replicas)
	}
}

// TestRebalancingPauses checks that no leader moves while one node, which neither coordinates nor
// leads, has rebalancing turned off, is drained, or has an alarm.
func TestRebalancingPauses(t *testing.T) { testkit.RunVirtual(t, testRebalancingPauses) }

func testRebalancingPauses(t *testing.T) {
	options := seededOptions(t, 3, server.Balancing{LeaderRebalancingDelay: rebalancingDelay})
	options[2].Cluster.Balancing.DisableLeaderRebalancing = true
	nodes := startTogether(t, options)
	for i := range 4 {
		declareWith(t, nodes[0], fmt.Sprint("q", i), quorumArgs(3), 1)
	}
	expectNoTransfer := func(while string) {
		t.Helper()
		<-time.After(2*rebalancingDelay + time.Second) // no event shows that nothing happens
		if count := sumOfMetric(t, nodes, "rabbitmq_rebalancing_leader_transfers_total"); count > 0 {
			t.Fatalf("%d leaders moved while %s", count, while)
		}
	}
	expectNoTransfer("rebalancing was turned off")
	nodes[1].Drain()
	stop(t, nodes[2])
	options[2].Cluster.Balancing.DisableLeaderRebalancing = false
	nodes[2] = start(t, options[2])
	expectNoTransfer("a node was drained")
	nodes[2].SetWatermarks(server.Watermarks{Memory: 1})
	if err := nodes[1].Revive(t.Context()); err != nil {
		t.Fatal(err)
	}
	expectNoTransfer("a node had an alarm")
	nodes[2].SetWatermarks(server.Watermarks{})
	awaitLeaderLimit(t, nodes[0], 4, 2)
}
