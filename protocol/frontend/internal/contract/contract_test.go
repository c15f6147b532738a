// Package contract_test checks the rules that every protocol server must follow. It is separate from the tests of
// package frontend, because Go would otherwise compile all protocol servers a second time.
package contract_test

import (
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/frontend/internal/lineproto"
)

const maxMessageBytes = 1000

// protocols lists every front end. All of them run side by side on one broker in each test.
var protocols = protocolsWith(quiet)

func protocolsWith(logger *slog.Logger) []protocol {
	return []protocol{amqpProtocol(logger), lineProtocol(logger), kafkaProtocol(logger), streamProtocol(logger),
		amqp10Protocol(func(o *amqp10proto.Options) {
			o.Logger, o.Timeouts.RefusedLogin = logger, silentClose(logger)
		}),
		mqttProtocol(false, logger), mqttProtocol(true, logger),
		stompProtocol(false, logger), stompProtocol(true, logger)}
}

func amqpProtocol(logger *slog.Logger) protocol {
	start := func(_ *testing.T, b *broker.Broker) *frontend.Acceptor {
		return amqp.New(amqp.Options{Broker: b, Logger: logger, Heartbeat: -1,
			SilentClose: silentClose(logger)}).Acceptor
	}
	return protocol{name: "AMQP 0-9-1", label: "amqp091", dial: dialAMQP, start: start, heartbeats: true}
}

func lineProtocol(logger *slog.Logger) protocol {
	start := func(_ *testing.T, b *broker.Broker) *frontend.Acceptor {
		return lineproto.New(b, logger, frontend.Timeouts{RefusedLogin: silentClose(logger)})
	}
	return protocol{name: "Line 1", label: "line", dial: dialLine, start: start}
}

// TestContract checks the behaviour that every front end must have.
func TestContract(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *node, protocol){
		"messages":         testMessages,
		"user deleted":     testUserDeleted,
		"connection limit": testConnectionLimit,
		"login":            testLogin,
		"permissions":      testPermissions,
		"size limit":       testSizeLimit,
		"alarm":            testAlarm,
		"listing":          testListing,
		"shutdown":         testShutdown,
	} {
		for _, p := range protocols {
			t.Run(name+"/"+p.label, func(t *testing.T) { test(t, startNode(t, p), p) })
		}
	}
	for _, p := range protocols {
		if p.countsAsChannel() {
			t.Run("channel limit/"+p.label, func(t *testing.T) { testChannelLimit(t, startNode(t, p), p) })
		}
	}
}

// TestContractTimeouts checks the timeouts that the broker sets.
func TestContractTimeouts(t *testing.T) {
	for _, p := range protocols {
		p.piped = true
		t.Run("credential expiry/"+p.label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNodeWith(t, p, broker.Options{Auth: expiringLogins{3 * time.Second}}, p)
				consumer := n.connect(p, "guest")
				consumer.consume("q")
				consumer.expect("error 320")
			})
		})
		if p.pulls {
			continue
		}
		t.Run("consumer timeout/"+p.label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNodeWith(t, p, broker.Options{ConsumerTimeout: time.Second}, p)
				c := n.connect(p, "guest")
				c.publish("q", "unacked")
				c.expect("confirm 1")
				c.consume("q")
				c.expect("message 1 unacked", "error 406")
			})
		})
	}
}

// testMessages consumes a message from each protocol. Only the unacknowledged ones are requeued when
// the consumer disconnects.
func testMessages(t *testing.T, n *node, p protocol) {
	consumer := n.connect(p, "guest")
	consumer.consume("q")
	publishers := slices.DeleteFunc(slices.Clone(protocols),
		func(from protocol) bool { return from.pulls && !n.stream })
	if p.topics { // the others send transient messages, which have QoS 0, so they come last and are not requeued
		slices.SortStableFunc(publishers, func(a, b protocol) int { return count(b.topics) - count(a.topics) })
	}
	for i, from := range publishers {
		publisher := n.connect(from, "guest")
		publisher.publish("q", from.label)
		publisher.expect("confirm 1")
		consumer.expect(fmt.Sprintf("message %d %s", i+1, from.label))
	}
	if p.pulls {
		return
	}
	consumer.ack(1)
	consumer.publish("nowhere", "its confirm shows that the ack was read")
	consumer.expect("confirm 1")
	consumer.nc.Close()

	next := n.connect(p, "guest")
	next.consume("q")
	for i, from := range publishers[1:] {
		if !p.topics || from.topics {
			next.expect(fmt.Sprintf("message %d %s", i+1, from.label))
		}
	}
}

