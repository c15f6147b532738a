package broker

import (
	"errors"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// For max-age and max-length-bytes, the lower of argument and policy applies. For the segment size,
// the argument applies. An existing stream follows a policy change immediately.
func TestStreamPolicies(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	stream := message.Field{Name: "x-queue-type", Value: "stream"}
	n.must(c.declare(QueueDeclare{Queue: "s", Durable: true, Arguments: message.Table{stream}}))
	n.must(c.declare(QueueDeclare{Queue: "limited", Durable: true, Arguments: message.Table{stream, {Name: "x-max-age", Value: "1m"},
		{Name: "x-max-length-bytes", Value: int64(900)}, {Name: "x-stream-max-segment-size-bytes", Value: int64(40)}}}))
	n.must(c.declare(QueueDeclare{Queue: "classic", Durable: true}))
	p := c.NewPublisher(1, nil)
	publish := func() {
		for range 20 {
			n.must(publishTo(p, "", "s"))
		}
	}
	n.policy("segments", "", "streams", 0, `{"stream-max-segment-size-bytes":50}`)
	publish()
	if ready, _, _ := n.vhosts["/"].queues["s"].Counts(); ready != 20 {
		t.Fatalf("%d messages without a limit", ready)
	}
	n.policy("limits", "", "streams", 1, `{"stream-max-segment-size-bytes":50,"max-age":"2h","max-length-bytes":100,"initial-cluster-size":3,"stream-filter-size-bytes":16}`)
	if ready, _, _ := n.vhosts["/"].queues["s"].Counts(); ready == 0 || ready == 20 {
		t.Fatalf("%d messages are kept", ready)
	}
	for name, want := range map[string]struct {
		age            time.Duration
		bytes, segment int64
	}{"s": {2 * time.Hour, 100, 50}, "limited": {time.Minute, 100, 40}} {
		s := n.vhosts["/"].queues[name].Settings()
		if s.MaxAge != want.age || *s.MaxLengthBytes != want.bytes || *s.SegmentBytes != want.segment {
			t.Errorf("%s: %v, %d bytes, segments of %d", name, s.MaxAge, *s.MaxLengthBytes, *s.SegmentBytes)
		}
	}
	if s := n.vhosts["/"].queues["classic"].Settings(); s.MaxLengthBytes != nil {
		t.Error("a policy for streams applies to a classic queue")
	}
	for _, name := range []string{"limits", "segments"} {
		n.must(n.Policies.Delete(t.Context(), meta.PolicyName{VHost: "/", Name: name}))
	}
	before, _, _ := n.vhosts["/"].queues["s"].Counts()
	publish()
	if after, _, _ := n.vhosts["/"].queues["s"].Counts(); after != before+20 {
		t.Errorf("%d messages, want %d", after, before+20)
	}
}

// A stream accepts dead letters, and refuses a purge.
func TestStreamOfDeadLetters(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		for _, m := range []*QueueDeclare{
			{Queue: "s", Durable: true, Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}},
			{Queue: "q", Durable: true, Arguments: message.Table{{Name: "x-dead-letter-exchange", Value: ""},
				{Name: "x-dead-letter-routing-key", Value: "s"}, {Name: "x-max-length", Value: int32(1)}}},
		} {
			if err := wait(func(reply func(error)) {
				s.DeclareQueue(m, func(_ QueueInfo, err error) { reply(err) })
			}); err != nil {
				t.Fatal(err)
			}
		}
		p := s.NewPublisher(1, nil)
		for range 3 {
			m, _ := newMessage("", "q", "m", nil)
			publish(t, p, m)
		}
		p.Flush()
		advanceTime(time.Second)
		if ready, _, _ := s.vhost.queues["s"].Counts(); ready != 2 {
			t.Fatalf("%d dead letters", ready)
		}
		err := wait(func(reply func(error)) {
			s.PurgeQueue(&QueuePurge{Queue: "s"}, func(_ int, err error) { reply(err) })
		})
		var e *message.Error
		if !errors.As(err, &e) || e.Code != message.NotImplemented {
			t.Fatalf("purge: %v", err)
		}
	})
}
