package olddata

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// hour is a delay in milliseconds that outlasts the test.
const hour = 3_600_000

// queueKind is classic, mirrored or quorum. Its methods return the features for that kind of queue.
type queueKind string

func queueFeatures() (all []feature) {
	for _, k := range []queueKind{"classic", "mirrored", "quorum"} {
		features := []feature{k.amqp091(), k.amqp10(), k.retry(), k.deliveryCount(), k.deduplication(),
			k.orderedGroups(),
			k.fairGroups(), k.rateLimit(), k.concurrencyLimit(), k.history(), k.paused(), k.scheduled()}
		if k != "quorum" { // quorum queues have no priorities at the default compatibility level
			features = append(features, k.priorities())
		}
		for _, f := range features {
			f.name += "." + string(k)
			all = append(all, f)
		}
	}
	return all
}

// declare declares the feature's queue. A mirrored queue gets the settings from a policy, and the others as arguments.
func (k queueKind) declare(s *session, settings object, arguments amqp.Table) {
	s.t.Helper()
	all := amqp.Table{}
	maps.Copy(all, arguments)
	if k == "mirrored" {
		definition := object{"ha-mode": "all"}
		maps.Copy(definition, settings)
		s.setPolicy("queues", definition)
	} else {
		all["x-queue-type"] = string(k)
		for key, value := range settings {
			all["x-"+key] = value
		}
	}
	s.Declare(s.name, true, all)
}

// with returns a create function that only declares the queue.
func (k queueKind) with(settings object) func(*session) {
	return func(s *session) { k.declare(s, settings, nil) }
}

func addPlain(s *session) { s.publish("", s.body("m"), amqp.Publishing{}) }

func (s *session) queuePath() string { return "leveret/queues/%2F/" + s.name }

// listed is a message in a response of the HTTP API.
type listed struct {
	Payload, State string
	DueAt          int64 `json:"due_at"`
	Outcome        struct{ Result string }
}

func (s *session) list(resource string) []listed {
	s.t.Helper()
	var page struct{ Items []listed }
	s.get(s.queuePath()+"/"+resource, &page)
	return page.Items
}

func (k queueKind) scheduled() feature {
	due := time.Now().UnixMilli() + hour
	return feature{"scheduled", k.with(object{"schedule-header": "due"}), func(s *session) {
		s.publish("", s.body("later"), header("due", due+int64(s.round)))
		if s.round == 0 { // becomes due at about the time of the upgrade
			s.publish("", "soon", header("due", time.Now().UnixMilli()+1000))
		}
	}, func(s *session) {
		s.expect(s.name, "soon")
		var want []listed
		for i, body := range s.bodies("later") {
			want = append(want, listed{Payload: body, State: "scheduled", DueAt: due + int64(i)})
		}
		s.equal("scheduled messages", s.list("scheduled"), want)
	}}
}

// retry leaves each message in its second delay, which the backoff has raised to an hour.
func (k queueKind) retry() feature {
	var due [][2]int64 // the earliest and latest due time of each message
	backoff := object{"delayed-retry-min": 4, "delayed-retry-multiplier": hour / 4}
	return feature{"retry", k.with(backoff), func(s *session) {
		earliest := time.Now().UnixMilli() + hour
		addPlain(s)
		for range 2 {
			d := s.take(s.name)
			s.equal("ready message", string(d.Body), s.body("m"))
			s.must(d.Reject(true))
		}
		s.await("the message waits", func() bool { return len(s.list("messages?state=delayed")) == s.round+1 })
		due = append(due, [2]int64{earliest, time.Now().UnixMilli() + hour + 1})
		s.publish("", "its confirm also syncs the rejection", amqp.Publishing{Expiration: "0"})
	}, func(s *session) {
		s.expect(s.name)
		waiting := s.list("messages?state=delayed")
		s.equal("waiting messages", len(waiting), s.round)
		for i, m := range waiting {
			if m.Payload != s.bodies("m")[i] || m.DueAt < due[i][0] || m.DueAt > due[i][1] {
				s.t.Errorf("waiting message %d is %+v, want a due time within %v", i, m, due[i])
			}
		}
	}}
}

