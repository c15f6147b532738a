package stomp_test

import (
	"context"
	"log/slog"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/server"
)

func startThreeNodes(t *testing.T) []*server.Server {
	o := server.Options{HTTP: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler),
		STOMP: server.STOMP{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}}}
	o.Cluster.Placement.ClassicReplicas = 1 // so that a queue can be down
	nodes := nodetest.StartAll(t, nodetest.Cluster(t, 3, o)...)
	for _, n := range nodes {
		client.AwaitNodes(t, n.HTTPAddr(), len(nodes))
	}
	return nodes
}

// TestFailover stops the node that leads a quorum queue and hosts a classic one, while clients use them through the
// other nodes.
func TestFailover(t *testing.T) {
	nodes := startThreeNodes(t)
	connect := func(i int) *stomptest.Client { return stomptest.Dial(t, nodes[i].STOMPAddr()).Connect() }
	first, publisher, consumer := connect(0), connect(1), connect(2)
	first.Do("SEND", "old", "destination:/queue/quorum", "x-queue-type:quorum")
	first.Do("SEND", "remote", "destination:/queue/classic")

	// A transaction moves a message from the remote queue to the replicated one.
	consumer.Do("SUBSCRIBE", "", "id:c", "destination:/queue/classic", "ack:client")
	id := consumer.ExpectMessage("remote").Get("ack")
	consumer.Do("BEGIN", "", "transaction:t")
	consumer.Send("SEND", "moved", "destination:/amq/queue/quorum", "transaction:t")
	consumer.Send("ACK", "", "id:"+id, "transaction:t")
	consumer.Do("COMMIT", "", "transaction:t")
	consumer.Do("UNSUBSCRIBE", "", "id:c")

	consumer.Do("SUBSCRIBE", "", "id:q", "destination:/amq/queue/quorum", "ack:client", "prefetch-count:2")
	consumer.ExpectMessage("old")
	held := consumer.ExpectMessage("moved").Get("ack")

	const messages = 200
	stopped := make(chan error, 1)
	for i := range messages {
		if i == messages/2 {
			go func() { stopped <- nodes[0].Shutdown(context.Background()) }()
			first.Expect("ERROR", "message:connection_forced")
			first.Close()
		}
		publisher.Send("SEND", strconv.Itoa(i), "destination:/amq/queue/quorum", "receipt:"+strconv.Itoa(i))
	}
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	publisher.Send("SEND", "last", "destination:/amq/queue/quorum")
	publisher.Send("DISCONNECT", "", "receipt:"+strconv.Itoa(messages))
	for i := range messages + 1 {
		publisher.Expect("RECEIPT", "receipt-id:"+strconv.Itoa(i))
	}
	for i := range messages {
		consumer.Send("ACK", "", "id:"+held)
		held = consumer.ExpectMessage(strconv.Itoa(i)).Get("ack")
	}
	consumer.ExpectMessage("last")

	// The classic queue is down, so there is no receipt.
	publisher = connect(1)
	publisher.Send("SEND", "lost", "destination:/amq/queue/classic", "receipt:r")
	publisher.Expect("ERROR", "message:Message refused", "receipt-id:r")
}
