package broker

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// TestAnnotationsFollowDeadLetterAndRedrive annotates a message in its queue and again in the
// dead-letter queue.
func TestAnnotationsFollowDeadLetterAndRedrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		c := n.client("guest", "/")
		quorum := message.Field{Name: "x-queue-type", Value: "quorum"}
		n.must(c.declare(QueueDeclare{Queue: "dlq", Durable: true, Arguments: message.Table{quorum}}))
		n.must(c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: message.Table{quorum,
			{Name: "x-dead-letter-exchange", Value: ""}, {Name: "x-dead-letter-routing-key", Value: "dlq"}}}))
		// modify settles the only message of a queue with the annotation x-opt-KEY.
		modify := func(name string, key byte, outcome func(*queue.Batch, *queue.Consumer, uint64, uint64)) {
			q, err := c.Queue(name, Read)
			n.must(err)
			g, b := q.NewGetter(), queue.NewBatch()
			defer g.Release()
			q.Get(g, false, func(queue.Delivery, int, bool) {})
			synctest.Wait()
			b.Annotate(g, 1, []byte("\xc1\x0d\x02\xa3\x07x-opt-"+string(key)+"\xa1\x01v"))
			outcome(b, g, 1, 1)
			b.Commit(nil)
			synctest.Wait()
		}
		c.publish("", "q", "m", nil)
		modify("q", 'a', (*queue.Batch).Discard)
		modify("dlq", 'b', (*queue.Batch).Return)
		n.redrive("guest", RedriveOptions{})
		got := c.describeQueue("q")
		if !strings.Contains(got, " x-opt-a=v") || !strings.Contains(got, " x-opt-b=v") {
			t.Errorf("after the redrive the queue has %q", got)
		}
	})
}
