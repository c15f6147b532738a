package shovels

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// sendLarge publishes n messages of 1 MiB, whose first bytes are their numbers.
func (n *node) sendLarge(exchange, key string, count int) {
	for i := range count {
		n.send(exchange, key, amqp.Publishing{Body: append([]byte{byte(i)}, make([]byte, 1<<20)...)})
	}
}

// Each connection that the source closes counts as a delivery of all its messages.
// This test uses real sockets and time, because the kernel implements the send timeout.
func TestPrefetchShrinksAfterTheSourceClosesAStalledConnection(t *testing.T) {
	// The timeout must not expire before the link's buffer is full, even if a busy machine pauses the link.
	from, n := start(t, func(o *server.Options) { o.Sockets.SendTimeout = 3 * time.Second }), start(t)
	from.declare("a", nil)
	n.SetAlarm(broker.MemoryAlarm, true)
	n.shovel(from.uri(), "amqp://", aToB)
	n.await("running", "")
	from.sendLarge("", "a", 60)
	n.await("blocked", "")
	n.eventually("the source to give up", func() bool { return from.call("GET", "consumers", "") == "[]" })
	n.SetAlarm(broker.MemoryAlarm, false)
	n.eventually("a prefetch that fits in the buffer", func() bool {
		return strings.Contains(from.call("GET", "consumers", ""), `"prefetch_count":15,`)
	})
}

func TestMessagesAreHeldWhileTheDestinationRestarts(t *testing.T) {
	testkit.RunVirtual(t, testMessagesAreHeldWhileTheDestinationRestarts)
}

