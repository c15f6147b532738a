package shovels

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// likeRabbitMQ makes the source treat a shovel like any other consumer.
const likeRabbitMQ = `,"src-consumer-args":{"x-forwarding":false}`

var streamType = amqp.Table{"x-queue-type": "stream"}

func deliveryLimit(n int) amqp.Table {
	return amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": n}
}

func capacity(n int) amqp.Table { return amqp.Table{"x-max-length": n, "x-overflow": "reject-publish"} }

func shortConsumerTimeout(o *server.Options) { o.ConsumerTimeout = time.Second }

// forEachSource runs a test with each kind of source. set sets a shovel from the queue a to the local queue b.
func forEachSource(t *testing.T, test func(t *testing.T, n *node, set func(keys string))) {
	for name, keys := range map[string]string{"local": aToB, "0-9-1": aToB, "1.0": pull10} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			n := start(t, shortConsumerTimeout)
			uri := n.uri()
			if name == "local" {
				uri = "amqp://"
			}
			test(t, n, func(more string) { n.shovel(uri, "amqp://", keys+more) })
		})
	}
}

func (n *node) awaitPending(want int) {
	n.t.Helper()
	n.eventually(fmt.Sprint(want, " held messages"), func() bool { return n.await("blocked", "").Pending == want })
}

// expectOnly is like expect, but allows no further message.
func (n *node) expectOnly(queue string, from, to int) {
	n.t.Helper()
	n.expect(queue, from, to)
	if time.Sleep(10 * time.Second); n.ready(queue) != 0 {
		n.t.Fatalf("%s has the further message %s", queue, n.receive(queue).Body)
	}
}

// names lists the names of the queues or connections that contain a text.
func (n *node) names(path, text string) (all []string) {
	var rows []json.RawMessage
	n.check(json.Unmarshal([]byte(n.call("GET", path, "")), &rows))
	for _, row := range rows {
		var r struct{ Name string }
		if n.check(json.Unmarshal(row, &r)); strings.Contains(string(row), text) {
			all = append(all, r.Name)
		}
	}
	return all
}

func TestBlockedLinkCountsNoDelivery(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", deliveryLimit(0))
		n.declare("b", capacity(1))
		n.send("", "a", numbered(0, 5)...)
		set("")
		n.awaitPending(4)
		if time.Sleep(5 * time.Second); n.await("blocked", "").Failures > 0 {
			t.Error("the link's consumer has timed out")
		}
		n.call("DELETE", "parameters/shovel/%2F/s", "")
		n.expectOnly("a", 1, 5)
	})
}

func TestSlowDestinationOutlastsTheConsumerTimeouts(t *testing.T) {
	for limit := range 2 {
		testkit.RunVirtualCase(t, fmt.Sprint("limit ", limit), func(t *testing.T) {
			from, n := start(t, shortConsumerTimeout), start(t)
			from.declare("a", deliveryLimit(limit))
			n.declare("b", capacity(1))
			from.send("", "a", numbered(0, 8)...)
			n.shovel(from.uri(), n.uri(), aToB+likeRabbitMQ)
			for i := range 8 {
				time.Sleep(5 * time.Second)
				n.call("DELETE", "shovels/vhost/%2F/s/restart", "")
				n.expect("b", i, i+1)
			}
			from.send("", "a", numbered(7, 8)...) // it equals an earlier message, but is no redelivery
			n.expectOnly("b", 7, 8)
		})
	}
}

func TestRedeliveriesOverAMQP10AreNotRepeated(t *testing.T) {
	for name, keys := range map[string]string{"to 0-9-1": pull10, "to 1.0": both10} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			from, n := start(t), start(t)
			from.declare("a", deliveryLimit(0))
			n.declare("b", capacity(1))
			from.send("", "a", numbered(0, 3)...)
			n.shovel(from.uri(), n.uri(), keys)
			n.awaitPending(2)
			from.call("DELETE", "connections/"+url.PathEscape(from.names("connections", "Shovel s")[0]), "")
			time.Sleep(time.Second)
			n.expectOnly("b", 0, 3)
		})
	}
}

