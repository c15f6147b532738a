package links

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

func testQueueLinkMatchesRabbitMQ(t *testing.T, b brokers) {
	for _, queueType := range []string{"classic", "quorum"} {
		t.Run(queueType, func(t *testing.T) {
			compare(t, b, func(t *testing.T, up, down *vhost) string {
				down.ch.Declare("fq", true, amqp.Table{"x-queue-type": queueType, "x-max-length": 100})
				down.federate(up, nil)
				up.awaitReady("fq", 0) // the link declares the queue
				topology := up.topology()
				up.ch.Bind("fq", "k", "amq.direct")
				visit := message.Table{{Name: "uri", Value: "amqp://" + up.broker.amqp + "/" + up.name},
					{Name: "queue", Value: "fq"}, {Name: "redelivered", Value: false}, {Name: "visit-count", Value: int64(2)}}
				up.publish(persistent("", "fq", "plain"),
					persistent("amq.direct", "k", "routed").withUserID("guest").
						withHeaders(message.Table{{Name: "CC", Value: message.Array{"copy"}}}),
					persistent("", "fq", "returning").
						withHeaders(message.Table{{Name: "x-received-from", Value: message.Array{visit}}}))
				return topology + describe(down.consume("fq").take(3))
			})
		})
	}
}

func testQueuePullsOnlyForConsumers(t *testing.T, b brokers) {
	each(t, b.all(), func(t *testing.T, up, down *vhost) {
		up.ch.Declare("fq", true, nil)
		down.ch.Declare("fq", true, nil)
		up.publish(numbered("fq", 0, 3)...)
		down.federate(up, nil)
		expectIdle := func(ready int) {
			t.Helper()
			for range 10 {
				if got := down.ch.Drain("fq"); len(got) > 0 {
					t.Fatalf("basic.get returned %d messages", len(got))
				}
			}
			if got, _ := up.ch.Ready("fq"); got != ready || up.consumers("fq") != 0 {
				t.Fatalf("the upstream has %d messages and %d consumers, want %d and 0", got, up.consumers("fq"), ready)
			}
		}
		expectIdle(3)

		consumer := down.consume("fq")
		consumer.expect("0", "1", "2")
		testkit.Check(t, consumer.Close())
		await(t, "consumers on the upstream", 0, func() int { return up.consumers("fq") })
		up.publish(numbered("fq", 3, 5)...)
		expectIdle(2)

		down.consume("fq").expect("3", "4")

		// The upstream prefers its own consumers to the link.
		await(t, "consumers on the upstream", 1, func() int { return up.consumers("fq") })
		own := up.consume("fq")
		up.publish(numbered("fq", 5, 9)...)
		own.expect("5", "6", "7", "8")
	})
}
