package diagnose

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/queue"
)

// diagnosisRig brings the queue "q" of an in-memory broker into a state to diagnose. It needs virtual time.
type diagnosisRig struct {
	*broker.Broker
	t *testing.T
	c *broker.Session
}

func withRig(t *testing.T, test func(t *testing.T, s *diagnosisRig)) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, broker.Options{ConsumerTimeout: time.Hour})
		defer b.Close()
		test(t, &diagnosisRig{Broker: b, t: t, c: brokertest.Session(t, b, broker.SessionOptions{})})
	})
}

func (s *diagnosisRig) must(err error) {
	if s.t.Helper(); err != nil {
		s.t.Fatal(err)
	}
}

// call waits for the reply to an asynchronous request.
func (s *diagnosisRig) call(request func(reply func(error))) {
	done := make(chan error, 1)
	request(func(err error) { done <- err })
	s.must(<-done)
}

func (s *diagnosisRig) declare(m broker.QueueDeclare) {
	s.call(func(reply func(error)) { s.c.DeclareQueue(&m, func(_ broker.QueueInfo, err error) { reply(err) }) })
}

func (s *diagnosisRig) pause() { s.call(func(reply func(error)) { s.c.PauseQueue("q", true, reply) }) }

func (s *diagnosisRig) policy(definition string) {
	_, err := s.Policies.Put(s.t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
		ApplyTo: "queues", Definition: []byte(definition)})
	s.must(err)
}

func (s *diagnosisRig) publishTo(exchange, key, body string, headers message.Table) {
	p := s.c.NewPublisher(1, nil)
	defer p.Close()
	props := (&message.Properties{Headers: headers, Flags: message.FlagHeaders}).Append(nil)
	view, err := message.ScanProperties(props)
	s.must(err)
	s.must(p.Publish(&message.Publish{Route: message.AppendRoute(nil, exchange, key), Exchange: []byte(exchange),
		RoutingKey: []byte(key)}, props, &view, []byte(body), nil))
	p.Flush()
}

func (s *diagnosisRig) view() (broker.QueueRef, *broker.QueueView) {
	var v broker.QueueView
	ref, _ := s.Views.QueueRef("/", "q")
	ref.View(&v)
	return ref, &v
}

func (s *diagnosisRig) explain(rates QueueRates) []Finding {
	synctest.Wait()
	ref, v := s.view()
	return Explain(s.Broker, ref, v, rates)
}

// limitedSink is a consumer whose socket accepts deliveries up to its capacity.
type limitedSink struct{ capacity int }

func (*limitedSink) Cancelled()  {}
func (*limitedSink) Admit() bool { return true }
func (s *limitedSink) Deliver(ds []queue.Delivery) int {
	n := min(s.capacity, len(ds))
	s.capacity -= n
	return n
}

// table returns a table from alternating names and values.
func table(kv ...any) (t message.Table) {
	for i := 0; i < len(kv); i += 2 {
		v := kv[i+1]
		if n, ok := v.(int); ok {
			v = int64(n)
		}
		t = append(t, message.Field{Name: kv[i].(string), Value: v})
	}
	return t
}

func (s *diagnosisRig) queue(args ...any) {
	s.t.Helper()
	s.declare(broker.QueueDeclare{Queue: "q", Durable: true, Arguments: table(args...)})
}

func (s *diagnosisRig) publish(n int) {
	for range n {
		s.publishTo("", "q", "body", nil)
	}
}

func (s *diagnosisRig) send(priority uint8, ms int64) {
	s.t.Helper()
	q, err := s.c.Queue("q", broker.Write)
	s.must(err)
	b := queue.NewBatch()
	props := message.Properties{Priority: priority, Flags: message.FlagPriority}
	b.Publish(queue.Message{
		Content: queue.Content{
			Route: message.AppendRoute(nil, "", "q"), Props: props.Append(nil),
		}, Priority: priority, TTL: ms,
	}, []*queue.Queue{q})
	b.Commit(nil)
}

func (s *diagnosisRig) consume(capacity int, o queue.ConsumerOptions) *queue.Consumer {
	s.t.Helper()
	o.Sink = &limitedSink{capacity}
	k, err := s.c.Consume("q", o)
	s.must(err)
	k.Start()
	return k
}

