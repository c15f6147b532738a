package shovels

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

const aToB = `"src-queue":"a","dest-queue":"b"`

func TestShovelKeepsOrderInEveryAckMode(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.declare("a", nil)
		for _, mode := range []string{"on-confirm", "on-publish", "no-ack"} {
			n.send("", "a", numbered(0, 300)...)
			n.shovel(uri, uri, aToB+`,"src-prefetch-count":7,"ack-mode":"`+mode+`"`)
			n.awaitReady("b", 300)
			n.expect("b", 0, 300)
			n.call("DELETE", "parameters/shovel/%2F/s", "")
			n.eventually("the consumer to end", func() bool {
				return must(n.ch.QueueDeclarePassive("a", true, false, false, false, nil)).Consumers == 0
			})
			n.awaitReady("a", 0)
		}
	})
}

func TestMessageArrivesUnchanged(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.shovel(uri, uri, aToB)
		n.await("running", "")
		for _, size := range []int{0, 1, 5000, 200_000, 20 << 20} {
			m := amqp.Publishing{Body: bytes.Repeat([]byte{byte(size)}, size), Priority: 7, UserId: "guest", Type: "t",
				Headers: amqp.Table{"i": int16(-1), "nested": amqp.Table{"a": []any{1.5, []byte{0}, nil}}}}
			n.send("", "a", m)
			d := n.receive("b")
			if !bytes.Equal(d.Body, m.Body) || d.Priority != 7 || d.UserId != "guest" || d.Type != "t" ||
				!reflect.DeepEqual(d.Headers, m.Headers) {
				t.Errorf("a message of %d bytes has changed: %d bytes, headers %v", size, len(d.Body), d.Headers)
			}
		}
	})
}

func TestShovelRewritesRouteAndProperties(t *testing.T) {
	testkit.RunVirtual(t, testShovelRewritesRouteAndProperties)
}

func testShovelRewritesRouteAndProperties(t *testing.T) {
	n := start(t)
	n.declare("b", nil)
	n.ch.Bind("b", "#", "amq.topic")
	n.shovel(n.uri(), "amqp://", `"src-exchange":"amq.direct","src-exchange-key":"k","dest-exchange":"amq.topic",
		"add-forward-headers":true,"dest-add-timestamp-header":true,"publish-properties":{"app_id":"x","delivery_mode":2}`)
	n.await("running", "")
	n.send("amq.direct", "k", amqp.Publishing{AppId: "old"})
	d := n.receive("b")
	entry := d.Headers["x-shovelled"].([]any)[0].(amqp.Table)
	if d.Exchange != "amq.topic" || d.RoutingKey != "k" || d.AppId != "x" || d.DeliveryMode != 2 ||
		d.Headers["x-shovelled-timestamp"] == nil || entry["src-uri"] != "amqp://"+n.Addr()+"/%2F" {
		t.Errorf("got %+v", d)
	}
}

func TestCCHeaderIsKeptButDoesNotRouteAgain(t *testing.T) {
	testkit.RunVirtual(t, testCCHeaderIsKeptButDoesNotRouteAgain)
}

func testCCHeaderIsKeptButDoesNotRouteAgain(t *testing.T) {
	from, n := start(t), start(t)
	from.declare("a", nil)
	n.declare("copy", nil)
	from.send("", "a", amqp.Publishing{Headers: amqp.Table{"CC": []any{"copy"}}})
	n.shovel(from.uri(), "amqp://", aToB)
	n.awaitReady("b", 1)
	if d := n.receive("b"); d.Headers["CC"] == nil || n.ready("copy") != 0 {
		t.Errorf("headers %v, %d copies", d.Headers, n.ready("copy"))
	}
}

func TestDeletedDestinationQueueLosesNothing(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.shovel(uri, uri, aToB)
		n.await("running", "")
		must(n.ch.QueueDelete("b", false, false, false))
		n.send("", "a", numbered(0, 10)...)
		n.awaitReady("b", 10)
		n.expect("b", 0, 10)
		n.await("running", "")
	})
}

// A broker does not return a message that one of its CC keys has routed.
func TestCCQueueDoesNotHideADeletedDestinationQueue(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		from := start(t)
		n.declare("copy", nil)
		n.shovel(from.uri(), uri, aToB)
		n.await("running", "")
		must(n.ch.QueueDelete("b", false, false, false))
		m := numbered(0, 1)[0]
		m.Headers = amqp.Table{"CC": []any{"copy"}}
		from.send("", "a", m)
		n.awaitReady("b", 1)
		n.expect("b", 0, 1)
	})
}

