package shovels

import (
	"crypto/x509"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness/raw10"
)

// The keys of a shovel from the queue a to the queue b, with AMQP 1.0 at the source, the destination or both.
const (
	source10 = `"src-protocol":"amqp10","src-address":"/queues/a"`
	dest10   = `"dest-protocol":"amqp10","dest-address":"/queues/b"`
	pull10   = source10 + `,"dest-queue":"b","reconnect-delay":0.1`
	push10   = dest10 + `,"src-queue":"a","reconnect-delay":0.1`
	both10   = source10 + "," + dest10 + `,"reconnect-delay":0.1`
)

// startWithQueues starts a node with the queues a and b.
func startWithQueues(t *testing.T, change ...func(*server.Options)) *node {
	n := start(t, change...)
	n.declare("a", nil)
	n.declare("b", nil)
	return n
}

// forEachAMQP10Pair runs a test for each pair of endpoints with AMQP 1.0. set sets the shovel, with further keys.
func forEachAMQP10Pair(t *testing.T, with091 bool, test func(t *testing.T, n *node, set func(keys string))) {
	for _, c := range []struct {
		name, keys             string
		localSource, localDest bool
	}{
		{"1.0 to 1.0", both10, false, false},
		{"local to 1.0", push10, true, false}, {"1.0 to local", pull10, false, true},
		{"0-9-1 to 1.0", push10, false, false}, {"1.0 to 0-9-1", pull10, false, false},
	} {
		if with091 || !strings.Contains(c.name, "0-9-1") {
			testkit.RunVirtualCase(t, c.name, func(t *testing.T) {
				n := startWithQueues(t)
				uris := map[bool]string{true: "amqp://", false: n.uri()}
				test(t, n, func(keys string) { n.shovel(uris[c.localSource], uris[c.localDest], c.keys+keys) })
			})
		}
	}
}

func (n *node) awaitForwarded(count int) {
	n.t.Helper()
	n.eventually(fmt.Sprint(count, " forwarded"), func() bool { return n.await("running", "").Forwarded == count })
}

func TestAMQP10MovesMessagesInEachAckMode(t *testing.T) {
	forEachAMQP10Pair(t, true, func(t *testing.T, n *node, set func(string)) {
		for mode, prefetch := range map[string]int{"on-confirm": 0, "on-publish": 7, "no-ack": 1} {
			n.send("", "a", numbered(0, 300)...) // more than the link credit of a publisher
			set(fmt.Sprintf(`,"ack-mode":%q,"src-prefetch-count":%d`, mode, prefetch))
			n.expect("b", 0, 300)
			n.awaitForwarded(300)
			n.call("DELETE", "parameters/shovel/%2F/s", "")
			n.eventually("the link to stop", func() bool {
				return strings.Count(n.log.String(), "link stopped") == strings.Count(n.log.String(), "link starting")
			})
			if ready := n.ready("a"); ready != 0 {
				t.Fatalf("%s: %d messages are back in the source\n%s", mode, ready, n.log.String())
			}
		}
	})
}

func TestAMQP10KeepsTheBareMessage(t *testing.T) {
	forEachAMQP10Pair(t, false, func(t *testing.T, n *node, set func(string)) {
		raw10.Send(t, n.uri(), "/queues/a", raw10.BareMessages()...)
		set(`,"dest-add-forward-headers":true,"dest-add-timestamp-header":true`)
		raw10.ExpectBare(t, n.uri(), "/queues/b", raw10.BareMessages())
	})
}

func TestAMQP10DeleteAfter(t *testing.T) {
	forEachAMQP10Pair(t, false, func(t *testing.T, n *node, set func(string)) {
		n.send("", "a", numbered(0, 30)...)
		set(`,"src-delete-after":13,"src-prefetch-count":5`)
		n.eventually("the shovel to delete itself", func() bool { return len(n.links()) == 0 })
		n.awaitReady("a", 17)
		n.awaitReady("b", 13)
		n.expect("b", 0, 13)
	})
}

