package amqp

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// startLevel43 returns a server at compatibility level 4.3 and a client. The tests below cover
// differences of that level that the recorded protocol sessions do not show.
func startLevel43(t *testing.T) (*Server, *client) {
	t.Helper()
	s := startServerWith(t, Options{}, func(o *broker.Options) { o.Compatibility = "4.3" })
	return s, pipe(t, s).open(0).channel(1).channel(2)
}

func (c *client) declareQuorum(name string) {
	c.t.Helper()
	c.send(1, &wire.QueueDeclare{Queue: name, Durable: true, Arguments: message.Table{{Name: "x-queue-type", Value: "quorum"}}})
	want[*wire.QueueDeclareOk](c)
}

// TestTimedOutConsumerIsCancelled checks that, since 4.3, the channel of a timed-out consumer stays
// open. Its deliveries are requeued, and later acks for them have no effect.
func TestTimedOutConsumerIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := startLevel43(t)
		c.declareQuorum("q")
		c.write(appendPublish(nil, 1, "q", []byte("m")))
		c.send(1, &wire.BasicConsume{Queue: "q", ConsumerTag: "c"})
		want[*wire.BasicConsumeOk](c)
		d := want[*wire.BasicDeliver](c)
		c.body()
		began := time.Now()
		if x := want[*wire.BasicCancel](c); x.ConsumerTag != "c" || time.Since(began) < 30*time.Minute {
			t.Errorf("%+v after %v", x, time.Since(began))
		}
		c.awaitReady(2, "q", 1)
		c.send(1, &wire.BasicAck{DeliveryTag: d.DeliveryTag})
		c.awaitReady(1, "q", 1)
	})
}

// TestClassicQueueHasNoConsumerTimeout checks that, since 4.3, only quorum queues have a consumer
// timeout.
func TestClassicQueueHasNoConsumerTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := startLevel43(t)
		c.declare(1, "q")
		c.write(appendPublish(nil, 1, "q", []byte("m")))
		c.send(1, &wire.BasicGet{Queue: "q"})
		want[*wire.BasicGetOk](c)
		c.body()
		<-time.After(24 * time.Hour)
		c.awaitReady(1, "q", 0)
	})
}

// TestQuorumPriorities checks that, since 4.3, a quorum queue supports message priorities, with a
// default of 4.
func TestQuorumPriorities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := startLevel43(t)
		c.declareQuorum("q")
		for body, props := range map[string][]byte{"3 plain": {0, 0}, "4 low": {8, 0, 3}, "2 above": {8, 0, 5}, "1 top": {8, 0, 200}} {
			c.write(appendPublish(nil, 1, "q", []byte(body), props...))
		}
		c.awaitReady(1, "q", 4)
		for _, body := range []string{"1 top", "2 above", "3 plain", "4 low"} {
			c.send(1, &wire.BasicGet{Queue: "q", NoAck: true})
			want[*wire.BasicGetOk](c)
			if got := string(c.body()); got != body {
				t.Errorf("got %q, want %q", got, body)
			}
		}
		if s.opt.MaxMessageSize != 16<<20 {
			t.Errorf("the maximum message size is %d bytes, want 16 MiB", s.opt.MaxMessageSize)
		}
	})
}

// TestDeniedDeprecatedFeatures covers deprecated features that the operator has disabled. A global
// prefetch then applies per consumer, and the other features are refused.
func TestDeniedDeprecatedFeatures(t *testing.T) {
	refusing := func(o *broker.Options) {
		o.DeniedFeatures = []string{"transient_nonexcl_queues", "global_qos", "ram_node_type"}
	}
	c := dial(t, startServerWith(t, Options{}, refusing)).open(0).channel(1)
	c.send(1, &wire.QueueDeclare{Queue: "durable", Durable: true},
		&wire.QueueDeclare{Queue: "mine", Exclusive: true}, &wire.BasicQos{PrefetchCount: 1, Global: true})
	want[*wire.QueueDeclareOk](c)
	want[*wire.QueueDeclareOk](c)
	want[*wire.BasicQosOk](c)
	for _, tag := range []string{"a", "b"} {
		c.send(1, &wire.BasicConsume{Queue: "mine", ConsumerTag: tag})
		want[*wire.BasicConsumeOk](c)
	}
	c.write(appendPublish(appendPublish(nil, 1, "mine", []byte("1")), 1, "mine", []byte("2")))
	for range 2 {
		want[*wire.BasicDeliver](c)
		c.body()
	}
	c.send(1, &wire.QueueDeclare{Queue: "q"})
	if bad := want[*wire.ConnectionClose](c); bad.ReplyCode != 541 || bad.ReplyText != "INTERNAL_ERROR - Feature `transient_nonexcl_queues` is deprecated and not permitted" {
		t.Errorf("%+v", bad)
	}
}