func TestMissingQueueOfTheOriginalRouteHoldsMessages(t *testing.T) {
	testkit.RunVirtual(t, testMissingQueueOfTheOriginalRouteHoldsMessages)
}

func testMissingQueueOfTheOriginalRouteHoldsMessages(t *testing.T) {
	from, n := start(t), start(t)
	from.declare("a", nil)
	from.send("", "a", numbered(0, 10)...)
	n.shovel(from.uri(), "amqp://", `"src-queue":"a"`)
	n.await("failed", "queue 'a' does not exist")
	n.declare("a", nil)
	n.expect("a", 0, 10)
}

// A requeue for each retry would exceed the source's delivery limit, and the source would drop the messages.
func TestFullDestinationDoesNotUseUpTheDeliveryLimit(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.declare("a", amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
		n.declare("b", amqp.Table{"x-max-length": 5, "x-overflow": "reject-publish"})
		n.send("", "a", numbered(0, 20)...)
		n.shovel(uri, uri, aToB+`,"reconnect-delay":0.01`)
		n.await("blocked", "basic.nack")
		seen := map[string]bool{}
		for range 20 {
			seen[string(n.receive("b").Body)] = true
		}
		if n.await("running", ""); len(seen) != 20 {
			t.Errorf("got %d different messages, want 20", len(seen))
		}
	})
}

func TestRefusedMessageStopsCausingDuplicates(t *testing.T) {
	testkit.RunVirtual(t, testRefusedMessageStopsCausingDuplicates)
}

func testRefusedMessageStopsCausingDuplicates(t *testing.T) {
	from, to := start(t), start(t, func(o *server.Options) { o.Protocol.MaxMessageSize = 100 })
	from.declare("a", amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1})
	from.send("", "a", append(numbered(0, 50), amqp.Publishing{Body: make([]byte, 101)})...)
	from.shovel("amqp://", to.uri(), aToB+`,"reconnect-delay":0.01`)
	var s status
	from.eventually("50 messages", func() bool { s = from.await("failed", "406"); return s.Forwarded == 50 })
	before := to.ready("b")
	from.eventually("further attempts", func() bool { return from.await("failed", "406").Failures > s.Failures+3 })
	if to.ready("b") != before {
		t.Errorf("the destination grew from %d to %d messages", before, to.ready("b"))
	}
	from.call("DELETE", "parameters/shovel/%2F/s", "")
	from.awaitReady("a", 1)
}

func TestLinksShareMemory(t *testing.T) { testkit.RunVirtual(t, testLinksShareMemory) }

func testLinksShareMemory(t *testing.T) {
	from, blocked, healthy := startWithQueues(t), startWithQueues(t), startWithQueues(t)
	for _, name := range []string{"first", "second", "third"} {
		from.declare(name, nil)
		from.sendLarge("", name, 6)
	}
	from.SetWatermarks(server.Watermarks{Memory: 16 * 4 << 20})
	blocked.SetAlarm(broker.MemoryAlarm, true)
	add := func(name string, to *node, want int) {
		keys := `"src-queue":"` + name + `","dest-queue":"b"`
		from.call("PUT", "parameters/shovel/%2F/"+name, shovelBody("amqp://", to.uri(), keys))
		<-time.After(time.Second)
		held := 0
		for _, s := range from.links() {
			held += s.Pending
		}
		if held != want {
			t.Fatalf("with the %s shovel, the links hold %d messages of 1 MiB, want %d", name, held, want)
		}
	}
	add("first", blocked, 4)
	from.call("DELETE", "parameters/shovel/%2F/first", "") // which must return its share
	from.awaitReady("first", 6)
	add("first", blocked, 4)
	add("second", blocked, 5)
	add("third", healthy, 5)
	healthy.awaitReady("b", 6)
	blocked.SetAlarm(broker.MemoryAlarm, false)
	from.eventually("all messages", func() bool { return blocked.ready("b") >= 12 }) // the deletion may duplicate
}