// nack makes k requeue its first message n times.
func (s *diagnosisRig) nack(k *queue.Consumer, n uint64) {
	for id := range n {
		b := queue.NewBatch()
		b.Nack(k, id+1, id+1)
		b.Commit(nil)
	}
}

func (s *diagnosisRig) deadLetterToFullQueue(atLeastOnce bool) {
	s.declare(broker.QueueDeclare{Queue: "d", Arguments: table("x-max-length", 0, "x-overflow", "reject-publish")})
	s.queue("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "d", "x-message-ttl", 0,
		"x-dead-letter-at-least-once", atLeastOnce)
	s.publish(1)
	synctest.Wait()
}

var largePrefetch = queue.ConsumerOptions{Prefetch: 1000, Tag: "c"}

// For each finding, one queue must report it, and a similar queue must not.
func TestDiagnoseQueue(t *testing.T) {
	one := queue.ConsumerOptions{Prefetch: 1, Tag: "one"}
	for _, c := range []struct {
		code     string
		positive func(s *diagnosisRig)
		negative func(s *diagnosisRig)
	}{
		{"no_consumers", func(s *diagnosisRig) { s.queue(); s.publish(1) }, func(s *diagnosisRig) { s.queue(); s.consume(9, largePrefetch); s.publish(1) }},
		{"paused", func(s *diagnosisRig) { s.queue(); s.pause() }, func(s *diagnosisRig) { s.queue() }},
		{"timed_pause", func(s *diagnosisRig) {
			s.queue()
			s.call(func(reply func(error)) { s.c.PauseQueueFor("q", time.Hour, reply) })
		}, func(s *diagnosisRig) { s.queue(); s.pause() }},
		{"prefetch_full", func(s *diagnosisRig) { s.queue(); s.consume(9, one); s.publish(2) }, func(s *diagnosisRig) { s.queue(); s.consume(9, one); s.publish(1) }},
		{"no_link_credit", func(s *diagnosisRig) {
			s.queue()
			s.consume(9, one)
			s.consume(9, queue.ConsumerOptions{Credit: true}).Grant(1, false, nil)
			s.publish(3)
		}, func(s *diagnosisRig) {
			s.queue()
			s.consume(9, queue.ConsumerOptions{Credit: true})
			s.consume(0, queue.ConsumerOptions{Credit: true}).Grant(1, false, nil)
			s.publish(3)
		}},
		{"sac_active_full", func(s *diagnosisRig) {
			s.queue("x-single-active-consumer", true)
			s.consume(9, one)
			s.consume(9, largePrefetch)
			s.publish(2)
		}, func(s *diagnosisRig) { s.queue(); s.consume(9, one); s.consume(9, largePrefetch); s.publish(2) }},
		{"exclusive_consumer", func(s *diagnosisRig) {
			s.queue()
			s.consume(9, queue.ConsumerOptions{Exclusive: true, Prefetch: 1})
			s.publish(2)
		}, func(s *diagnosisRig) { s.queue(); s.consume(9, one); s.publish(2) }},
		{"consumer_socket_stalled", func(s *diagnosisRig) {
			s.queue()
			s.consume(0, largePrefetch)
			s.publish(1)
			time.Sleep(2 * time.Second)
		}, func(s *diagnosisRig) { s.queue(); s.consume(0, largePrefetch); s.publish(1) }},
		{"lower_priority_waits", func(s *diagnosisRig) {
			s.queue()
			s.consume(9, queue.ConsumerOptions{Priority: 2})
			s.consume(9, largePrefetch)
		}, func(s *diagnosisRig) { s.queue(); s.consume(9, largePrefetch); s.consume(9, largePrefetch) }},
		{"priority_starved", func(s *diagnosisRig) {
			s.queue("x-max-priority", 5)
			s.consume(9, one)
			for p := range uint8(3) {
				s.send(p, -1)
			}
		}, func(s *diagnosisRig) {
			s.queue("x-max-priority", 5)
			s.consume(9, one)
			s.send(1, -1)
			s.send(1, -1)
			s.send(1, -1)
		}},
		{"ttl_behind_head", func(s *diagnosisRig) { s.queue(); s.publish(1); s.send(0, 1000); time.Sleep(2 * time.Second) },
			func(s *diagnosisRig) {
				s.queue("x-expire-anywhere", true)
				s.publish(1)
				s.send(0, 1000)
				time.Sleep(2 * time.Second)
			}},
		{"delayed", func(s *diagnosisRig) { s.delay("q") }, func(s *diagnosisRig) { s.delay("other") }},
		{"delayed", func(s *diagnosisRig) {
			s.queue()
			_, err := s.VHosts.Put(s.t.Context(), broker.VHostOptions{Name: "/", Delayed: new(true)})
			s.must(err)
			s.publishTo("", "q", "later", message.Table{{Name: "x-delay", Value: int32(60_000)}})
		}, func(s *diagnosisRig) {
			s.queue()
			s.publishTo("", "q", "now", message.Table{{Name: "x-delay", Value: int32(60_000)}})
		}},
		{"parked_messages", func(s *diagnosisRig) { s.deadLetterToFullQueue(true) },
			func(s *diagnosisRig) { s.deadLetterToFullQueue(false) }},
		{"retry_waiting", func(s *diagnosisRig) {
			s.queue("x-delayed-retry-min", 60000)
			s.publish(1)
			s.nack(s.consume(9, one), 1)
		}, func(s *diagnosisRig) { s.queue(); s.publish(1); s.nack(s.consume(9, one), 1) }},
		{"requeue_loop", func(s *diagnosisRig) {
			s.queue("x-queue-type", "quorum", "x-delivery-limit", 50)
			s.publish(1)
			s.nack(s.consume(99, one), 8)
		},
			func(s *diagnosisRig) {
				s.queue("x-queue-type", "quorum", "x-delivery-limit", 50)
				s.publish(1)
				s.nack(s.consume(99, one), 2)
			}},
		{"requeue_loop", func(s *diagnosisRig) { s.queue(); s.publish(1); s.nack(s.consume(999, one), 200) },
			func(s *diagnosisRig) { s.queue(); s.publish(1); s.nack(s.consume(999, one), 50) }},
		{"overflow_rejecting", func(s *diagnosisRig) { s.queue("x-max-length", 1, "x-overflow", "reject-publish"); s.publish(1) },
			func(s *diagnosisRig) { s.queue("x-max-length", 2, "x-overflow", "reject-publish"); s.publish(1) }},
		{"overflow_dropping", func(s *diagnosisRig) { s.queue("x-max-length", 1); s.publish(1) }, func(s *diagnosisRig) { s.queue("x-max-length", 2); s.publish(1) }},
		{"dead_letter_undeliverable", func(s *diagnosisRig) { s.queue("x-dead-letter-exchange", "nosuch") }, func(s *diagnosisRig) { s.queue() }},
		{"dead_letter_undeliverable", func(s *diagnosisRig) { s.queue("x-dead-letter-exchange", "amq.fanout") },
			func(s *diagnosisRig) { s.queue("x-dead-letter-exchange", "") }},
		{"dead_letter_undeliverable", func(s *diagnosisRig) { s.queue("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "nosuch") },
			func(s *diagnosisRig) { s.queue("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "q") }},
		{"alarm", func(s *diagnosisRig) { s.queue(); s.Alarms.Set(broker.DiskAlarm, true) }, func(s *diagnosisRig) { s.queue() }},
		{"slow_consumer", func(s *diagnosisRig) {
			s.queue("x-consumer-timeout", 7_200_000)
			s.consume(9, largePrefetch)
			s.publish(1)
			time.Sleep(61 * time.Minute)
		},
			func(s *diagnosisRig) {
				s.queue("x-consumer-timeout", 7_200_000)
				s.consume(9, largePrefetch)
				s.publish(1)
				time.Sleep(59 * time.Minute)
			}},
		{"long_running_delivery", func(s *diagnosisRig) {
			s.queue()
			s.consume(9, largePrefetch)
			s.publish(1)
			time.Sleep(15 * time.Second)
		},
			func(s *diagnosisRig) {
				s.queue()
				s.consume(9, largePrefetch)
				s.publish(1)
				time.Sleep(5 * time.Second)
			}},
	} {
		t.Run(c.code, func(t *testing.T) {
			if got := diagnosedCodes(t, c.positive); !slices.Contains(got, c.code) {
				t.Errorf("the finding is missing; got %q", got)
			}
			if got := diagnosedCodes(t, c.negative); slices.Contains(got, c.code) {
				t.Errorf("the finding is a false positive; got %q", got)
			}
		})
	}
}

// delay publishes a delayed message to an exchange that the named queue is bound to.
func (s *diagnosisRig) delay(name string) {
	s.queue()
	s.declare(broker.QueueDeclare{Queue: "other"})
	x := &broker.ExchangeDeclare{Exchange: "x", Type: "x-delayed-message",
		Arguments: table("x-delayed-type", "fanout")}
	s.call(func(reply func(error)) { s.c.DeclareExchange(x, reply) })
	s.call(func(reply func(error)) { s.c.BindQueue(&broker.QueueBind{Queue: name, Exchange: "x"}, reply) })
	s.publishTo("x", "", "later", message.Table{{Name: "x-delay", Value: int32(60_000)}})
}

func diagnosedCodes(t *testing.T, set func(s *diagnosisRig)) (codes []string) {
	withRig(t, func(t *testing.T, s *diagnosisRig) {
		set(s)
		for _, c := range s.explain(QueueRates{}) {
			codes = append(codes, c.Code)
			if len(c.Evidence) == 0 || strings.HasSuffix(describe(t, c).Text, ".") ||
				c.Since != nil && *c.Since > time.Now().UnixMilli() {
				t.Errorf("%+v", c)
			}
		}
	})
	return codes
}

// The messages that a stream retains are not a backlog. A stream reports prefetch_full only if its
// consumer receives nothing.
func TestDiagnoseStream(t *testing.T) {
	for _, c := range []struct {
		kind string
		out  float64
		late bool
	}{{"classic", 1, true}, {"stream", 1, false}, {"stream", 0, true}} {
		withRig(t, func(t *testing.T, s *diagnosisRig) {
			s.queue("x-queue-type", c.kind)
			s.consume(9, queue.ConsumerOptions{Prefetch: 1, Tag: "one"})
			s.publish(100)
			list := s.explain(QueueRates{Out: c.out})
			if late := slices.ContainsFunc(list, func(c Finding) bool { return c.Code == "prefetch_full" }); late != c.late {
				t.Errorf("%s, %v deliveries per second: prefetch_full is %v", c.kind, c.out, late)
			}
		})
	}
}

// A finding reports the time at which its cause began.
func TestDiagnoseReportsSince(t *testing.T) {
	withRig(t, func(t *testing.T, s *diagnosisRig) {
		s.queue()
		k := s.consume(0, largePrefetch)
		time.Sleep(time.Minute)
		left := time.Now()
		k.Release()
		s.Alarms.Set(broker.MemoryAlarm, true)
		time.Sleep(time.Minute)
		s.publish(1)
		list := s.explain(QueueRates{})
		if len(list) != 2 || list[0].Code != "no_consumers" || *list[0].Since != left.UnixMilli() ||
			list[1].Code != "alarm" || *list[1].Since != left.UnixMilli() {
			t.Errorf("%+v", list)
		}
		if _, ok := s.Views.QueueRef("/", "nosuch"); ok {
			t.Error("a missing queue was found")
		}
	})
}

// The live feed calls Warnings for every queue. An empty queue costs no allocation, and another only its facts.
func TestWarningsAllocations(t *testing.T) {
	withRig(t, func(t *testing.T, s *diagnosisRig) {
		s.queue()
		for want := range 2 {
			ref, v := s.view()
			if n := testing.AllocsPerRun(10, func() { Warnings(s.Broker, ref, v, QueueRates{}) }); int(n) > want {
				t.Errorf("%v allocations with %d messages", n, want)
			}
			s.publish(1)
		}
	})
}