func TestRestartedNodeWaitsForItsDestination(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		from, dir := start(t), t.TempDir()
		inDir := func(o *server.Options) { o.DataDir = dir }
		n := start(t, inDir)
		from.declare("a", deliveryLimit(1))
		n.declare("b", capacity(1))
		from.send("", "a", numbered(0, 3)...)
		n.shovel(from.uri(), "amqp://", aToB+likeRabbitMQ)
		for range 3 {
			n.await("blocked", "")
			n.stop()
			n = start(t, inDir)
		}
		n.expectOnly("b", 0, 3)
	})
}

func TestStreamSourceNeedsNoOffset(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", streamType)
		set("")
		n.await("running", "")
		for i := 0; i < 6; i += 2 {
			n.pauseShovels(func() { n.send("", "a", numbered(i, i+2)...) })
			n.expect("b", i, i+2)
		}
		n.pauseShovels(func() {})
		n.expectOnly("b", 0, 0)
	})
}

func TestQueueIsNotMistakenForAStream(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", nil)
		set("")
		for i, m := range numbered(0, 4) {
			n.await("running", "")
			m.Headers = amqp.Table{"x-stream-offset": int64(9 - i)}
			n.pauseShovels(func() { n.send("", "a", m) })
			n.expect("b", i, i+1)
		}
		if strings.Contains(n.log.String(), "link failed") {
			t.Error("the link has failed")
		}
	})
}

func TestStreamIsRecreatedWhileTheShovelIsStopped(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", streamType)
		set("")
		n.await("running", "")
		n.send("", "a", numbered(0, 3)...)
		n.expect("b", 0, 3)
		for _, length := range []int{3, 5, 2, 0} {
			n.pauseShovels(func() {
				must(n.ch.QueueDelete("a", false, false, false))
				n.declare("a", streamType)
				n.send("", "a", numbered(0, length)...)
			})
			n.expectOnly("b", 0, length)
		}
		n.send("", "a", numbered(0, 1)...)
		n.expectOnly("b", 0, 1)
	})
}

func TestCompactedStreamIsNotMistakenForANewOne(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", amqp.Table{"x-queue-type": "stream", "x-stream-compaction": true, "x-stream-compaction-max-lag": 1})
		set("")
		n.await("running", "")
		messages, key := numbered(0, 4), amqp.Table{"x-kafka-key": "k"}
		messages[2].Headers, messages[3].Headers = key, key
		n.send("", "a", messages[:3]...)
		n.expect("b", 0, 3)
		n.pauseShovels(func() {
			n.send("", "a", messages[3])
			time.Sleep(5 * time.Second) // compaction removes the last message that the shovel has seen
		})
		n.expectOnly("b", 3, 4)
	})
}

func TestRecreatedExchangeLeavesNoGap(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		up, n := start(t, named("up")), start(t, named("down"))
		n.addUpstream("u", up.uri(), "")
		n.federateExchange()
		n.shovel(up.uri(), "amqp://", `"src-exchange":"fx","src-exchange-key":"k","dest-queue":"b"`)
		n.await("running", "")
		up.declare("app", nil)
		up.ch.Bind("app", "k", "fx")
		up.check(up.ch.ExchangeDelete("fx", false, false))
		up.ch.DurableExchange("fx", "topic", nil)
		up.send("fx", "k", numbered(0, 1)...)
		n.expect("b", 0, 1)
		n.expect("q", 0, 1)
		up.awaitReady("app", 0)

		up.check(up.ch.ExchangeDelete("fx", false, false))
		n.shovel(up.uri(), "amqp://", `"src-exchange":"amq.fanout","dest-queue":"b"`)
		time.Sleep(time.Second)
		up.ch.DurableExchange("fx", "topic", nil)
		up.send("fx", "k", numbered(1, 2)...)
		n.expectOnly("b", 0, 0)
	})
}

func TestChangedBindingKeepsTheBacklog(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.declare("b", capacity(1))
		for i, exchange := range []string{"amq.topic", "amq.topic", "amq.direct"} {
			n.shovel(uri, "amqp://", fmt.Sprintf(`"src-exchange":%q,"src-exchange-key":"%d","dest-queue":"b"`, exchange, i))
			time.Sleep(time.Second)
			n.send(exchange, fmt.Sprint(i), numbered(2*i, 2*i+2)...)
		}
		n.send("amq.topic", "1", numbered(9, 10)...)
		n.expectOnly("b", 0, 6)
		n.call("DELETE", "parameters/shovel/%2F/s", "")
		n.eventually("the cleanup", func() bool { return n.names("queues", "x-internal-purpose") == nil })
	})
}