func TestAMQP10DestinationEdits(t *testing.T) { testkit.RunVirtual(t, testAMQP10DestinationEdits) }

func testAMQP10DestinationEdits(t *testing.T) {
	n := startWithQueues(t, named("here"))
	raw10.Send(t, n.uri(), "/queues/a", raw10.BareMessages()[1])
	n.shovel("amqp://", n.uri(), push10+`,"dest-add-forward-headers":true,"dest-add-timestamp-header":true,
		"dest-properties":{"content_type":"text/plain","creation_time":"5000","typo":"x"},
		"dest-application-properties":{"a":"new","n":3},"dest-message-annotations":{"x-mine":true}`)
	m := raw10.Receive(t, n.uri(), "/queues/b", 1)[0]
	var p [amqp10.PropertyFields]amqp10.Value
	m.Properties.Fields(p[:])
	annotation := func(key string) amqp10.Value { return raw10.Get(m.MessageAnnotations, key) }
	property := func(key string) amqp10.Value { return raw10.Get(m.ApplicationProperties, key) }
	got := fmt.Sprintf("%d %s %s %d, %s %s %d, %t %s %s %s %t, %s", p[amqp10.PropertyMessageID].Uint(),
		p[amqp10.PropertySubject].Bytes(), p[amqp10.PropertyContentType].Bytes(), p[amqp10.PropertyCreationTime].Int(),
		property("z").Bytes(), property("a").Bytes(), property("n").Int(), annotation("x-mine").Bool(),
		annotation("x-opt-shovelled-by").Bytes(), annotation("x-opt-shovel-type").Bytes(),
		annotation("x-opt-shovel-name").Bytes(), annotation("x-opt-shovelled-timestamp").Int() > 1e12, m.Data)
	if want := "7 s text/plain 5000, y new 3, true here dynamic s true, 0123456"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if text := n.call("GET", "shovels", ""); !strings.Contains(text, `"dest_address":"/queues/b"`) ||
		!strings.Contains(n.log.String(), "key=typo") {
		t.Errorf("status %s, log:\n%s", text, n.log.String())
	}
}

func TestAMQP10SourceKeepsTheOriginalRoute(t *testing.T) {
	testkit.RunVirtual(t, testAMQP10SourceKeepsTheOriginalRoute)
}

func testAMQP10SourceKeepsTheOriginalRoute(t *testing.T) {
	from, n := startWithQueues(t), startWithQueues(t)
	from.ch.Bind("a", "k", "amq.direct")
	n.ch.Bind("b", "k", "amq.direct")
	from.send("amq.direct", "k", numbered(0, 1)...)
	n.shovel(from.uri(), "amqp://", source10)
	n.expect("b", 0, 1)
}

// A requeue would drop the messages, because the source has a delivery limit of 0.
func TestAMQP10HoldsRefusedMessages(t *testing.T) {
	testkit.RunVirtual(t, testAMQP10HoldsRefusedMessages)
}

