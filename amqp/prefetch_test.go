package amqp

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// TestSharedPrefetchServesEveryQueue uses consumers, written as "queue/priority", that share a
// prefetch. All queues always have messages. The first consumer is also the first to be refused a
// credit.
func TestSharedPrefetchServesEveryQueue(t *testing.T) {
	cases := []struct {
		name      string
		prefetch  uint16
		consumers []string
		want      map[string]int // deliveries
	}{
		{"three queues", 1, []string{"a/0", "b/0", "c/0"}, map[string]int{"a/0": 21, "b/0": 20, "c/0": 19}},
		{"two consumers of a queue split its share", 1, []string{"a/0", "a/0", "b/0"}, map[string]int{"a/0": 31, "b/0": 29}},
		{"the higher priority gets its queue's whole share", 1, []string{"a/1", "a/2", "b/0"}, map[string]int{"a/1": 1, "a/2": 30, "b/0": 29}},
		{"several credits", 6, []string{"a/0", "b/0", "c/0"}, map[string]int{"a/0": 24, "b/0": 18, "c/0": 18}},
	}
	for _, k := range cases {
		t.Run(k.name, func(t *testing.T) {
			c := dial(t, startServer(t, Options{})).open(0).channel(1)
			c.send(1, &wire.BasicQos{PrefetchCount: k.prefetch, Global: true})
			want[*wire.BasicQosOk](c)
			for _, q := range []string{"a", "b", "c"} {
				c.declare(1, q)
				for range 60 {
					c.write(appendPublish(nil, 1, q, []byte("m")))
				}
				c.awaitReady(1, q, 60)
			}
			for i, s := range k.consumers {
				var q string
				var priority int32
				fmt.Sscanf(s, "%1s/%d", &q, &priority)
				c.send(1, &wire.BasicConsume{Queue: q, ConsumerTag: fmt.Sprint(i, "-", s), NoWait: true,
					Arguments: message.Table{{Name: "x-priority", Value: priority}}})
			}
			got := map[string]int{}
			for n := 1; n <= 60; n++ {
				m := want[*wire.BasicDeliver](c)
				c.body()
				got[m.ConsumerTag[2:]]++
				if n%int(k.prefetch) == 0 { // ack the whole prefetch
					c.send(1, &wire.BasicAck{DeliveryTag: m.DeliveryTag, Multiple: true})
				}
			}
			if fmt.Sprint(got) != fmt.Sprint(k.want) {
				t.Errorf("deliveries %v, want %v", got, k.want)
			}
		})
	}
}

// TestSharedPrefetchIgnoresQuorumQueues checks that, as in RabbitMQ, deliveries from quorum queues
// use no shared credit.
func TestSharedPrefetchIgnoresQuorumQueues(t *testing.T) {
	c := dial(t, startServer(t, Options{})).open(0).channel(1)
	c.send(1, &wire.QueueDeclare{Queue: "quorum", Durable: true, Arguments: message.Table{{Name: "x-queue-type", Value: "quorum"}}})
	want[*wire.QueueDeclareOk](c)
	c.declare(1, "classic")
	c.send(1, &wire.BasicConsume{Queue: "quorum", ConsumerTag: "quorum"}, &wire.BasicQos{PrefetchCount: 1, Global: true})
	want[*wire.BasicConsumeOk](c)
	want[*wire.BasicQosOk](c)
	for range 3 {
		c.write(appendPublish(nil, 1, "quorum", []byte("m")))
	}
	var last uint64
	for range 3 {
		last = want[*wire.BasicDeliver](c).DeliveryTag
		c.body()
	}
	c.send(1, &wire.BasicAck{DeliveryTag: last, Multiple: true}, &wire.BasicConsume{Queue: "classic", ConsumerTag: "classic"})
	want[*wire.BasicConsumeOk](c)
	c.write(append(appendPublish(nil, 1, "classic", []byte("1")), appendPublish(nil, 1, "classic", []byte("2"))...))
	want[*wire.BasicDeliver](c)
	c.body()
	c.awaitReady(1, "classic", 1) // the quorum acks have not raised the prefetch above 1
}