func TestRemovedLinksLeaveTheirBacklog(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		up, n := start(t, named("up")), start(t, named("down"))
		n.addUpstream("u", up.uri(), "")
		n.federateExchange()
		n.shovel(up.uri(), "amqp://", `"src-exchange":"fx","src-exchange-key":"k","dest-queue":"b"`)
		n.await("running", "")
		queues := up.names("queues", "x-internal-purpose")
		n.SetAlarm(broker.MemoryAlarm, true)
		up.send("fx", "k", numbered(0, 3)...)
		n.call("DELETE", "parameters/shovel/%2F/s", "")
		n.call("DELETE", "policies/%2F/p", "")
		n.eventually("two warnings", func() bool { return strings.Count(n.log.String(), "messages=3") == 2 })
		up.send("fx", "k", numbered(3, 4)...)
		if expiring := up.names("queues", "x-expires"); expiring != nil {
			t.Errorf("%q would expire", expiring)
		}
		up.expectOnly(queues[0], 0, 3)
		up.expectOnly(queues[1], 0, 3)
	})
}

func TestLinkDoesNotDeleteAnAutoDeleteUpstream(t *testing.T) {
	for _, durable := range []bool{true, false} {
		testkit.RunVirtualCase(t, fmt.Sprint("durable ", durable), func(t *testing.T) {
			up, n := start(t), start(t)
			must(up.ch.QueueDeclare("fq", durable, true, false, false, nil))
			up.send("", "fq", numbered(0, 5)...)
			n.declare("fq", nil)
			n.addUpstream("u", up.uri(), "")
			n.call("PUT", "policies/%2F/p", `{"pattern":"^fq","definition":{"federation-upstream":"u"}}`)
			deliveries := must(n.ch.Consume("fq", "", true, false, false, false, nil))
			n.await("failed", "is auto-delete")
			up.awaitReady("fq", 5)
			up.ch.Prefetch(1)
			<-must(up.ch.Consume("fq", "", false, false, false, false, nil))
			n.awaitForwarded(4)
			for range 4 {
				<-deliveries
			}
		})
	}
}

func TestFullGroupDoesNotStopOtherGroups(t *testing.T) {
	test := func(t *testing.T, n *node, set func(string)) {
		n.declare("a", deliveryLimit(0))
		n.declare("b", amqp.Table{"x-group-by": "type", "x-group-max-length": 1})
		ms := numbered(0, 40)
		for i := range ms {
			if ms[i].Type = fmt.Sprint(i); i%10 == 0 {
				ms[i].Type = "busy"
			}
		}
		n.send("", "a", ms...)
		set(`,"src-prefetch-count":6`)
		n.awaitReady("b", 37)
		n.awaitPending(3)
		must(n.ch.QueuePurge("b", false))
		for i := 10; i < 40; i += 10 {
			n.expect("b", i, i+1)
		}
		n.awaitForwarded(40)
		n.await("running", "")
		n.call("DELETE", "parameters/shovel/%2F/s", "")
		n.expectOnly("a", 0, 0)
	}
	forEachSource(t, test)
	testkit.RunVirtualCase(t, "remote destination", func(t *testing.T) {
		n := start(t)
		test(t, n, func(keys string) { n.shovel("amqp://", n.uri(), aToB+keys+`,"dest-group-by":"type"`) })
	})
}

func TestNewStreamShovelSkipsNothingWhileItsDestinationIsFull(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", streamType)
		n.declare("b", capacity(1))
		n.send("", "a", numbered(0, 1)...)
		n.send("", "b", numbered(0, 1)...)
		set("")
		time.Sleep(2 * time.Second)
		n.send("", "a", numbered(1, 3)...)
		n.expectOnly("b", 0, 3)
	})
}

