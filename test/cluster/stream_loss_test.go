package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// A stream's files have the batches of transactions, and only the message store has their aborts.
func TestSalvageHoldsTransactions(t *testing.T) {
	for name, size := range map[string]int{"standalone": 1, "only replica": 3} {
		testcluster.RunCase(t, name, func(t *testing.T) { testSalvageHoldsTransactions(t, size) })
	}
}

func testSalvageHoldsTransactions(t *testing.T, size int) {
	const stream = ":15672/api/queues/%2F/s"
	var nodes []*node
	var seeds []string
	if size > 1 {
		nodes, seeds = startKafkaCluster(t)
	} else {
		nodes = []*node{prepareStandalone(t, testcluster.Reserve(t, 1), 0)}
		nodes[0].appendConfig(kafkaConfig)
		seeds = listenForKafka(nodes...)
		nodes[0].Start()
	}
	n, other := nodes[size-1], nodes[0]
	n.open().Declare("s", true, streamWithReplicas(1))
	awaitSameDefinitions(t, nodes)
	produce := func(id, key, value string, end kgo.TransactionEndTry) (producer int64) {
		r, options := &kgo.Record{Topic: "s", Key: []byte(key), Value: []byte(value)}, []kgo.Opt(nil)
		if id != "" {
			options = append(options, kgo.TransactionalID(id))
		}
		c := newKafkaClient(t, seeds, options...)
		defer c.Close()
		var err error
		if id == "" {
			err = c.ProduceSync(t.Context(), r).FirstErr()
		} else {
			err = errors.Join(c.BeginTransaction(), c.ProduceSync(t.Context(), r).FirstErr(),
				c.EndTransaction(t.Context(), end))
		}
		if err != nil {
			t.Fatal(err)
		}
		return r.ProducerID
	}
	produce("", "a", "idempotent", kgo.TryCommit)
	produce("good", "k", "committed", kgo.TryCommit)
	aborted := produce("bad", "k", "aborted", kgo.TryAbort)
	n.update("z=last", "flush="+strings.Repeat("x", 5<<20))
	time.Sleep(time.Second)
	n.Stop()
	n.removeData("log")
	n.startOrSalvage()
	n.awaitResponse(stream, `"stable_offset":1,`)
	expectText(t, n.Output(), "may have lost the aborts")
	n.setCompaction(true, "")
	n.Restart()
	time.Sleep(5 * time.Second)
	other.awaitResponse(stream, `"stable_offset":1,`)
	n.expectDoctor(t, "hanging_transaction", "commit_kafka_transaction")
	other.awaitResponse(":15672/api/leveret/kafka/transactions", `"state":"Hanging"`, `"outcome_lost":true`)

	other.mustRun("streams", fmt.Sprint("abort_kafka_transaction --stream s --producer-id ", aborted))
	n.Restart()
	other.awaitResponse(stream, `"stable_offset":1,`)
	other.mustRun("streams", "commit_kafka_transaction --stream s --producer-id all")
	for range 2 {
		other.expectUpdates("0 a=idempotent", "1 k=committed", "3 z=last")
		n.Restart()
	}
	output, err := other.CLI("streams", "--data-dir", other.Dir(), "commit_kafka_transaction", "--stream", "s",
		"--producer-id", "all")
	expectText(t, fmt.Sprint(output, err), "has no open transaction")
}
