package shovels

import (
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
)

const (
	keepRoute   = aToB + `,"dest-keep-route":true`
	moveDelayed = aToB + `,"src-messages":"delayed","dest-schedule-header":"eta"`
)

func TestMovedMessageIsDeadLetteredByItsOwnKeys(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		for _, name := range []string{"a", "work", "copy"} {
			n.declare(name, nil)
		}
		n.ch.Bind("a", "", "amq.fanout")
		n.shovel("amqp://", uri, keepRoute+`,"dest-queue-args":{"x-message-ttl":1000,"x-dead-letter-exchange":""}`)
		n.await("running", "")
		for range 2 { // the second message finds the queue deleted
			n.send("amq.fanout", "work", amqp.Publishing{Headers: amqp.Table{"CC": []any{"copy"}}})
			for _, name := range []string{"work", "copy"} {
				want := map[bool]string{true: "amq.fanout", false: "shovel to: b"}[uri == "amqp://"]
				if h := n.receive(name).Headers; h["x-first-death-exchange"] != want {
					t.Errorf("%s got %v, want a dead letter from exchange %q", name, h, want)
				}
			}
			must(n.ch.QueueDelete("b", false, false, false))
		}
	})
}

func TestKeptRouteNeedsItsPermissions(t *testing.T) {
	testkit.RunVirtual(t, testKeptRouteNeedsItsPermissions)
}

func testKeptRouteNeedsItsPermissions(t *testing.T) {
	n := start(t)
	n.declare("a", nil)
	n.ch.Bind("a", "#", "amq.topic")
	n.send("amq.topic", "key", amqp.Publishing{Headers: amqp.Table{"CC": []any{"copy"}}})
	allowTopics := func(pattern string) {
		n.call("PUT", "topic-permissions/%2F/pol", `{"exchange":"amq.topic","read":"","write":"`+pattern+`"}`)
	}
	n.addUser("pol", "policymaker", "^b$", "default", "^a$")
	n.setAs("pol", "shovel", shovelBody("amqp://", "amqp://", keepRoute))
	n.await("failed", "access to exchange 'amq.topic'")
	allowTopics("copy")
	n.addUser("pol", "policymaker", "^b$", "default|topic", "^a$")
	n.await("failed", "topic 'key'")
	allowTopics("key")
	n.await("failed", "topic 'copy'")
	n.addUser("pol", "policymaker", "^b$", "topic", "^a$")
	allowTopics(".*")
	n.await("failed", "access to exchange 'amq.default'")
	n.addUser("pol", "policymaker", "^b$", "default|topic", "^a$")
	if d := n.receive("b"); d.Exchange != "amq.topic" || d.RoutingKey != "key" {
		t.Errorf("got exchange %q and key %q", d.Exchange, d.RoutingKey)
	}
}

// delayTasks declares the queue a. Its message 0 is retried in 10 s, and messages 1 to 3 are due in 20, 30 and 40 s.
func (n *node) delayTasks(args amqp.Table) (began time.Time) {
	args["x-schedule-header"], args["x-delayed-retry-type"], args["x-delayed-retry-min"] = "eta", "all", 10_000
	n.declare("a", args)
	began, ms := time.Now(), numbered(0, 4)
	for i := 1; i < len(ms); i++ {
		ms[i].Headers = amqp.Table{"eta": began.UnixMilli() + int64(i+1)*10_000 + 1}
	}
	n.send("", "a", ms...)
	d, _, err := n.ch.Get("a", false)
	n.check(err)
	n.check(d.Nack(false, true))
	n.awaitDelayed("a", "4")
	return began
}

func (n *node) awaitDelayed(queue, want string) {
	n.t.Helper()
	n.eventually(want+" delayed messages in "+queue, func() bool {
		return strings.Contains(n.call("GET", "queues/%2F/"+queue+"?columns=messages_delayed", ""), ":"+want+"}")
	})
}

// expectDue checks that the messages of delayTasks, starting with first, become ready on time.
func (n *node) expectDue(queue string, began time.Time, first int) {
	n.t.Helper()
	for i := first; i < 4; i++ {
		for want, offset := range []time.Duration{-time.Second, time.Second} {
			time.Sleep(time.Until(began.Add(time.Duration(i+1)*10*time.Second + offset)))
			if got := n.ready(queue); got != want {
				n.t.Fatalf("%s has %d ready messages %v after message %d is due", queue, got, offset, i)
			}
		}
		n.expect(queue, i, i+1)
	}
}