func TestLinkCompetesForABusyDestination(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		n := start(t)
		n.declare("a", nil)
		n.declare("b", capacity(2))
		n.send("", "a", numbered(0, 1)...)
		n.send("", "b", numbered(0, 2)...)
		for i := range 5 {
			for must(n.ch.PublishWithDeferredConfirm("", "b", false, false, amqp.Publishing{})).Wait() {
			}
			if i == 0 {
				n.shovel(n.uri(), "amqp://", aToB+`,"src-consumer-args":{"x-priority":1}`)
				n.await("blocked", "")
			}
			n.receive("b")
			time.Sleep(time.Second)
		}
		if s := n.links()[0]; s.Forwarded != 1 {
			t.Errorf("the shovel has not used the free space: %+v", s)
		}
	})
}

func TestStreamPositionPassesOvertakers(t *testing.T) {
	forEachSource(t, func(t *testing.T, n *node, set func(string)) {
		n.declare("a", streamType)
		n.declare("b", amqp.Table{"x-group-by": "type", "x-group-max-length": 1})
		set(`,"src-prefetch-count":4`)
		n.await("running", "")
		ms := numbered(0, 20)
		for i := range ms {
			ms[i].Type = fmt.Sprint(max(i, 1))
		}
		n.send("", "a", ms...)
		n.awaitReady("b", 19)
		must(n.ch.QueuePurge("b", false))
		n.expect("b", 1, 2)
		n.pauseShovels(func() {})
		n.expectOnly("b", 0, 0)
	})
}

func TestRemovedShovelLeavesScheduledMessages(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		const keys = `"src-exchange":"amq.fanout","dest-queue":"b","src-queue-args":`
		n.shovel(uri, "amqp://", keys+`{"x-queue-type":"quorum"}`)
		n.await("running", "")
		n.call("DELETE", "parameters/shovel/%2F/s", "")
		n.eventually("the cleanup", func() bool { return n.names("queues", "x-internal-purpose") == nil })

		for _, kind := range []string{"classic", "quorum"} {
			n.shovel(uri, "amqp://", keys+`{"x-schedule-header":"eta","x-queue-type":"`+kind+`"}`)
			n.await("running", "")
			queue := n.names("queues", "x-internal-purpose")[0]
			n.send("amq.fanout", "", amqp.Publishing{Headers: amqp.Table{"eta": time.Now().UnixMilli() + 3000}})
			n.call("DELETE", "parameters/shovel/%2F/s", "")
			n.awaitReady(queue, 1)
			must(n.ch.QueueDelete(queue, false, false, false))
		}
	})
}

func TestInternalQueueExpiresOnlyIfTheShovelSaysSo(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		const keys = `"src-exchange":"amq.fanout","dest-queue":"b"`
		n := start(t)
		n.shovel("amqp://", "amqp://", keys+`,"src-queue-args":{"x-expires":5000}`)
		if n.await("running", ""); n.names("queues", "x-expires") == nil {
			t.Fatal("the queue has lost its configured expiry")
		}
		n.shovel("amqp://", "amqp://", keys)
		time.Sleep(time.Second)
		n.pauseShovels(func() {
			n.send("amq.fanout", "", numbered(0, 1)...)
			time.Sleep(10 * time.Second)
		})
		n.expect("b", 0, 1)
	})
}

func TestStaticShovelResumesItsStream(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		from, dir := start(t), t.TempDir()
		from.declare("a", streamType)
		from.declare("b", nil)
		configure := func(o *server.Options) {
			o.DataDir, o.Links.StaticShovels = dir, []server.StaticShovel{{Name: "s",
				Definition: fmt.Appendf(nil, `{"src-uri":%q,"dest-uri":%[1]q,%s}`, from.uri(), aToB)}}
		}
		n := start(t, configure)
		n.await("running", "")
		for i := range 2 {
			n.stop()
			from.send("", "a", numbered(i, i+1)...)
			n = start(t, configure)
			from.expectOnly("b", i, i+1)
		}
		if visible := n.names("global-parameters", "link"); visible != nil {
			t.Errorf("%q is not hidden", visible)
		}
	})
}

func (n *node) awaitLog(parts ...string) {
	n.t.Helper()
	line := regexp.MustCompile(strings.Join(parts, ".*"))
	n.eventually("the log line "+line.String(), func() bool { return line.MatchString(n.log.String()) })
}

const fanoutToB = `"src-exchange":"amq.fanout","dest-queue":"b"`