// deliveryCount stores a dead letter, and a message that has one delivery left.
func (k queueKind) deliveryCount() feature {
	return feature{"delivery-count", func(s *session) {
		s.Declare(s.name+".dead", true, nil)
		k.declare(s, object{"delayed-retry-min": 1, "delivery-limit": 2, "dead-letter-exchange": "",
			"dead-letter-routing-key": s.name + ".dead"}, nil)
		s.Publish(s.name, amqp.Persistent, "rejected", "poison")
		s.must(s.take(s.name).Reject(false))
		for range 2 {
			s.must(s.take(s.name).Reject(true))
		}
	}, addPlain, func(s *session) {
		poison := s.expect(s.name, append([]string{"poison"}, s.bodies("m")...)...)[0]
		s.equal("x-delivery-count", poison.Headers["x-delivery-count"], int64(2))
		s.must(poison.Reject(true))
		dead := s.expect(s.name+".dead", "rejected", "poison")
		for i, reason := range []string{"rejected", "delivery_limit"} {
			s.equal("x-first-death-reason", dead[i].Headers["x-first-death-reason"], reason)
		}
	}}
}

// addWithDuplicates publishes a duplicate for the key of each earlier round, and then the message of this round.
func addWithDuplicates(s *session, exchange string) {
	for key, body := range append(s.bodies("duplicate"), s.body("m")) {
		s.publish(exchange, body, header("x-deduplication-header", fmt.Sprint("key", key)))
	}
}

func (k queueKind) deduplication() feature {
	consumed := header("x-deduplication-header", "consumed")
	return feature{"deduplication", func(s *session) {
		k.declare(s, nil, amqp.Table{"x-message-deduplication": true, "x-cache-size": 100})
		s.publish("", "consumed", consumed)
		s.must(s.take(s.name).Ack(false))
	}, func(s *session) {
		s.publish("", "duplicate of a consumed message", consumed)
		addWithDuplicates(s, "")
	}, func(s *session) { s.expect(s.name, s.bodies("m")...) }}
}

func (k queueKind) orderedGroups() feature {
	return feature{"ordered-groups", k.with(object{"group-by": "header:key"}), addToGroups, verifyGroups}
}

func (k queueKind) fairGroups() feature {
	settings := object{"group-by": "header:key", "group-mode": "fair", "group-max-in-flight": 1}
	return feature{"fair-groups", k.with(settings), addToGroups, verifyGroups}
}

func addToGroups(s *session) {
	for _, key := range []string{"a", "b"} {
		s.publish("", s.body(key), header("key", key))
	}
}

// verifyGroups requires that each group delivers one message at a time, whichever version has stored its key.
func verifyGroups(s *session) {
	for round := range s.round {
		first, second := s.take(s.name), s.take(s.name)
		got := []string{string(first.Body), string(second.Body)}
		slices.Sort(got)
		s.equal("current messages", got, []string{fmt.Sprint("a", round), fmt.Sprint("b", round)})
		s.expect(s.name)
		s.must(second.Ack(true))
	}
}

// rateLimit uses up the only delivery of an hour.
func (k queueKind) rateLimit() feature {
	return feature{"rate-limit", func(s *session) {
		k.declare(s, object{"delivery-rate": 1, "delivery-rate-period": hour}, nil)
		s.Publish(s.name, amqp.Persistent, "allowed")
		s.must(s.take(s.name).Ack(false))
	}, addPlain, func(s *session) {
		s.expect(s.name)
		var throttled []string
		for _, m := range s.list("messages?state=ready") {
			throttled = append(throttled, m.Payload)
		}
		s.equal("throttled messages", throttled, s.bodies("m"))
	}}
}

func (k queueKind) concurrencyLimit() feature {
	return feature{"concurrency-limit", k.with(object{"max-in-flight": 1}), addPlain, func(s *session) {
		for _, body := range s.bodies("m") {
			s.must(s.expect(s.name, body)[0].Ack(false))
		}
	}}
}

