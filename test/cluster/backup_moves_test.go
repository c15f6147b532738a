package cluster

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// A ring has the queues NAME-0 to NAME-2, one on each node, through which ringMessages messages circulate. pass moves
// a delivery to the next queue.
type ring struct {
	arguments amqp.Table
	pass      func(ch *amqp.Channel, d amqp.Delivery, next string) error
}

const ringMessages = 12

func passByReject(_ *amqp.Channel, d amqp.Delivery, _ string) error { return d.Reject(false) }

func passByConfirm(exchange string) func(*amqp.Channel, amqp.Delivery, string) error {
	return func(ch *amqp.Channel, d amqp.Delivery, next string) error {
		confirm, err := ch.PublishWithDeferredConfirm(exchange, next, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: d.Body, Headers: amqp.Table{"x-delay": 30}})
		if err != nil || !confirm.Wait() {
			return d.Nack(false, true)
		}
		return d.Ack(false)
	}
}

func passByTransaction(ch *amqp.Channel, d amqp.Delivery, next string) error {
	_ = ch.Publish("", next, false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Body: d.Body})
	_ = d.Ack(false)
	return ch.TxCommit()
}

var rings = map[string]ring{
	"dead":    {nil, passByReject},
	"quorum":  {quorumType, passByReject},
	"relay":   {nil, passByConfirm("")},
	"tx":      {nil, passByTransaction},
	"delayed": {nil, passByConfirm("delays")},
	"shovel":  {nil, passByConfirm("")}, // a shovel empties shovel-1
	"redrive": {nil, passByReject},      // redrives return the messages of redrive-1
	"moved":   {nil, passByConfirm("")}, // moved-0 moves from node to node
}

// circulate keeps the messages of all rings moving until stop.
func circulate(t *testing.T, nodes []*node) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	nodes[0].put("exchanges/%2f/delays", `{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"direct"}}`)
	for name, r := range rings {
		for i, n := range nodes {
			queue, next := fmt.Sprint(name, "-", i), fmt.Sprint(name, "-", (i+1)%len(nodes))
			arguments := amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": next}
			maps.Copy(arguments, r.arguments)
			n.open().Declare(queue, true, arguments)
			if queue == "shovel-1" || queue == "redrive-1" {
				continue
			}
			ch, deliveries := openRingWorker(ctx, n, queue)
			running.Go(func() {
				for d := range deliveries {
					if time.Sleep(40 * time.Millisecond); r.pass(ch, d, next) != nil && ctx.Err() == nil {
						t.Errorf("the worker of %s has failed", queue)
					}
				}
			})
		}
		publishRange(nodes[0], name+"-0", 0, ringMessages)
	}
	nodes[0].setLink("shovel", "ring", object{"src-uri": "amqp://", "src-queue": "shovel-1", "dest-uri": "amqp://",
		"dest-queue": "shovel-2"})
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ { // both are refused while their predecessor runs
			_, _ = nodes[0].Request("POST", ":15672/api/leveret/queues/%2f/redrive-1/redrive", "{}")
			_, _ = nodes[0].Request("POST", movePath("moved-0"), jsonText(object{"node": nodes[i%3].name(i % 3)}))
			time.Sleep(170 * time.Millisecond)
		}
	})
	return stop
}

func openRingWorker(ctx context.Context, n *node, queue string) (*amqp.Channel, <-chan amqp.Delivery) {
	must := func(err error) {
		if err != nil {
			n.t.Fatal(queue, err)
		}
	}
	c, err := client.DialUntil(ctx, n.URL(), client.Timeout)
	must(err)
	ch, err := c.Channel()
	must(err)
	if strings.HasPrefix(queue, "tx") {
		must(ch.Tx())
	} else {
		must(ch.Confirm(false))
	}
	must(ch.QueueBind(queue, queue, "delays", false, nil))
	must(ch.Qos(2, 0, false))
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	must(err)
	return ch, deliveries
}