func TestBlockedLinkBuffersAtMost16MiB(t *testing.T) {
	testkit.RunVirtual(t, testBlockedLinkBuffersAtMost16MiB)
}

func testBlockedLinkBuffersAtMost16MiB(t *testing.T) {
	for _, remoteSource := range []bool{false, true} {
		from, to := start(t), start(t)
		from.declare("a", nil)
		to.SetAlarm(broker.MemoryAlarm, true)
		owner, source, dest := from, "amqp://", to.uri()
		if remoteSource {
			owner, source, dest = to, from.uri(), "amqp://"
		}
		owner.shovel(source, dest, aToB)
		owner.await("running", "")
		from.sendLarge("", "a", 40)
		owner.eventually("a full buffer", func() bool {
			return from.ready("a") <= 25 && (!remoteSource || to.links()[0].Pending >= 15)
		})
		owner.await("blocked", "memory")
		if s := owner.links()[0]; s.Pending > 15 || to.ready("b") != 0 {
			t.Errorf("the link holds %d messages of 1 MiB, and has published %d", s.Pending, to.ready("b"))
		}
		to.SetAlarm(broker.MemoryAlarm, false)
		to.awaitReady("b", 40)
		owner.await("running", "")
	}
}

func TestDeleteAfter(t *testing.T) {
	forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
		n.declare("a", nil)
		n.send("", "a", numbered(0, 50)...)
		for _, c := range []struct {
			value       string
			left, moved int
		}{{`0`, 50, -1}, {`10`, 40, 10}, {`25,"src-prefetch-count":10`, 15, 35}, {`"queue-length"`, 0, 50}, {`"queue-length"`, 0, 50}} {
			n.shovel(uri, uri, aToB+`,"src-delete-after":`+c.value)
			n.eventually("the shovel to delete itself", func() bool { return n.call("GET", "parameters", "") == "[]" })
			if a, b := n.ready("a"), n.ready("b"); a != c.left || b != c.moved {
				t.Fatalf("%s: the queues have %d and %d messages, want %d and %d", c.value, a, b, c.left, c.moved)
			}
		}
		n.expect("b", 0, 50)
	})
}

func TestQueueLengthShovelEndsWhenOthersEmptyTheQueue(t *testing.T) {
	testkit.RunVirtual(t, testQueueLengthShovelEndsWhenOthersEmptyTheQueue)
}

func testQueueLengthShovelEndsWhenOthersEmptyTheQueue(t *testing.T) {
	from, n := start(t), start(t)
	from.declare("a", nil)
	from.send("", "a", numbered(0, 10)...)
	n.SetAlarm(broker.MemoryAlarm, true)
	n.shovel(from.uri(), n.uri(), aToB+`,"src-delete-after":"queue-length","src-prefetch-count":2`)
	n.await("blocked", "")
	must(from.ch.QueuePurge("a", false))
	n.SetAlarm(broker.MemoryAlarm, false)
	n.eventually("the shovel to delete itself", func() bool { return len(n.links()) == 0 })
	n.expect("b", 0, 2)
}

func TestExchangeSourceCollectsMessagesWhileTheShovelIsDown(t *testing.T) {
	testkit.RunVirtual(t, testExchangeSourceCollectsMessagesWhileTheShovelIsDown)
}

func testExchangeSourceCollectsMessagesWhileTheShovelIsDown(t *testing.T) {
	from, dir := start(t), t.TempDir()
	inDir := func(o *server.Options) { o.DataDir = dir }
	n := start(t, inDir)
	n.shovel(from.uri(), "amqp://", `"src-exchange":"amq.fanout","dest-queue":"b"`)
	n.await("running", "")
	n.stop()
	from.send("amq.fanout", "", numbered(0, 5)...)
	n = start(t, inDir)
	n.expect("b", 0, 5)
	n.call("DELETE", "parameters/shovel/%2F/s", "")
	n.eventually("the shovel's queue to be deleted", func() bool { return from.call("GET", "queues", "") == "[]" })
}

