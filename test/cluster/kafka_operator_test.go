package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestOperatorAbortsKafkaTransactions aborts a transaction through each node, and then one whose coordinator is lost.
//
//tier:race
func TestOperatorAbortsKafkaTransactions(t *testing.T) {
	testcluster.Run(t, testOperatorAbortsKafkaTransactions)
}

func testOperatorAbortsKafkaTransactions(t *testing.T) {
	const list, stream = ":15672/api/leveret/kafka/transactions", ":15672/api/queues/%2F/events"
	nodes, seeds := startKafkaCluster(t)
	first, second, third := nodes[0], nodes[1], nodes[2]
	first.declareFilled("events", streamWithReplicas(1), 0)
	awaitSameDefinitions(t, nodes)
	begin := func(id string) (c *kgo.Client, byProducer string) {
		c = newKafkaClient(t, seeds, kgo.TransactionalID(id), kgo.TransactionTimeout(time.Hour))
		if err := c.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		r, err := c.ProduceSync(t.Context(), &kgo.Record{Topic: "events"}).First()
		if err != nil {
			t.Fatal(err)
		}
		return c, fmt.Sprint("abort_kafka_transaction --stream events --producer-id ", r.ProducerID)
	}
	run := func(n *node, words string, succeeds bool, parts ...string) {
		t.Helper()
		output, err := n.CLI(append([]string{"streams", "--data-dir", n.Dir()}, strings.Fields(words)...)...)
		if (err == nil) != succeeds {
			t.Fatalf("%s: %v: %s", words, err, output)
		}
		expectText(t, output, parts...)
	}
	for i, n := range nodes {
		id := fmt.Sprint("job/", i, strings.Repeat("x", 495))
		c, byProducer := begin(id)
		run(n, "list_kafka_transactions", true, id, "Ongoing", "events")
		n.awaitResponse(stream, fmt.Sprintf(`"stable_offset":%d,`, i))
		run(n, byProducer, false, "active on its coordinator")
		run(n, byProducer+" "+id, false, "either")
		run(n, "abort_kafka_transaction other", false, "does not exist")
		run(n, "abort_kafka_transaction "+id, true, "discards the records")
		run(n, "abort_kafka_transaction "+id, false, "not open")
		if c.EndTransaction(t.Context(), kgo.TryCommit) == nil {
			t.Fatal("the producer has committed an aborted transaction")
		}
		c.Close()
	}

	c, byProducer := begin("lost")
	c.Close()
	for path, permissions := range map[string]string{
		"transactions/%2F/lost":             `{"configure":".*","write":"events","read":".*"}`,
		"hanging-transactions/%2F/events/1": `{"configure":"lost","write":".*","read":".*"}`,
	} {
		first.put("permissions/%2F/guest", permissions)
		_, err := first.Request(http.MethodDelete, ":15672/api/leveret/kafka/"+path, "")
		expectText(t, fmt.Sprint(err), "refused")
	}
	first.put("permissions/%2F/guest", `{"configure":".*","write":".*","read":".*"}`)
	for i, n := range nodes[:2] {
		if output, err := n.CLI("queues", "--data-dir", n.Dir(), "delete_member", "amq.state.groups.kafka",
			n.name(i)); err != nil {
			t.Fatalf("delete_member: %v: %s", err, output)
		}
	}
	third.Kill()
	second.awaitResponse(list, `"state":"Unknown"`)
	eventuallySucceeds(t, func() error {
		output, err := first.ctl("forget_cluster_node " + third.name(2))
		if err == nil {
			expectText(t, output, "abort_kafka_transaction")
		}
		return err
	})
	second.awaitResponse(list, `"transactional_id":null`, `"state":"Hanging"`, `"streams":["events"]`)
	first.awaitResponse(":15692/metrics", "\nrabbitmq_kafka_transactions_open 1\n")
	first.awaitResponse(":15692/metrics/detailed?family=kafka_transaction_metrics",
		`max_age_seconds{vhost="/",queue="events"}`)
	run(second, byProducer, true, "discards the records")
	run(second, byProducer, false, "has no open transaction")
	second.awaitResponse(stream, `"stable_offset":4,`)
	first.awaitResponse(":15692/metrics", "\nrabbitmq_kafka_transaction_max_age_seconds 0\n")
}

// A node that starts without a stream's definition has its files, but has not replayed its aborts.
func TestSalvagedDefinitionsShowNoAbortedRecord(t *testing.T) {
	testcluster.Run(t, testSalvagedDefinitionsShowNoAbortedRecord)
}

func testSalvagedDefinitionsShowNoAbortedRecord(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	home := nodes[2]
	home.declareFilled("s", streamWithReplicas(1), 0)
	awaitSameDefinitions(t, nodes)
	c := newKafkaClient(t, seeds, kgo.TransactionalID("job"))
	if err := errors.Join(c.BeginTransaction(), c.ProduceSync(t.Context(), &kgo.Record{Topic: "s"}).FirstErr(),
		c.EndTransaction(t.Context(), kgo.TryAbort)); err != nil {
		t.Fatal(err)
	}
	c.Close()
	home.update("k=v", "flush="+strings.Repeat("x", 5<<20))
	home.Stop()
	home.flipKeys("\x00\x01/\x00\x01s")
	home.startOrSalvage()
	expectText(t, home.Output(), "definition was missing at startup")
	ch := home.open()
	ch.Prefetch(1)
	_, err := ch.Consume("s", "", false, false, false, false, nil)
	expectText(t, fmt.Sprint(err), "has no leader")
	home.Restart()
	home.expectUpdates("1 k=v")
}
