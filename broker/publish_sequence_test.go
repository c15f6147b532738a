package broker

import (
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// sendOnce publishes numbers to the exchange "x", each as its own sequence.
func (s *replicaRig) sendOnce(headers message.Table, numbers ...uint64) {
	s.t.Helper()
	p := s.c.NewPublisher(1, discardReturns{})
	defer p.Close()
	props := (&message.Properties{Headers: headers, Flags: message.FlagHeaders}).Append(nil)
	v, err := message.ScanProperties(props)
	s.must(err)
	for _, n := range numbers {
		sequence := queue.Sequence{Producer: 1, Epoch: 2, Number: n}
		pub := message.Publish{Route: message.AppendRoute(nil, "x", ""), Exchange: []byte("x")}
		s.must(p.PublishOnce(sequence, &pub, &queue.Content{Props: props, Body: fmt.Append(nil, n)}, &v))
	}
	p.Flush()
	s.awaitIdle()
}

func TestFailedPublishUsesUpItsSequence(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful("fanout", nil, "q")
	s.sendOnce(nil, 1)
	p := s.c.NewPublisher(1, discardReturns{})
	defer p.Close()
	for _, name := range []string{"missing", "x"} {
		pub := message.Publish{Route: message.AppendRoute(nil, name, ""), Exchange: []byte(name)}
		c, v := queue.Content{Props: []byte{0, 0}, Body: []byte(name)}, &message.PropertyView{}
		if name == "x" {
			s.must(p.Publish(&pub, c.Props, v, c.Body, nil))
		} else if p.PublishOnce(queue.Sequence{Producer: 1, Epoch: 2, Number: 1}, &pub, &c, v) == nil {
			t.Fatal("the publish to a missing exchange has succeeded")
		}
	}
	p.Flush()
	s.expect("q", "1 x")
}

func TestDeadLetterHasNoSequence(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful("fanout", nil, "dead")
	s.declareBound("q", "x-dead-letter-exchange", "", "x-dead-letter-routing-key", "dead", "x-max-length", int32(0))
	s.sendOnce(nil, 1, 1)
	s.expect("dead", "1 1")
}

func TestAlternateExchangeKeepsSequence(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful("fanout", evidence("alternate-exchange", "amq.fanout"))
	s.must(s.c.declare(QueueDeclare{Queue: "q"}))
	s.must(s.c.bind("q", "amq.fanout", ""))
	s.sendOnce(nil, 1, 2, 1)
	s.expect("q", "1 2")
}

func TestDelayedExchangeDropsResend(t *testing.T) {
	bothRigs(t, exchange.DelayedMessage, delayedFanout, func(s *replicaRig) {
		for range 2 {
			s.sendOnce(evidence("x-delay", int32(1000)), 1, 1)
			s.sendOnce(evidence("x-delay", int32(2000)), 2)
			s.advanceTime(2 * time.Second)
			s.expect("open", "1 2")
		}
	})
}

//tier:slow
func TestRandomExchangeRoutesResendToSameQueue(t *testing.T) {
	s := newReplicaRig(t)
	s.declareStateful("x-random", nil, "a", "b")
	for n := range uint64(100) {
		s.sendOnce(nil, n+1, n+1)
	}
	count := func(name string) int {
		q, err := s.c.Session.LocalQueue(name, Read)
		s.must(err)
		return q.Stats().Ready
	}
	if a, b := count("a"), count("b"); a+b != 100 || min(a, b) < 25 {
		t.Errorf("the queues have %d and %d of 100 messages", a, b)
	}
}