func count(b bool) int { return map[bool]int{true: 1}[b] }

func testLogin(t *testing.T, n *node, p protocol) {
	n.dial(p, "guest", "wrong").expect("error 403")
	n.connect(p, "guest")
	var attempts []struct {
		Protocol  string
		Failed    int `json:"auth_attempts_failed"`
		Succeeded int `json:"auth_attempts_succeeded"`
	}
	n.get("/api/auth/attempts/test", &attempts)
	labels := map[string]bool{}
	for _, each := range protocols {
		labels[each.loginLabel()] = true
	}
	if len(attempts) != 1+len(labels) {
		t.Fatalf("login attempts %+v, want HTTP and each protocol", attempts)
	}
	for _, a := range attempts[1:] {
		want := 0
		if a.Protocol == p.loginLabel() {
			want = 1
		}
		if a.Failed != want || a.Succeeded != want {
			t.Errorf("login attempts %+v, want %d of each", a, want)
		}
	}
}

func testPermissions(t *testing.T, n *node, p protocol) {
	n.addUser("reader", "^$", ".*")
	n.addUser("writer", ".*", "^$")

	reader := n.connect(p, "reader")
	reader.publish("q", "refused")
	reader.expect("error 403")

	writer := n.connect(p, "writer")
	writer.publish("q", "allowed")
	writer.expect("confirm 1")
	writer.consume("q")
	writer.expect("error 403")

	reader = n.connect(p, "reader")
	reader.consume("q")
	reader.expect("message 1 allowed")
}

func testUserDeleted(t *testing.T, n *node, p protocol) {
	n.addUser("app", ".*", ".*")
	idle, consumer := n.connect(p, "app"), n.connect(p, "app")
	consumer.consume("q")
	idle.publish("q", "before")
	idle.expect("confirm 1")
	consumer.expect("message 1 before")
	if err := n.broker.Users.Delete(t.Context(), "app"); err != nil {
		t.Fatal(err)
	}
	idle.expect("error 320")
	if !p.pulls { // otherwise its next read may be refused before the close
		consumer.expect("error 320")
	}
	n.awaitConnections("none", func(all []connectionRow) bool { return len(all) == 0 })
}

// testConnectionLimit checks that the connections of all protocols count towards one limit.
func testConnectionLimit(t *testing.T, n *node, p protocol) {
	if err := n.broker.Users.SetLimit(t.Context(), "guest", "max-connections", []byte("1")); err != nil {
		t.Fatal(err)
	}
	n.connect(p, "guest")
	for _, other := range protocols {
		// Kafka and STOMP have one error for every refused login, and amqp091-go reports a refused connection.open as
		// 403.
		want := "error 403"
		if other.label == "line" || other.sessions || other.topics {
			want = "error 530"
		}
		n.dial(other, "guest", "guest").expect(want)
	}
}

func testChannelLimit(t *testing.T, n *node, p protocol) {
	if err := n.broker.Users.SetLimit(t.Context(), "guest", "max-channels", []byte("1")); err != nil {
		t.Fatal(err)
	}
	n.connect(p, "guest")
	n.dial(p, "guest", "guest").expect("error 530")
}

func testSizeLimit(t *testing.T, n *node, p protocol) {
	c := n.connect(p, "guest")
	c.publish("q", strings.Repeat("x", maxMessageBytes-p.overhead))
	c.expect("confirm 1")
	c.publish("q", strings.Repeat("x", maxMessageBytes-p.overhead+1))
	c.expect("error 406")
}

// testAlarm checks that an alarm blocks publishers but not consumers, and loses no message.
func testAlarm(t *testing.T, n *node, p protocol) {
	publisher := n.connect(p, "guest")
	publisher.publish("q", "before")
	publisher.expect("confirm 1")

	n.broker.Alarms.Set(broker.MemoryAlarm, true)
	n.publishBlocked(p, publisher, "during", "low on memory")
	consumer := n.connect(p, "guest")
	consumer.consume("q")
	consumer.expect("message 1 before")
	consumer.ack(1)
	n.registry.Settle()
	for _, ch := range n.registry.Channels() {
		if ch.Unacked != 0 {
			t.Errorf("an ack was not handled, or a message was published, during the alarm: %+v", ch)
		}
	}

	if len(publisher.events) > 0 {
		t.Errorf("the blocked publisher got %q", <-publisher.events)
	}

	n.broker.Alarms.Set(broker.MemoryAlarm, false)
	if !p.hasChannels() {
		publisher.expect("confirm 2")
	} else {
		publisher.expect("unblocked", "confirm 2")
	}
	consumer.expect("message 2 during")
}

