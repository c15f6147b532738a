package olddata

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// format8Features returns the features that harness.Release3 lacks.
func format8Features() []feature {
	return []feature{compactedTopic(), kafkaTransactions(), schedule(), pausedShovel(), deduplicationPolicy()}
}

// readValues reads the feature's topic from its start, up to and including the value last.
func (s *session) readValues(last string, options ...kgo.Opt) (values []string) {
	s.t.Helper()
	c := s.kafka(append(options, kgo.ConsumeTopics(s.name))...)
	defer c.Close()
	for !slices.Contains(values, last) {
		fetches := c.PollFetches(s.context())
		s.must(fetches.Err())
		for _, r := range fetches.Records() {
			values = append(values, string(r.Value))
		}
	}
	return values
}

// compactedTopic adds one key in each round, and replaces the value of another. The first round waits for the
// compaction, so that the version that has created the topic leaves a compacted file.
func compactedTopic() feature {
	awaitCompacted := func(s *session, kept []string) {
		want := append(kept, fmt.Sprint("latest", len(kept)-1))
		s.await(fmt.Sprint("compaction leaves exactly ", want), func() bool {
			return slices.Equal(s.readValues(want[len(kept)]), want)
		})
	}
	return feature{"compacted-topic", func(s *session) {
		s.createTopic(1, map[string]*string{"cleanup.policy": new("compact"), "max.compaction.lag.ms": new("1000")})
	}, func(s *session) {
		record := func(key, value string) *kgo.Record {
			return &kgo.Record{Topic: s.name, Key: []byte(key), Value: []byte(value)}
		}
		s.must(s.kafka().ProduceSync(s.context(), record("replaced", "superseded"), record(s.body("m"), s.body("m")),
			record("replaced", s.body("latest"))).FirstErr())
		if s.round == 0 {
			awaitCompacted(s, []string{"m0"})
		}
	}, func(s *session) { awaitCompacted(s, s.bodies("m")) }}
}

// kafkaTransactions aborts a transaction and commits one in each round, always with the same transactional ID.
func kafkaTransactions() feature {
	return feature{"kafka-transactions", func(s *session) { s.createTopic(1, nil) }, func(s *session) {
		c := s.kafka(kgo.TransactionalID(s.name))
		for i, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			s.must(c.BeginTransaction())
			r := &kgo.Record{Topic: s.name, Value: []byte([]string{"aborted", s.body("m")}[i])}
			s.must(c.ProduceSync(s.context(), r).FirstErr())
			s.must(c.EndTransaction(s.context(), end))
		}
	}, func(s *session) {
		want := s.bodies("m")
		s.equal("committed records", s.readValues(want[s.round-1], kgo.FetchIsolationLevel(kgo.ReadCommitted())), want)
		s.equal("records with the aborted ones", len(s.readValues(want[s.round-1])), 2*s.round)
		s.await("the topic has an ID", func() bool {
			topics, err := kadm.NewClient(s.kafka()).ListTopics(s.context(), s.name)
			return err == nil && topics[s.name].ID != kadm.TopicID{}
		})
	}}
}

// schedule runs every second, and catches up after each outage. A restore may repeat runs, but none may be missing.
func schedule() feature {
	return feature{"schedule", func(s *session) {
		s.Declare(s.name, true, amqp.Table{"x-queue-type": "quorum"})
		s.setParameter("schedule", object{"every": "1s", "missed": "all", "queue": s.name})
	}, func(s *session) {
		s.await("the schedule has run", func() bool {
			var status struct{ Published int }
			s.get("leveret/schedules/%2F/"+s.name, &status)
			return status.Published > 0
		})
	}, func(s *session) {
		deliveries := s.Deliveries(s.name, true)
		for last, end := int64(0), time.Now().UnixMilli(); last < end; {
			due, _ := client.Take(s.t, deliveries, 1)[0].Headers["x-schedule-time"].(int64)
			if due == 0 || last > 0 && due > last+1000 {
				s.t.Fatalf("the run of %d follows that of %d", due, last)
			}
			last = max(last, due)
		}
	}}
}

func pausedShovel() feature {
	path := func(s *session) string { return "leveret/links/shovel/%2F/" + s.name }
	return feature{"paused-shovel", func(s *session) {
		shovel().create(s)
		s.api(http.MethodPut, path(s)+"/pause", nil)
		s.await("the shovel has stopped", func() bool {
			var shovels []struct{ Name, State string }
			s.get("shovels", &shovels)
			return slices.Contains(shovels, struct{ Name, State string }{s.name, "paused"})
		})
	}, addToSource, func(s *session) {
		s.expect(s.name)
		s.api(http.MethodPut, path(s)+"/resume", nil)
		verifyAtLeastOnce(s)
	}}
}

func deduplicationPolicy() feature {
	return feature{"deduplication-policy", func(s *session) {
		s.setPolicy("queues",
			object{"message-deduplication": true, "deduplication-header": "message-id", "cache-ttl": hour})
		s.Declare(s.name, true, amqp.Table{"x-queue-type": "quorum"})
	}, func(s *session) {
		for id, body := range append(s.bodies("duplicate"), s.body("m")) {
			s.publish("", body, amqp.Publishing{MessageId: fmt.Sprint(id)})
		}
	}, func(s *session) { s.expect(s.name, s.bodies("m")...) }}
}
