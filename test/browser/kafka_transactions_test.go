package browser

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestKafkaTransactionIsAborted(t *testing.T) {
	n := startWithKafka(t)
	n.Declare("orders", true, amqp.Table{"x-queue-type": "stream"})
	n.Publish("orders", amqp.Persistent, "a", "b")
	client, err := kgo.NewClient(kgo.SeedBrokers(n.server.KafkaAddr()), kgo.TransactionalID(markup),
		kgo.TransactionTimeout(time.Hour))
	n.must(err)
	defer client.Close()
	n.must(client.BeginTransaction())
	n.must(client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())

	p := n.openUI("#/queues/%2F/orders")
	p.see("stable offset 2")
	p.click("Streams")
	p.click("Transactions")
	p.seeRow("Open transactions", markup+"|", "Ongoing|", "|orders|")
	p.click("Abort…")
	p.see("Its records and offsets will be discarded permanently.")
	p.click("Abort transaction")
	p.see("No open transactions.")
	if client.EndTransaction(t.Context(), kgo.TryCommit) == nil {
		t.Error("the producer has committed the aborted transaction")
	}
}
