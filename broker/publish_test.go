package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// limitedSink is a consumer whose socket accepts deliveries up to its capacity.
type limitedSink struct{ capacity int }

func (s *limitedSink) Deliver(ds []queue.Delivery) int {
	n := min(s.capacity, len(ds))
	s.capacity -= n
	return n
}

func (*limitedSink) Cancelled() {}

func (*limitedSink) Admit() bool { return true }

// A channel that has published more than the consumer's socket accepts waits for it once. It does
// not wait again while it publishes nothing, as when it only acknowledges.
func TestWaitForCapacityOnlyAfterPublishing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		c := n.client("guest", "/")
		n.must(c.declare(QueueDeclare{Queue: "q"}))
		q, err := c.Queue("q", Read)
		n.must(err)
		socket := &limitedSink{}
		k, err := q.Attach(queue.ConsumerOptions{NoAck: true, Sink: socket})
		n.must(err)
		k.Start()
		p := c.NewPublisher(1, nil)
		body := make([]byte, 64<<10)
		publish := func() {
			n.must(p.Check(nil))
			route := message.AppendRoute(nil, "", "q")
			x, key := message.SplitRoute(route)
			n.must(p.Publish(&message.Publish{Exchange: x, RoutingKey: key, Route: route},
				new(message.Properties).Append(nil), &message.PropertyView{}, body, nil))
			p.Flush()
		}
		for range 80 { // 5 MB, above the limit of 4 MB
			publish()
		}
		waited := func() time.Duration {
			began := time.Now()
			p.Flush()
			p.WaitForCapacity()
			return time.Since(began)
		}
		if d := waited(); d == 0 {
			t.Error("the publisher did not wait")
		}
		socket.capacity = 1 // the consumer makes progress, so a publisher would wait for it again
		k.Resume()
		if d := waited(); d != 0 {
			t.Errorf("waited %v without having published", d)
		}
		publish()
		if d := waited(); d == 0 {
			t.Error("the publisher did not wait when it published again")
		}
	})
}

// reservationLog counts the bytes that are reserved on its disk.
type reservationLog struct {
	stepLog
	reserved int
}

func (l *reservationLog) Reserve(n int) bool { l.reserved += n; return true }
func (l *reservationLog) Release(n int)      { l.reserved -= n }

// Reserved disk space is released when the message is then refused, for example because its
// exchange does not exist.
func TestRefusedPublishReleasesReservation(t *testing.T) {
	s, log := guestSession(t), &reservationLog{}
	s.b.opt.Log = log
	p := s.NewPublisher(1, nil)
	if ok, err := p.Reserve(largePublishBytes); !ok || err != nil || log.reserved != largePublishBytes {
		t.Fatalf("Reserve returned %v, %v, with %d bytes reserved", ok, err, log.reserved)
	}
	if err := p.Publish(&message.Publish{Exchange: []byte("none")}, nil, &message.PropertyView{}, nil, nil); err == nil {
		t.Fatal("not refused")
	}
	p.Close()
	if log.reserved != 0 {
		t.Errorf("%d bytes stay reserved", log.reserved)
	}
}