func TestDelayedMessagesMoveWithTheirDueTimes(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		began := n.delayTasks(amqp.Table{"x-queue-type": "quorum"})
		n.send("", "a", amqp.Publishing{})
		n.declare("b", amqp.Table{"x-schedule-header": "eta"})
		n.shovel("amqp://", uri, moveDelayed+`,"src-prefetch-count":2,"src-delete-after":"queue-length"`)
		n.eventually("the end of the shovel", func() bool { return len(n.links()) == 0 })
		n.awaitDelayed("a", "0")
		n.expectDue("b", began, 0)
		n.awaitReady("a", 1)
	})
}

func TestDelayedMessagesStayIfTheShovelGivesUp(t *testing.T) {
	for name, args := range map[string]amqp.Table{"plain": {}, "groups": {"x-group-by": "routing-key"}} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			n := start(t)
			began := n.delayTasks(args)
			n.declare("b", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
			n.shovel("amqp://", "amqp://", moveDelayed)
			n.await("blocked", "")
			time.Sleep(time.Until(began.Add(21 * time.Second)))
			if n.expect("a", 0, 1); n.ready("a") != 0 {
				t.Error("a message became ready while the shovel had it")
			}
			n.call("DELETE", "parameters/shovel/%2F/s", "")
			n.expect("a", 1, 2)
			n.expectDue("a", began, 2)
		})
	}
}

// At the destination, the rest of its group would overtake the retry, and the TTL would start again.
func TestOrderedRetryAndExpiringMessageStay(t *testing.T) {
	testkit.RunVirtual(t, testOrderedRetryAndExpiringMessageStay)
}

func testOrderedRetryAndExpiringMessageStay(t *testing.T) {
	n := start(t)
	began := n.delayTasks(amqp.Table{"x-group-by": "routing-key"})
	n.send("", "a", amqp.Publishing{Expiration: "5000", Headers: amqp.Table{"eta": began.UnixMilli() + 6000}})
	n.declare("b", amqp.Table{"x-schedule-header": "eta"})
	n.shovel("amqp://", "amqp://", moveDelayed)
	n.expectDue("b", began, 1)
	n.expect("a", 0, 1)
}

func TestStreamCopyCountsItsGaps(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.declare("a", amqp.Table{"x-queue-type": "stream"})
		for _, want := range []string{`"stream_copied":2,"stream_skipped":2`, `"stream_copied":4,"stream_skipped":4`} {
			for _, value := range []string{"yes", "no", "no", "yes"} {
				n.send("", "a", amqp.Publishing{Headers: amqp.Table{"x-stream-filter-value": value}})
			}
			n.shovel(uri, "amqp://", aToB+`,"src-consumer-args":{"x-stream-offset":"first","x-stream-filter":"yes"}`)
			time.Sleep(5 * time.Second) // the second round restarts the shovel
			if got := n.call("GET", "shovels", ""); !strings.Contains(got, want) {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
	})
}

func TestMovedMessageIsNoDuplicateOfItself(t *testing.T) {
	for name, keys := range map[string]string{"plain": aToB, "kept route": keepRoute, "delayed": moveDelayed} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			n := start(t)
			n.ch.DurableExchange("once", "x-message-deduplication",
				amqp.Table{"x-cache-size": 9})
			n.declare("a", amqp.Table{"x-schedule-header": "eta"})
			n.declare("b", amqp.Table{"x-message-ttl": 1000, "x-dead-letter-exchange": "once"})
			n.declare("late", nil)
			n.check(n.ch.ExchangeBind("once", "", "amq.direct", false, nil))
			n.ch.Bind("b", "b", "amq.direct")
			n.ch.Bind("a", "", "once")
			ms := numbered(0, 2)
			for i := range ms {
				ms[i].Headers = amqp.Table{"x-deduplication-header": "key", "eta": time.Now().UnixMilli() + 10_000}
			}
			n.send("amq.direct", "", ms[0])
			n.send("", "a", ms[1]) // a real duplicate, which has not passed the exchange
			n.check(n.ch.QueueUnbind("a", "", "once", nil))
			n.ch.Bind("late", "", "once")
			n.shovel("amqp://", "amqp://", keys)
			time.Sleep(time.Minute)
			n.awaitReady("late", 1)
			n.expect("late", 0, 1)
		})
	}
}