func testAMQP10HoldsRefusedMessages(t *testing.T) {
	from, to := start(t), start(t)
	from.declare("a", amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
	to.declare("b", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	to.declare("copy", nil)
	from.shovel(from.uri(), to.uri(), both10)
	ms := numbered(0, 5)
	ms[0].Headers = amqp.Table{"CC": []any{"copy"}}
	from.send("", "a", ms...)
	from.eventually("5 held messages", func() bool { return from.await("blocked", "rejected a message").Pending == 5 })
	must(to.ch.QueueDelete("b", false, false, false))
	from.await("failed", "amqp:not-found: no queue 'b'")
	to.awaitReady("copy", 0)
	to.stop()
	from.await("failed", "connection refused")
	to = startWithQueues(t, func(o *server.Options) { o.AMQP = to.Addr() })
	to.expect("b", 0, 5)
	from.awaitForwarded(5)
}

func TestAMQP10ReleasedMessages(t *testing.T) { testkit.RunVirtual(t, testAMQP10ReleasedMessages) }

func testAMQP10ReleasedMessages(t *testing.T) {
	n := startWithQueues(t)
	keys := strings.Replace(push10, "/queues/b", "/exchanges/amq.direct/k", 1)
	n.send("", "a", numbered(0, 3)...)
	n.shovel("amqp://", n.uri(), keys)
	n.awaitHeld(3)
	n.await("blocked", "the address '/exchanges/amq.direct/k' cannot route a message")
	n.ch.Bind("b", "k", "amq.direct")
	n.awaitForwarded(3)
	n.awaitReady("b", 3)

	n.shovel("amqp://", n.uri(), strings.Replace(keys, "/k", "/unbound", 1)+`,"dest-unroutable":"drop"`)
	n.awaitForwarded(0)
	n.send("", "a", numbered(0, 2)...)
	n.eventually("two dropped messages", func() bool { return n.await("running", "").Unroutable == 2 })
}

func TestAMQP10ShovelHoldsOnlyWhatIsUnroutable(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		n := startWithQueues(t)
		wanted := amqp.Table{"kind": "wanted"}
		n.check(n.ch.QueueBind("b", "", "amq.headers", false, wanted))
		all := numbered(0, 5)
		for i := range 4 {
			all[i].Headers = wanted
		}
		n.send("", "a", all...)
		n.shovel("amqp://", n.uri(), strings.Replace(push10, "/queues/b", "/exchanges/amq.headers", 1))
		n.awaitHeld(1)
		n.expectOnly("b", 0, 4)
		n.ch.Bind("b", "", "amq.headers")
		n.awaitForwarded(5)
		n.await("running", "")
		n.awaitReady("b", 1)
	})
}

func TestAMQP10SourceQueueIsDeleted(t *testing.T) {
	testkit.RunVirtual(t, testAMQP10SourceQueueIsDeleted)
}

func testAMQP10SourceQueueIsDeleted(t *testing.T) {
	n := startWithQueues(t)
	n.shovel(n.uri(), "amqp://", pull10)
	n.await("running", "")
	must(n.ch.QueueDelete("a", false, false, false))
	n.await("failed", "no queue 'a'")
	n.declare("a", nil)
	n.send("", "a", numbered(0, 1)...)
	n.expect("b", 0, 1)
}

func TestAMQP10BufferIsBoundedDuringAnAlarm(t *testing.T) {
	testkit.RunVirtual(t, testAMQP10BufferIsBoundedDuringAnAlarm)
}

func testAMQP10BufferIsBoundedDuringAnAlarm(t *testing.T) {
	from, to := startWithQueues(t), startWithQueues(t)
	from.sendLarge("", "a", 24)
	to.SetAlarm(broker.MemoryAlarm, true)
	from.shovel(from.uri(), to.uri(), both10)
	from.eventually("a full buffer", func() bool { return from.await("blocked", "alarm").Pending == 15 })
	to.SetAlarm(broker.MemoryAlarm, false)
	from.awaitForwarded(24)
	to.awaitReady("b", 24)
}

// freezableProxy forwards connections to n, and discards their data while frozen is set.
func (n *node) freezableProxy(frozen *atomic.Bool) (address string) {
	l := testkit.Listen(n.t)
	var wg sync.WaitGroup
	n.t.Cleanup(func() { _ = l.Close(); n.stop(); wg.Wait() })
	pipe := func(to, from net.Conn) {
		defer to.Close()
		for buf := make([]byte, 4096); ; {
			size, err := from.Read(buf)
			if err != nil {
				return
			}
			if !frozen.Load() {
				_, _ = to.Write(buf[:size]) // the other direction notices a failure
			}
		}
	}
	wg.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			if s, err := testkit.Dial(n.Addr()); err == nil {
				wg.Go(func() { pipe(s, c) })
				wg.Go(func() { pipe(c, s) })
			} else {
				_ = c.Close()
			}
		}
	})
	return l.Addr().String()
}

