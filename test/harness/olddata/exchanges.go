package olddata

import (
	"encoding/json"
	"net/http"
	"slices"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

func exchangeFeatures() []feature {
	return []feature{delayedExchange(), deduplicationExchange(), shovel(), federatedQueue(), federatedExchange()}
}

// declareBound declares an exchange and a queue with the feature's name, and binds them.
func (s *session) declareBound(kind string, arguments amqp.Table) {
	s.t.Helper()
	s.DurableExchange(s.name, kind, arguments)
	s.Declare(s.name, true, nil)
	s.Bind(s.name, s.name, s.name)
}

func delayedExchange() feature {
	type delayed struct {
		ID    json.Number
		DueAt int64 `json:"due_at"`
	}
	path := func(s *session) string { return "leveret/exchanges/%2F/" + s.name + "/delayed" }
	list := func(s *session, count int) []delayed {
		var page struct{ Items []delayed }
		s.get(path(s), &page)
		s.equal("delayed messages", len(page.Items), count)
		return page.Items
	}
	var due []int64
	return feature{"delayed-exchange", func(s *session) {
		s.declareBound("x-delayed-message", amqp.Table{"x-delayed-type": "direct"})
	}, func(s *session) {
		s.publish(s.name, s.body("m"), header("x-delay", hour))
		due = append(due, list(s, s.round+1)[s.round].DueAt)
	}, func(s *session) {
		s.expect(s.name)
		for i, m := range list(s, s.round) {
			s.equal("due time", m.DueAt, due[i])
			s.api(http.MethodPost, path(s)+"/"+m.ID.String(), nil)
			s.expect(s.name, s.bodies("m")[i])
		}
	}}
}

func deduplicationExchange() feature {
	return feature{"deduplication-exchange", func(s *session) {
		s.declareBound("x-message-deduplication", amqp.Table{"x-cache-size": 100, "x-cache-persistence": "disk"})
	}, func(s *session) { addWithDuplicates(s, s.name) }, verifyAtLeastOnce}
}

func recentHistoryExchange() feature {
	return feature{"recent-history-exchange", func(s *session) {
		s.DurableExchange(s.name, "x-recent-history", nil)
	}, func(s *session) {
		s.publish(s.name, s.body("m"), amqp.Publishing{})
	}, func(s *session) { s.expect(s.Temporary(s.name, ""), s.bodies("m")...) }}
}

func (s *session) setParameter(component string, value object) {
	s.t.Helper()
	s.api(http.MethodPut, "parameters/"+component+"/%2F/"+s.name, object{"value": value})
}

func addToSource(s *session) { s.Publish(s.name+".in", amqp.Persistent, s.body("m")) }

// verifyAtLeastOnce requires the messages of all rounds, and no others. It allows repetitions, because a node can be
// killed while it forwards a message.
func verifyAtLeastOnce(s *session) {
	deliveries := s.Deliveries(s.name, true)
	for seen := map[string]bool{}; len(seen) < s.round; {
		body := string(client.Take(s.t, deliveries, 1)[0].Body)
		if seen[body] = true; !slices.Contains(s.bodies("m"), body) {
			s.t.Fatalf("%s delivered %q, want %q", s.name, body, s.bodies("m"))
		}
	}
}

func shovel() feature {
	return feature{"shovel", func(s *session) {
		s.Declare(s.name+".in", true, nil)
		s.Declare(s.name, true, nil)
		s.setParameter("shovel", object{"src-uri": "amqp://", "src-queue": s.name + ".in", "dest-uri": "amqp://",
			"dest-queue": s.name, "reconnect-delay": 1})
	}, addToSource, verifyAtLeastOnce}
}

func federatedQueue() feature {
	return feature{"federated-queue", func(s *session) {
		s.Declare(s.name+".in", true, nil)
		s.Declare(s.name, true, nil)
		s.setParameter("federation-upstream", object{"uri": "amqp://", "queue": s.name + ".in", "reconnect-delay": 1})
		s.setPolicy("queues", object{"federation-upstream": s.name})
	}, addToSource, verifyAtLeastOnce}
}

func federatedExchange() feature {
	return feature{"federated-exchange", func(s *session) {
		s.DurableExchange(s.name+".in", "direct", nil)
		s.declareBound("direct", nil)
		s.setParameter("federation-upstream",
			object{"uri": "amqp://", "exchange": s.name + ".in", "queue-type": "quorum", "reconnect-delay": 1})
		s.setPolicy("exchanges", object{"federation-upstream": s.name})
		s.await("the link has bound its upstream", func() bool {
			var bindings []object
			s.get("exchanges/%2F/"+s.name+".in/bindings/source", &bindings)
			return len(bindings) > 0
		})
	}, func(s *session) { s.publish(s.name+".in", s.body("m"), amqp.Publishing{}) }, verifyAtLeastOnce}
}
