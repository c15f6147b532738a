package remote

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// kindRecorder is a Sender that records the kinds of frames.
type kindRecorder []byte

// Send implements Sender.
func (s *kindRecorder) Send(kind byte, encode func(dst []byte) []byte) error {
	encode(nil)
	*s = append(*s, kind)
	return nil
}

// A no-ack get must be settled before the client receives the message. Otherwise the message would
// be requeued if the client closed its channel immediately.
func TestNoAckGetSettlesFirst(t *testing.T) {
	var to kindRecorder
	r := NewClient("b", &to)
	r.OnUp()
	q := queue.NewProxy(queue.Options{ID: 7, VHost: "/", Name: "q", Clock: testkit.SystemClock{}}, r.Remote(7, "/", "q"))
	c := q.NewGetter()
	given := false
	q.Get(c, true, func(_ queue.Delivery, _ int, ok bool) {
		given = true
		if !ok || !slices.Contains(to, msgBatch) {
			t.Errorf("the client got the message before it was settled; frames sent: %v", to)
		}
	})
	d := queue.Delivery{ID: 1}
	if err := r.Handle(msgGetResult, appendGetResult(nil, c.RemoteID(), &d, 0, true)); err != nil || !given {
		t.Fatal(given, err)
	}
}

// Consumer IDs are the low 32 bits of a counter that batches advance too. After they wrap around,
// a new consumer must not get 0, or the ID of a consumer or channel that still exists.
func TestConsumerIDsAreUniqueAfterWraparound(t *testing.T) {
	r := NewClient("b", new(kindRecorder))
	r.OnUp()
	q := queue.NewProxy(queue.Options{ID: 7, VHost: "/", Name: "q", Clock: testkit.SystemClock{}}, r.Remote(7, "/", "q"))
	first := q.NewGetter().RemoteID()
	r.channels["open"] = &channel{id: first + 1} // its first consumer has been cancelled
	r.lastNumber = 1<<32 - 1
	if id := q.NewGetter().RemoteID(); id != first+2 {
		t.Errorf("the new consumer has ID %d, want %d", id, first+2)
	}
}

// closingSink is the Sink of a client that closes its channel as soon as it has read a delivery.
type closingSink struct {
	consumer *queue.Consumer
	released chan struct{}
}

func (*closingSink) Deliver(ds []queue.Delivery) int { return len(ds) }
func (*closingSink) Cancelled()                      {}
func (*closingSink) Admit() bool                     { return true }

// Flush gives the release time to overtake the goroutine that delivers.
func (s *closingSink) Flush(bool) {
	go func() {
		defer close(s.released)
		s.consumer.Release()
	}()
	select {
	case <-s.released:
	case <-time.After(50 * time.Millisecond):
	}
}

// A no-ack consumer's deliveries must be settled before the consumer is released. Otherwise the
// queue would requeue messages that the client has received.
func TestNoAckDeliveriesAreSettledBeforeRelease(t *testing.T) {
	for _, replicated := range []bool{false, true} {
		var to kindRecorder
		client, leaderClient := NewClient("b", &to), NewLeaderClient(7, "/", "q", new(NodeState))
		remote, handle, settlement := client.Remote(7, "/", "q"), client.Handle, byte(msgWindowUpdate)
		client.OnUp()
		if replicated {
			leaderClient.Connect(&to)
			remote, handle, settlement = leaderClient.Remote(), leaderClient.remote.Handle, msgBatch
		}
		sink := &closingSink{released: make(chan struct{})}
		q := queue.NewProxy(queue.Options{ID: 7, VHost: "/", Name: "q", Clock: testkit.SystemClock{}}, remote)
		q.AttachAsync(queue.ConsumerOptions{NoAck: true, Sink: sink}, func(c *queue.Consumer, _ error) {
			sink.consumer = c
			c.Start()
		})
		if err := handle(msgAttachResult, appendAttachResult(nil, 1, nil)); err != nil || sink.consumer == nil {
			t.Fatal("the consumer did not attach:", err)
		}
		to = nil
		frame := appendDelivery(binary.AppendUvarint(nil, 1), &queue.Delivery{ID: 1})
		if replicated {
			frame = binary.AppendUvarint(frame, 1) // the message's sequence number
		}
		if err := handle(msgDeliver, frame); err != nil {
			t.Fatal(err)
		}
		<-sink.released
		if i := slices.Index(to, settlement); i < 0 || i > slices.Index(to, msgConsumerEvent) {
			t.Errorf("replicated=%t: the release overtook the settlement; frames sent: %v", replicated, to)
		}
	}
}

// The credit for a cancelled message belongs to a channel on the consumer's node.
func TestRemoteConsumerReturnsCredit(t *testing.T) {
	var to frameRecorder
	var sink queue.CreditReturner = &remoteConsumer{server: &Server{sender: &to}, id: 3}
	if sink.ReturnCredit(); len(to) != 1 || !slices.Equal(to[0], []byte{msgNotify, eventCreditUnused, 3, 0}) {
		t.Errorf("frames sent: %v", to)
	}
}
