package diagnose

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// publishWith publishes n messages to the queue "q" with the given header names and values.
func (s *diagnosisRig) publishWith(n int, headers ...any) {
	for range n {
		s.publishTo("", "q", "body", table(headers...))
	}
}

// Each state must produce exactly the listed findings, so that a throttled or blocked queue is not
// also blamed on its consumers.
func TestDiagnoseWorkQueue(t *testing.T) {
	one, noAck := queue.ConsumerOptions{Prefetch: 1, Tag: "one"}, queue.ConsumerOptions{NoAck: true, Tag: "auto"}
	for name, c := range map[string]struct {
		arguments []any
		act       func(s *diagnosisRig)
		want      string
	}{
		"not due": {[]any{"x-schedule-header", "at"}, func(s *diagnosisRig) {
			s.publishWith(1, "at", time.Now().Add(time.Hour).UnixMilli())
		}, "scheduled"},
		"invalid due time": {[]any{"x-schedule-header", "at"}, func(s *diagnosisRig) {
			s.publishWith(1, "at", "soon")
		}, "parked_messages"},
		"below the limit": {[]any{"x-max-in-flight", 2}, func(s *diagnosisRig) {
			s.consume(9, one)
			s.publish(2)
		}, "prefetch_full"},
		"at the limit": {[]any{"x-max-in-flight", 1}, func(s *diagnosisRig) {
			s.consume(9, one)
			s.publish(2)
		}, "in_flight_limit"},
		"rate": {[]any{"x-delivery-rate", 1}, func(s *diagnosisRig) {
			s.consume(9, noAck)
			s.publish(2)
		}, "rate_limit"},
		"no-ack and limit": {[]any{"x-max-in-flight", 1}, func(s *diagnosisRig) { s.consume(9, noAck) }, "no_ack_consumer"},
		"no-ack and order": {[]any{"x-group-by", "type"}, func(s *diagnosisRig) { s.consume(9, noAck) }, "no_ack_consumer"},
		"no-ack and fairness": {[]any{"x-group-by", "type", "x-group-mode", "fair"},
			func(s *diagnosisRig) { s.consume(9, noAck) }, ""},
		"blocked and full group": {[]any{"x-group-by", "header:k", "x-group-max-length", 1}, func(s *diagnosisRig) {
			s.consume(9, one)
			s.publishWith(3, "k", "a")
		}, "groups_blocked group_full"},
		"backlog": {nil, func(s *diagnosisRig) {
			s.consume(9, largePrefetch)
			s.publishWith(1, "k", "a")
			s.policy(`{"group-by":"header:k"}`)
			s.publishWith(1, "k", "b")
		}, "group_backlog"},
		"missing history stream": {nil, func(s *diagnosisRig) {
			s.policy(`{"history-stream":"h"}`)
			s.consume(9, noAck)
			s.publish(1)
		}, "history_stream_missing history_pending"},
		"existing history stream": {nil, func(s *diagnosisRig) {
			s.declare(broker.QueueDeclare{Queue: "h", Durable: true, Arguments: table("x-queue-type", "stream")})
			s.policy(`{"history-stream":"h"}`)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			got := diagnosedCodes(t, func(s *diagnosisRig) {
				s.queue(c.arguments...)
				c.act(s)
			})
			if !slices.Equal(got, strings.Fields(c.want)) {
				t.Errorf("findings %q, want %q", got, c.want)
			}
		})
	}
}

// A limit is reported as a finding only if messages wait long, and a no-ack consumer even if the
// queue is empty.
func TestWorkFindings(t *testing.T) {
	withRig(t, func(t *testing.T, s *diagnosisRig) {
		s.queue("x-max-in-flight", 1)
		check := func(out float64, want string) {
			t.Helper()
			var got []string
			ref, v := s.view()
			for _, f := range Warnings(s.Broker, ref, v, QueueRates{Out: out}) {
				got = append(got, f.Code)
			}
			if !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("%v deliveries per second: findings %q, want %q", out, got, want)
			}
		}
		k := s.consume(9, queue.ConsumerOptions{NoAck: true})
		check(0, "no_ack_consumer")
		k.Release()
		s.consume(9, largePrefetch)
		s.publish(40)
		check(100, "")
		check(1, "in_flight_limit")
	})
}
