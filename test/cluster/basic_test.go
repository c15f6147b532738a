package cluster

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestDefinitionsAreVisibleOnAllNodes checks that a queue that was declared through one node can be
// used through the other nodes immediately.
func TestDefinitionsAreVisibleOnAllNodes(t *testing.T) {
	testcluster.Run(t, testDefinitionsAreVisibleOnAllNodes)
}

func testDefinitionsAreVisibleOnAllNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	a, b, c := nodes[0].open(), nodes[1].open(), nodes[2].open()
	for i := range 20 {
		q := fmt.Sprint("q", i)
		a.Declare(q, true, nil)
		b.Publish(q, amqp.Persistent, "hello")
		if d := c.Pull(q); string(d.Body) != "hello" || d.Ack(false) != nil {
			t.Fatalf("%s has %q", q, d.Body)
		}
	}
	declareConcurrently(t, nodes)
	runRPC(t, nodes)
}

// declareConcurrently declares the same queue through all nodes simultaneously, with different
// arguments. Exactly one declare must succeed, and the others must fail with 406.
func declareConcurrently(t *testing.T, nodes []*node) {
	for i := range 10 {
		codes := make([]int, len(nodes))
		var all sync.WaitGroup
		for k, n := range nodes {
			ch := n.open()
			all.Go(func() {
				_, err := ch.QueueDeclare(fmt.Sprint("same", i), true, false, false, false, amqp.Table{"x-max-length": k + 1})
				codes[k] = client.ReplyCode(err)
			})
		}
		all.Wait()
		created := 0
		for _, c := range codes {
			if c == 0 {
				created++
			} else if c != amqp.PreconditionFailed {
				t.Errorf("a declare failed with %d, want 406", c)
			}
		}
		if created != 1 {
			t.Errorf("%d of %d nodes created the queue: %v", created, len(nodes), codes)
		}
	}
}

// TestClassicQueueIsUnavailableWhileItsNodeIsDown checks that clients get RabbitMQ's error while
// the home node of a durable queue is down, and that the queue has every message when the node
// returns.
func TestClassicQueueIsUnavailableWhileItsNodeIsDown(t *testing.T) {
	testcluster.Run(t, testClassicQueueIsUnavailableWhileItsNodeIsDown)
}