func TestExchangeSourceNeedsPermissionsOnItsQueue(t *testing.T) {
	const serverNamed = `^amq\.`
	for _, p := range [][3]string{{serverNamed, serverNamed, serverNamed}, {serverNamed, ".*", ".*"}} {
		forEachEndpoint(t, func(t *testing.T, n *node, uri string) {
			n.addUser("app", "", p[0], p[1], p[2])
			if uri = strings.Replace(uri, "guest:guest", "app:app", 1); uri == "amqp://" {
				uri = "amqp://app:app@"
			}
			n.shovel(uri, "amqp://", `"src-exchange":"amq.fanout","dest-queue":"b"`)
			n.await("failed", "configure, write and read permissions on its internal queue 'shovel: s ")
			n.addUser("app", "", "^shovel: ", "^shovel: ", ".*")
			n.await("running", "")
			n.send("amq.fanout", "", numbered(0, 1)...)
			n.expect("b", 0, 1)
		})
	}
}

func TestStreamSourceResumesAfterRestart(t *testing.T) {
	testkit.RunVirtual(t, testStreamSourceResumesAfterRestart)
}

func testStreamSourceResumesAfterRestart(t *testing.T) {
	from, dir := start(t), t.TempDir()
	inDir := func(o *server.Options) { o.DataDir = dir }
	from.declare("a", amqp.Table{"x-queue-type": "stream"})
	from.send("", "a", numbered(0, 5)...)
	n := start(t, inDir)
	n.shovel(from.uri(), "amqp://", aToB+`,"src-consumer-args":{"x-stream-offset":"first"}`)
	n.awaitReady("b", 5)
	n.stop()
	from.send("", "a", numbered(5, 10)...)
	start(t, inDir).expect("b", 0, 10)
}

func TestStatusShowsTheRealErrorWithoutPasswords(t *testing.T) {
	testkit.RunVirtual(t, testStatusShowsTheRealErrorWithoutPasswords)
}

func testStatusShowsTheRealErrorWithoutPasswords(t *testing.T) {
	ca := servertest.NewAuthority(t, "ca")
	cert, key := ca.Issue("server", x509.Certificate{DNSNames: []string{"localhost"}})
	n := start(t, func(o *server.Options) {
		o.Listeners = []server.Listener{{Addr: "127.0.0.1:0"}, {Addr: "127.0.0.1:0", TLS: true}}
		o.TLS = server.TLS{CertFile: cert, KeyFile: key}
	})
	n.call("PUT", "users/app", `{"password":"s3cret","tags":""}`)
	n.call("PUT", "permissions/%2F/app", `{"configure":".*","write":".*","read":".*"}`)
	_, port, _ := net.SplitHostPort(n.Addrs("amqp")[1])
	secure := "amqps://app:s3cret@localhost:" + port
	for _, c := range [][3]string{
		{"amqp://guest:s3cret@" + n.Addr(), "failed", "403 ACCESS_REFUSED"},
		{"amqp://guest:s3cret@/", "failed", "invalid credentials"},
		{"amqp://app:s3cret@" + testkit.FreeAddress(t), "failed", "refused"},
		{"amqp://app:s3cret@" + n.Addr() + "/nowhere", "failed", "530 NOT_ALLOWED"},
		{"amqp://app:s3cret@" + n.HTTPAddr() + "?connection_timeout=200", "failed", "no "},
		{secure + "?password=s3cret", "failed", "unknown authority"},
		{secure + "?cacertfile=" + ca.File, "running", ""},
		{secure + "?server_name_indication=other&cacertfile=" + ca.File, "failed", "not other"},
		{secure + "?verify=verify_none", "running", ""},
		{secure + "?server_name_indication=disable", "failed", "unknown authority"},
		{secure + "?server_name_indication=disable&auth_mechanism=amqplain&cacertfile=" + ca.File, "running", ""},
	} {
		n.shovel(c[0], "amqp://", aToB)
		n.await(c[1], c[2])
		if text := n.call("GET", "shovels", "") + n.log.String(); strings.Contains(text, "s3cret") {
			t.Fatalf("%s: the password appears in %s", c[0], text)
		}
	}
}

func TestLinkThatNeverConnectsCanBeDeleted(t *testing.T) {
	testkit.RunVirtual(t, testLinkThatNeverConnectsCanBeDeleted)
}

func testLinkThatNeverConnectsCanBeDeleted(t *testing.T) {
	n, silent := start(t), testkit.Listen(t)
	n.shovel(fmt.Sprintf("amqp://%s?connection_timeout=600000", silent.Addr()), "amqp://", aToB)
	defer must(silent.Accept()).Close()
	n.call("DELETE", "parameters/shovel/%2F/s", "")
	n.eventually("the link to stop", func() bool { return strings.Contains(n.log.String(), "link stopped") })
}

