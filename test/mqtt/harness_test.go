// Package mqtt tests the numbered normative statements of MQTT 3.1.1 and 5.0 against a broker in the test process.
// docs/reference/mqtt-conformance.md lists the statements that are not met.
//
// Package mqtttest checks every packet that the broker sends: its encoding, flags, reason codes and properties, and
// the client's maximum packet size. A test of such a rule only has to provoke the packet.
package mqtt

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// The reason codes of 5.0 that the tests expect.
const (
	disconnectWithWill    = 0x04
	noMatchingSubscribers = 0x10
	noSubscriptionExisted = 0x11
	unspecifiedError      = 0x80
	malformedPacket       = 0x81
	protocolError         = 0x82
	clientIDNotValid      = 0x85
	badUserNameOrPassword = 0x86
	badAuthMethod         = 0x8C
	keepAliveTimeout      = 0x8D
	sessionTakenOver      = 0x8E
	topicFilterInvalid    = 0x8F
	topicNameInvalid      = 0x90
	packetIDNotFound      = 0x92
	topicAliasInvalid     = 0x94
	packetTooLarge        = 0x95
	quotaExceeded         = 0x97
)

// covers names the statements that a test checks, without the prefix "MQTT-". The test runs for each version that has
// any. TestEveryStatementIsTestedOrListed reads v311 and v5 from the source, so they must be made of string literals.
type covers struct {
	v311, v5 string
	v31      bool                  // also run with 3.1, which has no numbered statements
	options  func(*server.Options) // if set, the broker has the system clock and no WebSocket listener
}

// run runs test in parallel subtests, each with its own broker.
func (c covers) run(t *testing.T, test func(t *testing.T, b *node)) {
	t.Parallel()
	for v, wanted := range map[m.Version]bool{m.V31: c.v31, m.V311: c.v311 != "", m.V5: c.v5 != ""} {
		if wanted {
			t.Run(v.String(), func(t *testing.T) {
				t.Parallel()
				test(t, start(t, v, c.options))
			})
		}
	}
}

// node is a running broker, and the version that the test's clients use.
type node struct {
	*server.Server
	t         *testing.T
	version   m.Version
	clock     *servertest.Clock
	publisher *m.Client
}

func start(t *testing.T, v m.Version, options func(*server.Options)) *node {
	const anyPort = "127.0.0.1:0"
	b := &node{t: t, version: v}
	if options == nil {
		b.clock = servertest.NewClock(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
		b.Server = servertest.Start(t, servertest.Options{MQTT: anyPort, WebMQTT: anyPort, Clock: b.clock})
		return b
	}
	o := server.Options{MQTT: server.MQTT{Listeners: []server.Listener{{Addr: anyPort}}}}
	options(&o)
	b.Server = nodetest.Start(t, o)
	return b
}

// code returns the code that is expected in the test's version.
func (b *node) code(before5, v5 byte) byte {
	if b.version == m.V5 {
		return v5
	}
	return before5
}

func (b *node) dial() *m.Client {
	b.t.Helper()
	return m.Dial(b.t, b.MQTTAddr(), b.version)
}

// connect starts a session that ends with the connection.
func (b *node) connect(id string, properties ...m.Property) *m.Client {
	b.t.Helper()
	return b.dial().Connect(m.Packet{ClientID: id, CleanStart: true, Properties: properties})
}

// resume starts or resumes a session that outlives the connection by an hour or more.
func (b *node) resume(id string, properties ...m.Property) *m.Client {
	b.t.Helper()
	return b.dial().Connect(m.Packet{ClientID: id, Properties: append(properties, m.Int(m.SessionExpiry, 3600))})
}

// subscriber connects a client with one subscription.
func (b *node) subscriber(id, filter string, qos byte) *m.Client {
	b.t.Helper()
	c := b.connect(id)
	want(b.t, "granted QoS", c.Subscribe(filter, qos), qos)
	return c
}

// publish publishes messages from one connection, so that they keep their order.
func (b *node) publish(messages ...m.Packet) {
	b.t.Helper()
	if b.publisher == nil {
		b.publisher = b.connect("publisher")
	}
	for _, p := range messages {
		b.publisher.Publish(p)
	}
}

// received returns and acknowledges all messages that are on their way to c, except those of shared subscriptions.
// It finds their end without waiting, by sending a marker through each of the session's two queues.
func (b *node) received(c *m.Client) []m.Packet {
	b.t.Helper()
	markers := []string{"$end/0", "$end/1"}
	c.TrySubscribe(nil, m.Filter{Topic: markers[0]}, m.Filter{Topic: markers[1], QoS: 1})
	b.publish(msg(markers[0], "", 1), msg(markers[1], "", 1))
	var all []m.Packet
	for left := len(markers); left > 0; {
		if p := c.Receive(); slices.Contains(markers, p.Topic) {
			left--
		} else {
			all = append(all, p)
		}
	}
	c.Unsubscribe(markers...)
	return all
}

// expect checks the payloads of all messages that are on their way to c, and returns the messages.
func (b *node) expect(c *m.Client, payloads ...string) []m.Packet {
	b.t.Helper()
	all := b.received(c)
	if !slices.EqualFunc(all, payloads, func(p m.Packet, payload string) bool { return p.Payload == payload }) {
		b.t.Fatalf("received %v, want the payloads %q", all, payloads)
	}
	return all
}

// drop ends a connection without DISCONNECT, and waits until the broker has handled that.
func drop(t *testing.T, c *m.Client) {
	t.Helper()
	if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	c.ExpectClose()
}

func msg(topic, payload string, qos byte, properties ...m.Property) m.Packet {
	return m.Packet{Type: m.Publish, Topic: topic, Payload: payload, QoS: qos, Properties: properties}
}

func retained(topic, payload string, qos byte, properties ...m.Property) m.Packet {
	p := msg(topic, payload, qos, properties...)
	p.Retain = true
	return p
}

func withID(p m.Packet, id uint16) m.Packet {
	p.ID = id
	return p
}

func long(n int) string { return strings.Repeat("x", n) }

func want[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func wantAll[T comparable](t *testing.T, what string, got []T, want ...T) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// wantNext checks the type and the packet identifier of the next packet, and returns it.
func wantNext(t *testing.T, c *m.Client, typ m.Type, id uint16) m.Packet {
	t.Helper()
	p := c.Next()
	if p.Type != typ || p.ID != id {
		t.Fatalf("received %v, want %v with ID %d", p, typ, id)
	}
	return p
}

// wantSilence checks that the broker sends nothing before it answers two PINGREQs. The first one makes it finish the
// work that earlier packets have left.
func wantSilence(t *testing.T, c *m.Client) {
	t.Helper()
	for range 2 {
		c.Send(m.Packet{Type: m.Pingreq})
		wantNext(t, c, m.Pingresp, 0)
	}
}