func TestExpiringRemoteQueueIsReplaced(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		testkit.RunVirtualCase(t, kind, func(t *testing.T) {
			keys := fanoutToB + `,"src-queue-args":{"x-schedule-header":"eta","x-queue-type":"` + kind + `"`
			n := start(t)
			n.declare("b", capacity(1))
			n.shovel(n.uri(), "amqp://", keys+`,"x-expires":40000}`)
			n.await("running", "")
			ms := numbered(0, 6)
			ms[5].Headers = amqp.Table{"eta": time.Now().UnixMilli() + 30000}
			n.send("amq.fanout", "", ms[0], ms[1], ms[2], ms[5])
			n.shovel(n.uri(), "amqp://", keys+`}`)
			time.Sleep(time.Second)
			n.pauseShovels(func() { n.send("amq.fanout", "", ms[3:5]...) })
			n.expectOnly("b", 0, 6)
			n.pauseShovels(func() {
				n.send("amq.fanout", "", numbered(6, 7)...)
				time.Sleep(45 * time.Second)
			})
			n.expect("b", 6, 7)
			n.call("DELETE", "parameters/shovel/%2F/s", "")
			n.eventually("the cleanup", func() bool { return n.names("queues", "x-internal-purpose") == nil })
		})
	}
}

func TestRecreatedStreamNeedsNoSynchronizedClocks(t *testing.T) {
	for name, keys := range map[string]string{"0-9-1": aToB, "1.0": pull10, "both 1.0": both10} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			from, n := start(t, func(o *server.Options) { o.Clock = testkit.SystemClock{Offset: -time.Hour} }), start(t)
			from.declare("a", streamType)
			n.declare("b", nil)
			n.shovel(from.uri(), n.uri(), keys)
			n.await("running", "")
			from.send("", "a", numbered(0, 3)...)
			n.expect("b", 0, 3)
			for _, r := range [][2]int{{10, 13}, {20, 25}, {30, 32}} { // as long, longer, shorter
				n.pauseShovels(func() {
					must(from.ch.QueueDelete("a", false, false, false))
					from.declare("a", streamType)
					from.send("", "a", numbered(r[0], r[1])...)
				})
				n.expect("b", r[0], r[1])
			}
			n.pauseShovels(func() { from.send("", "a", numbered(32, 33)...) })
			n.expectOnly("b", 32, 33)
		})
	}
}

func TestNewStreamShovelNeedsNoSynchronizedClocks(t *testing.T) {
	for name, keys := range map[string]string{"0-9-1": aToB, "1.0": pull10} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			from, n := start(t, func(o *server.Options) { o.Clock = testkit.SystemClock{Offset: -time.Hour} }), start(t)
			from.declare("a", streamType)
			from.send("", "a", numbered(9, 10)...)
			n.declare("b", capacity(1))
			n.send("", "b", numbered(0, 1)...)
			time.Sleep(70 * time.Second)
			n.shovel(from.uri(), "amqp://", keys)
			n.await("running", "")
			n.pauseShovels(func() {
				from.send("", "a", numbered(1, 3)...)
				time.Sleep(70 * time.Second)
			})
			time.Sleep(70 * time.Second) // the full destination must not move the start either
			n.expectOnly("b", 0, 3)
		})
	}
}

func TestDeletedStreamNeedsNoSynchronizedClocks(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		n := start(t, func(o *server.Options) { o.Clock = testkit.SystemClock{Offset: -time.Hour} })
		n.declare("a", streamType)
		n.shovel(n.uri(), "amqp://", aToB+`,"src-predeclared":true`)
		n.await("running", "")
		must(n.ch.QueueDelete("a", false, false, false))
		n.await("failed", "no queue")
		n.declare("a", streamType)
		n.send("", "a", numbered(0, 2)...)
		n.expect("b", 0, 2)
	})
}

func TestUpstreamThatMayBeAutoDeleteIsKept(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.addUser("app", "", "^$", ".*", ".*")
		must(n.ch.QueueDeclare("up", true, true, false, false, nil))
		n.send("", "up", numbered(0, 5)...)
		n.ch.Declare("fq", true, nil)
		host, reason := n.Addr(), "configure permission"
		if uri == "amqp://" {
			host, reason = "", "is auto-delete"
		}
		n.addUpstream("u", "amqp://app:app@"+host+"/%2F", `,"queue":"up"`)
		n.call("PUT", "policies/%2F/p", `{"pattern":"^fq","definition":{"federation-upstream":"u"}}`)
		n.ch.Deliveries("fq", true)
		n.await("failed", reason)
		n.awaitReady("up", 5)
	})
}