func TestAMQP10HeartbeatsDetectAFrozenDestination(t *testing.T) {
	testkit.RunVirtual(t, testAMQP10HeartbeatsDetectAFrozenDestination)
}

func testAMQP10HeartbeatsDetectAFrozenDestination(t *testing.T) {
	var frozen atomic.Bool
	to := startWithQueues(t)
	address, n := to.freezableProxy(&frozen), startWithQueues(t)
	n.shovel("amqp://", "amqp://guest:guest@"+address+"?heartbeat=1&connection_timeout=2000", push10)
	n.await("running", "")
	timeouts := func() int { return strings.Count(n.log.String(), "missed heartbeats") }
	before := timeouts()
	frozen.Store(true)
	n.send("", "a", numbered(0, 5)...)
	n.eventually("missed heartbeats", func() bool { return timeouts() > before })
	if s := n.await("failed", ""); s.Forwarded != 0 {
		t.Errorf("messages were acknowledged without an outcome: %+v", s)
	}
	frozen.Store(false)
	to.expect("b", 0, 5)
}

func TestAMQP10Logins(t *testing.T) { testkit.RunVirtual(t, testAMQP10Logins) }

func testAMQP10Logins(t *testing.T) {
	ca := servertest.NewAuthority(t, "ca")
	cert, key := ca.Issue("app", x509.Certificate{})
	n := startWithQueues(t, func(o *server.Options) {
		o.Listeners = []server.Listener{{Addr: "127.0.0.1:0"}, {Addr: "127.0.0.1:0", TLS: true}}
		o.TLS = server.TLS{CertFile: cert, KeyFile: key, CAFile: ca.File, VerifyPeer: true}
		o.Protocol.Mechanisms, o.Protocol.SilentClose = []string{"PLAIN", "ANONYMOUS", "EXTERNAL"}, time.Millisecond
	})
	n.call("PUT", "vhosts/other", "")
	n.addUser("app", "", ".*", ".*", ".*")
	n.addUser("CN=app", "", ".*", ".*", ".*")
	n.addUser("pol", "policymaker", ".*", ".*", ".*")
	plain, secure := n.Addrs("amqp")[0], n.Addrs("amqp")[1]
	files := "?cacertfile=" + ca.File + "&certfile=" + cert + "&keyfile=" + key
	for _, c := range [][4]string{
		{"guest", "amqp://" + plain, "running", ""},
		{"guest", "amqp://app:app@" + plain + "?hostname=vhost:other", "failed", "vhost 'other' refused"},
		{"guest", "amqps://" + secure + files + "&sasl=external", "running", ""},
		{"guest", "amqp://app:app@" + plain + "/other?sasl=plain", "failed", "vhost 'other' refused for user 'app'"},
		{"guest", "amqps://app:app@" + secure, "failed", "unknown authority"},
		{"guest", "amqp://app:s3cret@" + plain, "failed", "login refused"},
		{"pol", "amqp://guest:guest@" + plain, "failed", "may log in as 'guest'"},
		{"pol", "amqp://app:app@" + plain, "running", ""},
		{"pol", "amqp://app:app@" + plain + "?sasl=anon", "failed", "may log in anonymously"},
	} {
		n.setAs(c[0], "shovel", shovelBody(c[1], "amqp://", pull10))
		n.await(c[2], c[3])
	}
	body := shovelBody("amqps://"+secure+files, "amqp://", pull10)
	code, text := n.callAs("pol", "PUT", "parameters/shovel/%2F/s", body)
	if !strings.Contains(text, "administrator tag") {
		t.Errorf("a policymaker names files: %d %s", code, text)
	}
	if strings.Contains(n.log.String(), "s3cret") {
		t.Errorf("the log has a password:\n%s", n.log.String())
	}
}