func testMessagesAreHeldWhileTheDestinationRestarts(t *testing.T) {
	from, to := start(t), start(t)
	from.declare("a", amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
	from.send("", "a", numbered(0, 5)...)
	to.declare("b", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	from.shovel("amqp://", to.uri(), aToB+`,"reconnect-delay":0.1`)
	from.eventually("5 held messages", func() bool { return from.await("blocked", "").Pending == 5 })
	to.stop()
	from.await("failed", "cannot connect")
	start(t, func(o *server.Options) { o.AMQP = to.Addr() }).awaitReady("b", 5)
}

func TestExchangeSourceOutlivesADestinationOutage(t *testing.T) {
	testkit.RunVirtual(t, testExchangeSourceOutlivesADestinationOutage)
}

func testExchangeSourceOutlivesADestinationOutage(t *testing.T) {
	n, free := start(t), testkit.FreeAddress(t)
	n.shovel("amqp://", "amqp://"+free,
		`"src-exchange":"amq.fanout","src-queue-args":{"x-expires":1500},"dest-queue":"b","reconnect-delay":0.1`)
	n.await("failed", "cannot connect")
	n.send("amq.fanout", "", numbered(0, 5)...)
	n.eventually("the expiry time to pass", func() bool { return n.await("failed", "").Failures > 25 })
	start(t, func(o *server.Options) { o.AMQP = free }).awaitReady("b", 5)
}

func TestBindingsReturnAfterTheSourceExchangeIsRecreated(t *testing.T) {
	testkit.RunVirtual(t, testBindingsReturnAfterTheSourceExchangeIsRecreated)
}

func testBindingsReturnAfterTheSourceExchangeIsRecreated(t *testing.T) {
	up, n := start(t, named("up")), start(t, named("down"))
	up.ch.DurableExchange("fx", "topic", nil)
	n.shovel(up.uri(), "amqp://", `"src-exchange":"fx","src-exchange-key":"k","dest-queue":"b"`)
	n.addUpstream("u", up.uri(), "")
	n.federateExchange()
	n.await("running", "")
	up.check(up.ch.ExchangeDelete("fx", false, false))
	up.ch.DurableExchange("fx", "topic", nil)
	n.eventually("both bindings", func() bool {
		return strings.Count(up.call("GET", "exchanges/%2F/fx/bindings/source", ""), `"source"`) == 2
	})
}

func TestBindingsPropagateWhileTheBufferIsFull(t *testing.T) {
	testkit.RunVirtual(t, testBindingsPropagateWhileTheBufferIsFull)
}

func testBindingsPropagateWhileTheBufferIsFull(t *testing.T) {
	up, n := start(t, named("up")), start(t, named("down"))
	n.addUpstream("u", up.uri(), "")
	n.federateExchange()
	n.await("running", "")
	n.SetAlarm(broker.MemoryAlarm, true)
	up.sendLarge("fx", "k", 20)
	n.eventually("a full buffer", func() bool { return n.await("blocked", "").Pending == 15 })
	for i := range 3 {
		n.ch.Bind("q", fmt.Sprint(i), "fx")
		up.awaitBindings(2 + i)
	}
}

func TestLinksWithTheSameNamesShareAnInternalExchange(t *testing.T) {
	testkit.RunVirtual(t, testLinksWithTheSameNamesShareAnInternalExchange)
}

func testLinksWithTheSameNamesShareAnInternalExchange(t *testing.T) {
	up, n := start(t, named("up")), start(t, named("down"))
	n.addUpstream("u", up.uri(), "")
	n.federateExchange()
	n.await("running", "")
	n.addUpstream("same", up.uri(), "")
	n.eventually("the first link to miss its exchange", func() bool {
		return strings.Count(up.log.String(), "no exchange 'federation: fx -> down B'") == 2
	})
	up.send("fx", "k", numbered(0, 1)...)
	n.expect("q", 0, 1)
	n.call("DELETE", "parameters/federation-upstream/%2F/same", "")
	n.eventually("the link to stop", func() bool { return strings.Contains(n.log.String(), "link stopped") })
	up.send("fx", "k", numbered(1, 2)...)
	if n.expect("q", 1, 2); strings.Contains(n.log.String(), "link failed") {
		t.Errorf("a link has failed:\n%s", n.log.String())
	}
}

func TestInvalidUpstreamSetKeepsTheBacklog(t *testing.T) {
	testkit.RunVirtual(t, testInvalidUpstreamSetKeepsTheBacklog)
}

func testInvalidUpstreamSetKeepsTheBacklog(t *testing.T) {
	up, n := start(t, named("up")), start(t, named("down"))
	n.addUpstream("u", up.uri(), "")
	n.federateExchange()
	n.call("PUT", "parameters/federation-upstream-set/%2F/set", `{"value":[{"upstream":"u"}]}`)
	n.call("PUT", "policies/%2F/p", `{"pattern":"^f","definition":{"federation-upstream-set":"set"}}`)
	n.await("running", "")
	n.call("POST", "definitions",
		`{"parameters":[{"component":"federation-upstream-set","vhost":"/","name":"set","value":1}]}`)
	n.await("stopped", "upstream set 'set' is invalid")
	up.send("fx", "k", numbered(0, 1)...)
	n.call("PUT", "parameters/federation-upstream-set/%2F/set", `{"value":[{"upstream":"u"}]}`)
	n.expect("q", 0, 1)
}

func TestFederatedQueueDeclaresNoAutoDeleteUpstream(t *testing.T) {
	testkit.RunVirtual(t, testFederatedQueueDeclaresNoAutoDeleteUpstream)
}

func testFederatedQueueDeclaresNoAutoDeleteUpstream(t *testing.T) {
	up, n := start(t), start(t)
	must(n.ch.QueueDeclare("fq", true, true, false, false, nil))
	n.addUpstream("u", up.uri(), "")
	n.call("PUT", "policies/%2F/p", `{"pattern":"^fq","definition":{"federation-upstream":"u"}}`)
	n.await("running", "")
	if text := up.call("GET", "queues/%2F/fq", ""); !strings.Contains(text, `"auto_delete":false`) {
		t.Errorf("got %s", text)
	}
}

// pauseShovels disables the plugin while f runs.
func (n *node) pauseShovels(f func()) {
	stops := strings.Count(n.log.String(), "link stopped")
	n.SetLinkPlugins(false, true)
	n.eventually("the link to stop", func() bool { return strings.Count(n.log.String(), "link stopped") > stops })
	f()
	n.SetLinkPlugins(true, true)
}

func TestStreamSourceFromNextSkipsNothingBeforeItsFirstMessage(t *testing.T) {
	testkit.RunVirtual(t, testStreamSourceFromNextSkipsNothingBeforeItsFirstMessage)
}

func testStreamSourceFromNextSkipsNothingBeforeItsFirstMessage(t *testing.T) {
	n := start(t)
	n.declare("a", amqp.Table{"x-queue-type": "stream"})
	n.shovel("amqp://", "amqp://", aToB+`,"src-consumer-args":{"x-stream-offset":"next"}`)
	n.await("running", "")
	n.pauseShovels(func() { n.send("", "a", numbered(0, 5)...) })
	n.expect("b", 0, 5)
}

func TestRecreatedStreamIsReadFromItsStart(t *testing.T) {
	testkit.RunVirtual(t, testRecreatedStreamIsReadFromItsStart)
}

func testRecreatedStreamIsReadFromItsStart(t *testing.T) {
	n, stream := start(t), amqp.Table{"x-queue-type": "stream"}
	n.declare("a", stream)
	n.send("", "a", numbered(0, 10)...)
	n.shovel("amqp://", "amqp://", aToB+`,"src-consumer-args":{"x-stream-offset":"first"}`)
	n.awaitReady("b", 10)
	n.expect("b", 0, 10)
	must(n.ch.QueueDelete("a", false, false, false))
	n.await("failed", "no queue 'a'")
	n.declare("a", stream)
	n.send("", "a", numbered(10, 14)...)
	n.expect("b", 10, 14)
}

func TestChangingTheVirtualHostRemovesTheOldInternalQueue(t *testing.T) {
	testkit.RunVirtual(t, testChangingTheVirtualHostRemovesTheOldInternalQueue)
}

func testChangingTheVirtualHostRemovesTheOldInternalQueue(t *testing.T) {
	n := start(t)
	n.call("PUT", "vhosts/old", "")
	n.call("PUT", "vhosts/new", "")
	n.addUpstream("u", "amqp:///old", "")
	n.federateExchange()
	n.await("running", "")
	n.addUpstream("u", "amqp:///new", "")
	n.eventually("the cleanup", func() bool { return n.call("GET", "queues/old", "") == "[]" })
}