func TestFederatedQueueRunsOnceItMayCheckItsUpstream(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		up, n := start(t), start(t)
		up.addUser("app", "", "^$", "^$", ".*")
		up.declare("fq", nil)
		up.send("", "fq", numbered(0, 1)...)
		n.declare("fq", nil)
		n.addUpstream("u", "amqp://app:app@"+up.Addr()+"/%2F", "")
		n.call("PUT", "policies/%2F/p", `{"pattern":"^fq","definition":{"federation-upstream":"u"}}`)
		deliveries := must(n.ch.Consume("fq", "", true, false, false, false, nil))
		n.await("failed", "configure permission")
		up.addUser("app", "", "^fq$", "^$", ".*")
		up.awaitReady("fq", 0)
		<-deliveries
	})
}

func TestLinkStopsBeforeRestartsUseUpTheDeliveryLimit(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		n := start(t)
		n.declare("a", deliveryLimit(20))
		n.declare("b", capacity(1))
		n.send("", "a", numbered(0, 3)...)
		n.shovel(n.uri(), n.uri(), aToB+likeRabbitMQ)
		restart := func() { // like a node, it forgets the link's messages
			time.Sleep(100 * time.Millisecond)
			n.pauseShovels(func() { time.Sleep(100 * time.Millisecond) })
		}
		for range 22 {
			restart()
		}
		n.awaitReady("a", 2)
		n.await("stopped", "delivery limit")
		n.call("DELETE", "shovels/vhost/%2F/s/restart", "")
		n.expect("b", 0, 3)
		restart()
		n.await("running", "")
	})
}

func TestAbandonedInternalQueueIsNamed(t *testing.T) {
	remove := func(n *node) {
		n.call("DELETE", "parameters/shovel/%2F/s", "")
		n.call("DELETE", "policies/%2F/p", "")
	}
	for name, abandon := range map[string]func(up, n *node){
		"unreachable": func(up, n *node) { up.stop(); remove(n) },
		"not running": func(_, n *node) { n.SetLinkPlugins(false, false); time.Sleep(time.Second); remove(n) },
		"other host": func(_, n *node) {
			other := start(n.t)
			n.addUpstream("u", other.uri(), "")
			n.shovel(other.uri(), "amqp://", fanoutToB)
		},
		"in use": func(up, n *node) {
			for _, queue := range up.names("queues", "x-internal-purpose") {
				up.ch.Deliveries(queue, false)
			}
			remove(n)
		},
	} {
		testkit.RunVirtualCase(t, name, func(t *testing.T) {
			up, n := start(t, named("up")), start(t, named("down"))
			n.addUpstream("u", up.uri(), "")
			n.federateExchange()
			n.shovel(up.uri(), "amqp://", fanoutToB)
			n.await("running", "")
			queues := up.names("queues", "x-internal-purpose")
			abandon(up, n)
			n.awaitLog("WARN", "stays bound", queues[0])
			n.awaitLog("WARN", "stays bound", queues[1])
		})
	}
}

func TestStaticShovelStopsBeforeTheDeliveryLimit(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		from, dir := start(t), t.TempDir()
		from.declare("a", deliveryLimit(20))
		from.declare("b", capacity(1))
		from.send("", "b", numbered(0, 1)...)
		from.send("", "a", numbered(1, 2)...)
		for range 15 {
			d, _, err := from.ch.Get("a", false)
			from.check(err)
			from.check(d.Reject(true))
			from.awaitReady("a", 1)
		}
		configure := func(o *server.Options) {
			o.DataDir, o.Links.StaticShovels = dir, []server.StaticShovel{{Name: "s",
				Definition: fmt.Appendf(nil, `{"src-uri":%q,"dest-uri":%[1]q,%s}`, from.uri(), aToB+likeRabbitMQ)}}
		}
		n := start(t, configure)
		n.awaitPending(1)
		n.stop()
		n = start(t, configure)
		n.await("stopped", "delivery limit")
		n.pauseShovels(func() { time.Sleep(time.Second) })
		from.expect("b", 0, 2)
		n.stop()
		start(t, configure).await("running", "")
	})
}