func testClassicQueueIsUnavailableWhileItsNodeIsDown(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	home, here := nodes[1], nodes[0].open()
	home.open().Declare("work", true, nil)
	var bodies []string
	for i := range 100 {
		bodies = append(bodies, fmt.Sprint("m", i))
	}
	here.Publish("work", amqp.Persistent, bodies...)
	worker := nodes[2].open()
	worker.Prefetch(10)
	cancelled := worker.NotifyCancel(make(chan string, 1))
	deliveries := worker.Deliveries("work", false)
	for _, d := range client.Take(t, deliveries, 5) {
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	worker.Ready("work") // a round trip, so that the acks have arrived
	// An ack is synced within 200 ms, so a kill may undo the newest ones. A confirm syncs them, too.
	here.Publish("work", amqp.Persistent, "m100")
	home.Kill()
	<-cancelled
	confirm, err := here.PublishWithDeferredConfirm("", "work", true, false, amqp.Publishing{
		DeliveryMode: amqp.Persistent, Body: []byte("lost"),
	})
	if err != nil || confirm.Wait() {
		t.Fatalf("a publish to the dead node was not nacked (error: %v)", err)
	}
	ch := nodes[0].open()
	_, err = ch.QueuePurge("work", false)
	want := fmt.Sprintf("NOT_FOUND - home node '%s' of durable queue 'work' in vhost '/' is down or inaccessible", nodes[1].name(1))
	if e, ok := err.(*amqp.Error); !ok || e.Code != amqp.NotFound || e.Reason != want {
		t.Errorf("purge: %v, want %s", err, want)
	}
	waiting, declared := nodes[0].open(), make(chan error, 1)
	go func() {
		_, err := waiting.QueueDeclare("work", true, false, false, false, nil)
		declared <- err
	}()
	nodes[2].open().Declare("other", true, nil)
	if m := string(nodes[0].get(":15692/metrics")); !strings.Contains(m, "\nrabbitmq_unreachable_cluster_peers_count 1\n") {
		t.Errorf("the metrics do not report an unreachable node: %s", m)
	}
	home.Start()
	if err := <-declared; err != nil {
		t.Errorf("the declare that waited for the node failed: %v", err)
	}
	back := nodes[0].open()
	eventually(t, "the queue is back", func() bool { n, exists := back.Ready("work"); return exists && n == 96 })
	for i, body := range append(bodies[5:], "m100") {
		d := back.Pull("work")
		if string(d.Body) != body || i < 5 && !d.Redelivered {
			t.Fatalf("message %d is %q, redelivered %v", i, d.Body, d.Redelivered)
		}
	}
}

// TestExclusiveQueueNameIsFreedWhenItsNodeDies checks that a client whose node has died can declare
// its exclusive queue again through another node.
func TestExclusiveQueueNameIsFreedWhenItsNodeDies(t *testing.T) {
	testcluster.Run(t, testExclusiveQueueNameIsFreedWhenItsNodeDies)
}

func testExclusiveQueueNameIsFreedWhenItsNodeDies(t *testing.T) {
	nodes := startCluster(t, 3)
	ch, err := client.Dial(nodes[2].URL())
	if err != nil {
		t.Fatal(err)
	}
	first := client.OpenOn(t, ch)
	if _, err := first.QueueDeclare("mine", false, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	_, err = nodes[0].open().QueueDeclare("mine", false, false, true, false, nil)
	if client.ReplyCode(err) != amqp.ResourceLocked {
		t.Fatalf("the declare on another connection returned %v, want 405", err)
	}
	nodes[2].Kill()
	var second *client.Channel
	eventually(t, "the name is free", func() bool {
		second = nodes[0].open()
		_, err := second.QueueDeclare("mine", false, false, true, false, nil)
		return err == nil
	})
	second.Publish("mine", amqp.Transient, "hello")
	nodes[2].Start()
	if d := second.Pull("mine"); string(d.Body) != "hello" {
		t.Fatalf("got %q", d.Body)
	}
}

// TestTransientQueuesAreDeletedWithTheirNode checks that publishes to the transient and exclusive
// queues of a dead node are nacked until the cluster has deleted these queues, with their bindings
// and auto-delete exchanges.
func TestTransientQueuesAreDeletedWithTheirNode(t *testing.T) {
	testcluster.Run(t, testTransientQueuesAreDeletedWithTheirNode)
}

func testTransientQueuesAreDeletedWithTheirNode(t *testing.T) {
	nodes := startCluster(t, 3)
	doomed, survivor := nodes[2].open(), nodes[0].open()
	if err := survivor.ExchangeDeclare("news", "fanout", false, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	doomed.Temporary("news", "")
	doomed.Declare("passing", false, nil)
	survivor.Publish("passing", amqp.Transient, "one") // also turns confirms on
	nodes[2].Kill()
	eventually(t, "a publish is confirmed", func() bool {
		confirm, err := survivor.PublishWithDeferredConfirm("", "passing", false, false, amqp.Publishing{})
		return err == nil && confirm.Wait()
	})
	eventually(t, "the auto-delete exchange is deleted", func() bool {
		err := nodes[1].open().ExchangeDeclarePassive("news", "fanout", false, true, false, false, nil)
		return client.ReplyCode(err) == amqp.NotFound
	})
	if queues := string(nodes[0].get(":15672/api/queues?columns=name")); queues != "[]" {
		t.Errorf("the queues are %s, want none", queues)
	}
}

// TestNodeServesLocalQueuesWithoutMajority kills all nodes and starts one. It must serve its
// classic queues before the other nodes return.
func TestNodeServesLocalQueuesWithoutMajority(t *testing.T) {
	testcluster.Run(t, testNodeServesLocalQueuesWithoutMajority)
}

func testNodeServesLocalQueuesWithoutMajority(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	nodes[1].open().Declare("work", true, nil)
	nodes[1].open().Publish("work", amqp.Persistent, "kept")
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	for _, n := range nodes {
		n.Kill()
	}
	nodes[1].Start()
	if d := nodes[1].open().Pull("work"); string(d.Body) != "kept" || d.Ack(false) != nil {
		t.Fatalf("got %q", d.Body)
	}
	nodes[0].Start()
	nodes[2].Start()
	nodes[1].open().Declare("more", true, nil)
	nodes[0].open().Publish("more", amqp.Persistent, "hello")
}

// TestListsAgree checks that every node reports the same queues and consumers, wherever the queues
// and their clients are.
func TestListsAgree(t *testing.T) { testcluster.Run(t, testListsAgree) }

func testListsAgree(t *testing.T) {
	nodes := startCluster(t, 3)
	home, near, far := nodes[0].open(), nodes[1].open(), nodes[2].open()
	single := amqp.Table{"x-single-active-consumer": true}
	home.Declare("shared", true, nil)
	home.Declare("owned", true, nil)
	home.Declare("single", true, single)
	consume := func(ch *client.Channel, queue, tag string, exclusive bool) {
		if _, err := ch.Consume(queue, tag, false, exclusive, false, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	consume(near, "shared", "shared-near", false)
	consume(far, "shared", "shared-far", false)
	consume(far, "owned", "owner", true)
	consume(near, "single", "first", false)
	consume(far, "single", "second", false)
	columns := "?columns=name,exclusive_consumer_tag,single_active_consumer_tag,deliveries,consumers," +
		"consumer_details.consumer_tag,consumer_details.active,consumer_details.activity_status,consumer_details.messages_unacknowledged"
	home.Publish("owned", amqp.Persistent, "held")
	const tags = `[{"name":"owned","exclusive_consumer_tag":"owner","single_active_consumer_tag":null},` +
		`{"name":"shared","exclusive_consumer_tag":null,"single_active_consumer_tag":null},` +
		`{"name":"single","exclusive_consumer_tag":null,"single_active_consumer_tag":"first"}]`
	for _, n := range nodes {
		eventually(t, "the node reports the exclusive and active consumers", func() bool {
			return string(n.get(":15672/api/queues?sort=name&columns=name,exclusive_consumer_tag,single_active_consumer_tag")) == tags
		})
		eventually(t, "the node reports the unacknowledged message of a remote consumer", func() bool {
			return strings.Contains(string(n.get(":15672/api/consumers?columns=consumer_tag,messages_unacknowledged")), `{"consumer_tag":"owner","messages_unacknowledged":1}`)
		})
	}
	for _, path := range []string{"consumers", "queues/%2F/shared" + columns, "queues/%2F/owned" + columns, "queues/%2F/single" + columns} {
		want := string(nodes[0].get(":15672/api/" + path))
		for _, n := range nodes[1:] {
			if got := string(n.get(":15672/api/" + path)); got != want {
				t.Errorf("%s: one node reports\n%s\nand another\n%s", path, want, got)
			}
		}
	}
	waiting := `{"consumer_tag":"second","active":false,"activity_status":"waiting"}`
	if got := string(nodes[0].get(":15672/api/consumers?columns=consumer_tag,active,activity_status")); strings.Count(got, `"active":true`) != 4 || !strings.Contains(got, waiting) {
		t.Errorf("want four active consumers and \"second\" waiting, got %s", got)
	}
}