// testListing connects with every protocol, and closes the connection of p through the API.
func testListing(t *testing.T, n *node, p protocol) {
	var want []connectionRow
	var victim *client
	for _, each := range protocols {
		c := n.connect(each, "guest")
		row := connectionRow{c.name(), each.name, "guest", "/", "running", "PLAIN", each.channels()}
		if each.topics { // as in RabbitMQ
			row.Mechanism, row.Channels = "none", 0
		}
		want = append(want, row)
		if each.label == p.label {
			victim = c
		}
	}
	slices.SortFunc(want, func(a, b connectionRow) int { return strings.Compare(a.Name, b.Name) })
	if got := n.connections(); !slices.Equal(got, want) {
		t.Errorf("connections %+v, want %+v", got, want)
	}

	if p.label == "kafka" { // Settle does not wait for a Fetch
		victim.publish("q", "m")
		victim.consume("q")
		victim.expect("confirm 1", "message 1 m")
	} else {
		victim.consume("q")
	}
	n.registry.Settle()
	var consumers []struct {
		Channel struct {
			Connection string `json:"connection_name"`
		} `json:"channel_details"`
	}
	n.get("/api/consumers", &consumers)
	wantConsumers := 1 + count(p.topics) // a session also consumes from its own queue
	if len(consumers) != wantConsumers || consumers[0].Channel.Connection != victim.name() {
		t.Errorf("consumers %+v, want %d on %s", consumers, wantConsumers, victim.name())
	}

	n.request(http.MethodDelete, "/api/connections/"+url.PathEscape(victim.name()))
	victim.expect("error 320")
	want = slices.DeleteFunc(want, func(c connectionRow) bool { return c.Name == victim.name() })
	if got := n.connections(); !slices.Equal(got, want) {
		t.Errorf("connections %+v after the close, want %+v", got, want)
	}
	if got := n.registry.Churn(); got.Opened != uint64(len(protocols)) || got.Closed != 1 ||
		got.ChannelsClosed != uint64(count(p.countsAsChannel())) {
		t.Errorf("churn %+v", got)
	}
	if got := n.registry.Wire()["/"]; got.Received == 0 || got.Sent == 0 {
		t.Errorf("traffic %+v", got)
	}
}

// testShutdown checks that shutdown notifies idle and blocked clients, and requeues their messages.
func testShutdown(t *testing.T, n *node, p protocol) {
	consumer, publisher := n.connect(p, "guest"), n.connect(p, "guest")
	consumer.consume("q")
	publisher.publish("q", "unacked")
	publisher.expect("confirm 1")
	consumer.expect("message 1 unacked")
	n.broker.Alarms.Set(broker.DiskAlarm, true)
	n.publishBlocked(p, publisher, "blocked", "low on disk")

	if err := n.registry.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	consumer.expect("error 320")
	publisher.expect("error 320")
	if got := n.connections(); len(got) != 0 {
		t.Errorf("connections %+v after shutdown", got)
	}
	if got := n.declareQueue(); got.Messages != 1 || got.Consumers != 0 {
		t.Errorf("queue %+v after shutdown, want one ready message", got)
	}
	n.serving.Wait() // Serve has returned for every listener
}

// TestLineProtocolNeedsLogin checks that the example front end handles no command before the login.
func TestLineProtocolNeedsLogin(t *testing.T) {
	n := startNode(t, protocol{})
	malformed := "LOGIN PLAIN / " + base64.StdEncoding.EncodeToString([]byte("guest"))
	for line, want := range map[string]string{"PUB q m": "ERR 503", "SUB q": "ERR 503", malformed: "ERR 403"} {
		nc := n.dialTCP("line")
		fmt.Fprintln(nc, line)
		if got, err := io.ReadAll(nc); err != nil || !strings.HasPrefix(string(got), want) {
			t.Errorf("%s: got %q, %v, want %s", line, got, err, want)
		}
		nc.Close()
	}
}