func TestShovelUsesTheNextURI(t *testing.T) { testkit.RunVirtual(t, testShovelUsesTheNextURI) }

func testShovelUsesTheNextURI(t *testing.T) {
	first, second, n := start(t), start(t), start(t)
	n.call("PUT", "parameters/shovel/%2F/s",
		fmt.Sprintf(`{"value":{"src-uri":"amqp://","dest-uri":[%q,%q],%s}}`, first.uri(), second.uri(), aToB))
	n.await("running", "")
	first.stop()
	n.send("", "a", numbered(0, 5)...)
	second.awaitReady("b", 5)
}

func TestReconnectDelayZeroStopsTheLink(t *testing.T) {
	testkit.RunVirtual(t, testReconnectDelayZeroStopsTheLink)
}

func testReconnectDelayZeroStopsTheLink(t *testing.T) {
	n := start(t)
	n.shovel("amqp://", "amqp://", aToB+`,"src-predeclared":true,"reconnect-delay":0`)
	n.await("stopped", "no queue 'a'")
	n.declare("a", nil)
	n.call("DELETE", "shovels/vhost/%2F/s/restart", "")
	n.await("running", "")
}

func TestPluginSwitchesLinks(t *testing.T) { testkit.RunVirtual(t, testPluginSwitchesLinks) }

func testPluginSwitchesLinks(t *testing.T) {
	n := start(t)
	n.shovel("amqp://", "amqp://", aToB)
	n.await("running", "")
	n.SetLinkPlugins(false, true)
	n.eventually("the link to stop", func() bool { return strings.Contains(n.log.String(), "link stopped") })
	if code, text := n.callAs("guest", "PUT", "parameters/shovel/%2F/t", shovelBody("amqp://", "amqp://", aToB)); code != 400 ||
		!strings.Contains(text, "enable rabbitmq_shovel") {
		t.Errorf("got %d %s", code, text)
	}
	n.send("", "a", numbered(0, 1)...)
	n.awaitReady("a", 1)
	n.SetLinkPlugins(true, true)
	n.expect("b", 0, 1)
}

func TestImportedLinksRunAndRecordsStayHidden(t *testing.T) {
	testkit.RunVirtual(t, testImportedLinksRunAndRecordsStayHidden)
}

func testImportedLinksRunAndRecordsStayHidden(t *testing.T) {
	n := start(t)
	n.call("POST", "definitions", `{"parameters":[{"component":"shovel","vhost":"/","name":"s",
		"value":{"src-uri":"amqp://","dest-uri":"amqp://",`+aToB+`}}]}`)
	n.await("running", "")
	if text := n.call("GET", "definitions", "") + n.call("GET", "parameters", ""); strings.Contains(text, "internal-link") {
		t.Errorf("a link record is visible: %s", text)
	}
	if code, _ := n.callAs("guest", "DELETE", "parameters/internal-link/%2F/shovel%2Fs", ""); code != 404 {
		t.Errorf("deleting a link record: status %d", code)
	}
	n.call("POST", "definitions", `{"parameters":[{"component":"shovel","vhost":"/","name":"s","value":{}}]}`)
	n.await("stopped", "invalid")
}

// A finished shovel's successor often has the same value, and may be set before the node has noticed the deletion.
func TestSettingTheSameValueStartsTheLinkAgain(t *testing.T) {
	testkit.RunVirtual(t, testSettingTheSameValueStartsTheLinkAgain)
}

func testSettingTheSameValueStartsTheLinkAgain(t *testing.T) {
	n := start(t)
	keys := aToB + `,"src-predeclared":true,"reconnect-delay":0`
	n.shovel("amqp://", "amqp://", keys)
	n.await("stopped", "no queue 'a'")
	n.declare("a", nil)
	n.shovel("amqp://", "amqp://", keys)
	n.await("running", "")

	n = start(t)
	n.declare("a", nil)
	n.send("", "a", numbered(0, 50)...)
	for range 50 {
		n.shovel("amqp://", "amqp://", aToB+`,"src-delete-after":1`)
		n.eventually("the shovel to delete itself", func() bool { return n.call("GET", "parameters", "") == "[]" })
	}
	n.awaitReady("b", 50)
}