// expectRings requires every message somewhere in its ring.
func expectRings(t *testing.T, n *node) {
	t.Helper()
	missing, ch := map[string]bool{}, n.open()
	defer ch.Close()
	for name := range rings {
		for i := range ringMessages {
			missing[fmt.Sprint(name, " m", i)] = true
		}
	}
	n.awaitResponse(":15692/metrics", "rabbitmq_queues_without_quorum 0", "rabbitmq_unreachable_cluster_peers_count 0")
	eventuallySucceeds(t, func() error {
		for name := range rings {
			for i := range 3 {
				for _, d := range ch.Drain(fmt.Sprint(name, "-", i)) {
					delete(missing, name+" "+string(d.Body))
				}
			}
		}
		if len(missing) > 0 {
			time.Sleep(time.Second)
			return fmt.Errorf("the restored cluster lacks %v", missing)
		}
		return nil
	})
}

// TestClusterBackupKeepsMovingMessages restores each backup under new names, beside the original. One node begins its
// hold late, so without the holds it would settle messages whose copies the other backups lack.
func TestClusterBackupKeepsMovingMessages(t *testing.T) {
	testcluster.RunAlone(t, testClusterBackupKeepsMovingMessages)
}

func testClusterBackupKeepsMovingMessages(t *testing.T) {
	const config = "enabled_plugins = rabbitmq_management,rabbitmq_prometheus,rabbitmq_shovel,rabbitmq_delayed_message_exchange\n"
	nodes, copies := startSlowBackups(t, "150ms", config), prepareCluster(t, 3, singleCopies+fixedLeaders+config)
	stop := circulate(t, nodes)
	var files []string
	for i := range testkit.Size(20, 2, 1) {
		time.Sleep(time.Duration(100+17*i) * time.Millisecond)
		files = append(files, fmt.Sprint(nodes[0].backupFile(), i))
		nodes[i%3].mustRun("ctl", "backup_cluster "+files[i])
	}
	stop()
	renames := ""
	for i := range nodes {
		renames += fmt.Sprintf(" --rename %s=%s", nodes[i].name(i), copies[i].name(i))
	}
	for _, file := range files {
		for _, n := range copies {
			n.mustRun("ctl", "restore_cluster "+file+" --config "+n.ConfigFile+renames)
		}
		launchCluster(t, copies)
		expectRings(t, copies[0])
		loseDisks(copies...)
		_ = os.Remove(file)
	}
	expectRings(t, nodes[0])
}

// TestClusterBackupKeepsHistory finishes tasks on the node that begins its hold late. Each must be in the restored
// queue or in its history, which is on another node.
func TestClusterBackupKeepsHistory(t *testing.T) { testcluster.Run(t, testClusterBackupKeepsHistory) }

func testClusterBackupKeepsHistory(t *testing.T) {
	const tasks = 60
	nodes := startSlowBackups(t, "150ms", "")
	nodes[0].open().Declare("history", true, streamWithReplicas(1))
	ch, file := nodes[2].open(), nodes[0].backupFile()
	ch.Declare("tasks", true, amqp.Table{"x-history-stream": "history", "x-id-by": "message-id"})
	for i := range tasks {
		submitTasks(t, ch, "tasks", fmt.Sprint(i))
	}
	wait := nodes[0].startBackup(nodes[2], "hold", file)
	for range tasks {
		if err := ch.Pull("tasks").Ack(false); err != nil {
			t.Fatal(err)
		}
		submitTasks(t, ch, "tasks", "later") // its fsync also stores the acknowledgements
		time.Sleep(5 * time.Millisecond)
	}
	if output, err := wait(); err != nil {
		t.Fatal(err, output)
	}
	loseDisks(nodes...)
	for _, n := range nodes {
		n.mustRun("ctl", "restore_cluster "+file+" --config "+n.ConfigFile)
	}
	launchCluster(t, nodes)
	eventuallySucceeds(t, func() error {
		for i := range tasks {
			state := nodes[2].findTask("tasks", fmt.Sprint(i))
			if !strings.Contains(state, "ready") && !strings.Contains(state, "finished acked") {
				return fmt.Errorf("task %d has the state %q", i, state)
			}
		}
		return nil
	})
}