func (k queueKind) priorities() feature {
	return feature{"priorities", func(s *session) {
		k.declare(s, nil, amqp.Table{"x-max-priority": 5})
	}, func(s *session) {
		s.publish("", s.body("low"), amqp.Publishing{Priority: 1})
		s.publish("", s.body("high"), amqp.Publishing{Priority: 5})
	}, func(s *session) { s.expect(s.name, s.bodies("high", "low")...) }}
}

func (k queueKind) paused() feature {
	return feature{"paused", func(s *session) {
		k.declare(s, nil, nil)
		s.api(http.MethodPut, s.queuePath()+"/pause", nil)
	}, addPlain, func(s *session) {
		s.expect(s.name)
		s.api(http.MethodPut, s.queuePath()+"/resume", nil)
		s.expect(s.name, s.bodies("m")...)
	}}
}

// history stores a finished task for each result, whose ID is that result, and tasks that are still ready.
func (k queueKind) history() feature {
	results := []string{"acked", "rejected", "cancelled"}
	awaitResult := func(s *session, id, result string) {
		s.await("the history has task "+id, func() bool {
			return slices.ContainsFunc(s.list("messages?id="+id), func(m listed) bool {
				return m.Payload == id && m.Outcome.Result == result
			})
		})
	}
	awaitResults := func(s *session) {
		for _, result := range results {
			awaitResult(s, result, result)
		}
	}
	return feature{"history", func(s *session) {
		s.Declare(s.name+".log", true, amqp.Table{"x-queue-type": "stream"})
		k.declare(s, object{"id-by": "message-id", "cancel-by-publish": true, "history-stream": s.name + ".log"}, nil)
		for _, id := range results {
			s.publish("", id, amqp.Publishing{MessageId: id})
		}
		s.must(s.take(s.name).Ack(false))
		s.must(s.take(s.name).Reject(false))
		s.publish("", "", header("x-cancel-id", "cancelled"))
		awaitResults(s)
	}, func(s *session) {
		s.publish("", s.body("m"), amqp.Publishing{MessageId: s.body("m")})
	}, func(s *session) {
		awaitResults(s)
		s.api(http.MethodDelete, s.queuePath()+"/messages?id=m0", nil)
		awaitResult(s, "m0", "cancelled")
		s.verifyTasks()
		var failures, found struct{ Items []struct{ ID string } }
		s.get(s.queuePath()+".log/failures", &failures)
		s.equal("the unresolved failures", fmt.Sprint(failures.Items), "[{rejected}]")
		s.get("leveret/tasks/%2F?q=acked&in=history", &found)
		s.equal("the search", fmt.Sprint(found.Items), "[{acked}]")
		s.api(http.MethodPost, s.queuePath()+".log/redrive", object{"filter": object{"result": "failed", "name": s.name}})
		s.await("the replay is done", func() bool {
			var jobs []struct{ State string }
			s.get(s.queuePath()+".log/redrive", &jobs)
			return len(jobs) == 1 && jobs[0].State == "done"
		})
		s.expect(s.name, append(s.bodies("m")[1:], "rejected")...)
	}}
}

// verifyTasks compares the pages and the totals of the history's tasks with its messages, which a crash may have
// duplicated.
func (s *session) verifyTasks() {
	failed := 0
	var stored struct{ Items []listed }
	s.get(s.queuePath()+".log/messages", &stored)
	var want, got []string
	for _, m := range slices.Backward(stored.Items) {
		if want = append(want, m.Payload); m.Payload == "rejected" {
			failed++
		}
	}
	for query := ""; query != "&before=0"; {
		var page struct {
			Items      []struct{ ID string }
			NextBefore int `json:"next_before"`
		}
		s.get(s.queuePath()+".log/tasks?limit=2"+query, &page)
		for _, task := range page.Items {
			got = append(got, task.ID)
		}
		query = fmt.Sprint("&before=", page.NextBefore)
	}
	s.equal("the listed tasks", got, want)
	type total struct {
		Name          string
		Count, Failed int
	}
	var totals struct{ Items []total }
	s.get(s.queuePath()+".log/tasks/totals", &totals)
	s.equal("the totals", totals.Items, []total{{s.name, len(want), failed}})
}
