package contract_test

import (
	"cmp"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/protocol/amqp10proto"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// amqp10Protocol returns the front end with the options that change has edited.
func amqp10Protocol(change func(*amqp10proto.Options)) protocol {
	start := func(_ *testing.T, b *broker.Broker) *frontend.Acceptor {
		o := amqp10proto.Options{Broker: b, Logger: quiet, Mechanisms: []string{"PLAIN"}, FrameMax: 128 << 10,
			InitialFrameMax: 8 << 10, Timeouts: frontend.Timeouts{RefusedLogin: 1, Close: time.Minute}}
		change(&o)
		return amqp10proto.New(o)
	}
	return protocol{name: frontend.AMQP10Protocol, label: "amqp10", dial: dialAMQP10, start: start, sessions: true,
		overhead: len(amqp10test.Message{}.Encode())}
}

// amqp10ReplyCodes maps error conditions to the reply codes that the contract expects.
var amqp10ReplyCodes = map[string]int{
	wire.ConnectionForced: 320, wire.UnauthorizedAccess: 403, wire.ResourceLimitExceeded: 530,
	wire.PreconditionFailed: 406, wire.MessageSizeExceeded: 406,
}

// amqp10Client has one session. Its goroutines end with the socket.
type amqp10Client struct {
	*client
	session  *amqp10test.Session
	senders  map[string]*amqp10test.Link // by queue
	sent     int
	accept   chan func() // by tag, for the deliveries that have been reported
	reported chan error  // holds the first error, because a closed connection fails all calls
}

func dialAMQP10(c *client, user, password string) {
	a := &amqp10Client{client: c, senders: map[string]*amqp10test.Link{}, accept: make(chan func(), 100),
		reported: make(chan error, 1)}
	conn, err := amqp10test.Open(c.nc, amqp10test.Options{User: user, Password: password})
	if err == nil {
		a.session = conn.Begin()
		_, err = a.session.Window()
	}
	if a.failed(err) {
		return
	}
	c.publish, c.consume = a.publishTo, a.consumeFrom
	c.useAside = func(key string) {
		if l, err := conn.Begin().Sender(""); !a.failed(err) {
			go l.Publish(amqp10test.Message{To: "/exchanges/amq.topic/" + key})
		}
	}
	c.ack = func(uint64) { (<-a.accept)() } // the tests acknowledge in order
	c.report("open")
	go func() { a.failed(conn.Wait()) }()
}

// failed reports the first error that the server has sent.
func (a *amqp10Client) failed(err error) bool {
	code := amqp10ReplyCodes[amqp10test.Condition(err)]
	switch {
	case err == nil:
		return false
	case errors.Is(err, amqp10test.ErrLogin):
		code = 403
	case amqp10test.Condition(err) == "":
		return true
	case strings.HasSuffix(err.Error(), "credential expired"):
		code = 320
	}
	select {
	case a.reported <- err:
		a.report("error %d", code)
	default:
	}
	return true
}

func (a *amqp10Client) publishTo(queue, body string) {
	l, address := a.senders[queue], "/queues/"+queue
	if queue == "nowhere" { // a link to a missing queue is refused
		address = "/exchanges/amq.direct/nowhere"
	}
	var err error
	if l == nil {
		l, err = a.session.Sender(address)
		a.senders[queue] = l
	} else {
		_, err = a.session.Window() // the client has then seen a window that an alarm has closed
	}
	if a.sent++; a.failed(err) {
		return
	}
	go func(number int) {
		err := l.Publish(amqp10test.Message{Body: body})
		outcome, ok := errors.AsType[*amqp10test.NotAccepted](err)
		if ok && outcome.Code == wire.Released || !a.failed(err) { // AMQP 0-9-1 confirms an unroutable message
			a.report("confirm %d", number)
		}
	}(a.sent)
}

func (a *amqp10Client) consumeFrom(queue string) {
	l, err := a.session.Receiver("/queues/" + queue)
	if a.failed(err) {
		return
	}
	l.Grant(cap(a.accept))
	go func() {
		for tag := 1; ; tag++ {
			d, err := l.Receive()
			if a.failed(err) {
				return
			}
			a.accept <- func() { l.Settle(d, wire.Accepted) }
			a.report("message %d %s", tag, d.Body)
		}
	}()
}

// The following tests cover the checks of the package documentation that TestContract has no events for.

// startAMQP10Node starts a node with only this front end.
func startAMQP10Node(t *testing.T, o broker.Options, change func(*amqp10proto.Options)) *node {
	return startNodeWith(t, protocol{}, o, amqp10Protocol(change))
}

func unchanged(*amqp10proto.Options) {}

func (n *node) connectAMQP10() *amqp10test.Conn {
	n.t.Helper()
	c, err := amqp10test.Open(n.dialTCP("amqp10"), amqp10test.Guest)
	n.check(err)
	return c
}

func (n *node) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// link returns the result of an attach that must succeed.
func (n *node) link(l *amqp10test.Link, err error) *amqp10test.Link {
	n.t.Helper()
	n.check(err)
	return l
}

// receive grants one credit and returns the delivery, which must have the given body.
func (n *node) receive(l *amqp10test.Link, body string) amqp10test.Delivery {
	n.t.Helper()
	l.Grant(1)
	d, err := l.Receive()
	if err != nil || d.Body != body {
		n.t.Fatalf("received %q, %v, want %q", d.Body, err, body)
	}
	return d
}

func (n *node) expectCondition(what string, err error, want string) {
	n.t.Helper()
	if amqp10test.Condition(err) != want {
		n.t.Errorf("%s: %v, want %s", what, err, want)
	}
}

func TestAMQP10AlarmBlocksOnlyPublishers(t *testing.T) {
	for _, alarm := range []broker.Alarm{broker.MemoryAlarm, broker.DiskAlarm} {
		n := startAMQP10Node(t, broker.Options{}, unchanged)
		c := n.connectAMQP10()
		publishing, other := c.Begin(), c.Begin()
		sender := n.link(publishing.Sender("/queues/q"))
		n.check(sender.Publish(amqp10test.Message{Body: "first"}, amqp10test.Message{Body: "second"}))

		n.broker.Alarms.Set(alarm, true)
		n.awaitConnections("one that is blocked", func(all []connectionRow) bool { return all[0].State == "blocked" })
		if window, err := publishing.Window(); window != 0 || err != nil {
			t.Errorf("the window of a session that publishes is %d, %v during an alarm", window, err)
		}
		late := n.link(c.Begin().Sender("/queues/q"))
		if credit, err := late.Echo(); credit != 0 || err != nil {
			t.Errorf("a new link has %d credits, %v during an alarm", credit, err)
		}
		for i, s := range []*amqp10test.Session{publishing, other} {
			receiver := n.link(s.Receiver("/queues/q"))
			receiver.Settle(n.receive(receiver, []string{"first", "second"}[i]), wire.Accepted)
		}
		n.check(other.Request("PUT", "/queues/declared", amqp10test.Map{}))
		for _, ch := range n.registry.Channels() {
			if ch.Unacked != 0 {
				t.Errorf("an outcome was not handled during the alarm: %+v", ch)
			}
		}

		n.broker.Alarms.Set(alarm, false)
		n.check(cmp.Or(sender.Publish(amqp10test.Message{}), late.Publish(amqp10test.Message{})))
	}
}

// As in RabbitMQ, the limits of channels do not apply to sessions and links, which have their own.
func TestAMQP10Limits(t *testing.T) {
	n := startAMQP10Node(t, broker.Options{Limits: broker.NodeLimits{Channels: 1, ConsumersPerChannel: 1}},
		func(o *amqp10proto.Options) { o.MaxSessions, o.MaxLinks = 2, 3 })
	c := n.connectAMQP10()
	first, second := c.Begin(), c.Begin()
	for range 3 {
		n.link(first.Sender("/queues/q"))
	}
	_, err := first.Sender("/queues/q")
	n.expectCondition("a link beyond the limit", err, wire.FramingError)
	n.link(second.Receiver("/queues/q"))
	_, err = second.Receiver("/queues/q")
	n.expectCondition("a consumer beyond the limit", err, wire.ResourceLimitExceeded)
	c.Begin()
	n.expectCondition("a session beyond the limit", c.Wait(), wire.FramingError)
}

func TestAMQP10PartialMessageCountsInBudget(t *testing.T) {
	n := startAMQP10Node(t, broker.Options{}, unchanged)
	n.broker.SetMaxMessageSize(64 << 20)
	n.broker.Budgets.SetWatermark(8 << 20)
	budget := &n.broker.Budgets.PartialBodies
	c := n.connectAMQP10()
	s := c.Begin()
	n.check(n.link(s.Sender("/queues/q")).SendUnfinished(make([]byte, budget.Limit()+1)))
	if _, err := s.Window(); err != nil || !budget.Exhausted() {
		t.Errorf("an unfinished message does not count in the budget (%v)", err)
	}
	if c.Close(); budget.Exhausted() {
		t.Error("an unfinished message still counts after its connection has closed")
	}

	n.broker.SetMaxMessageSize(maxMessageBytes)
	l := n.link(n.connectAMQP10().Begin().Sender("/queues/q"))
	n.check(l.SendUnfinished(make([]byte, maxMessageBytes+1)))
	n.expectCondition("an unfinished message beyond the size limit", l.Outcome(0), wire.MessageSizeExceeded)
}

// A name of 256 bytes would be stored as the empty name, and one of 257 bytes as "q".
func TestAMQP10RefusesLongNames(t *testing.T) {
	n := startAMQP10Node(t, broker.Options{}, unchanged)
	s, long := n.connectAMQP10().Begin(), strings.Repeat("q", 257)
	for _, prefix := range []string{"/queues/", "/exchanges/", "/exchanges/amq.direct/", "", "/queue/", "/amq/queue/",
		"/topic/", "/exchange/", "/exchange/amq.direct/"} {
		_, err := s.Sender(prefix + long)
		n.expectCondition("the target "+prefix, err, wire.InvalidField)
		_, err = s.Receiver(prefix + long)
		n.expectCondition("the source "+prefix, err, wire.InvalidField)
		err = n.link(s.Sender("")).Publish(amqp10test.Message{To: prefix + long})
		n.expectCondition("a message to "+prefix, err, wire.PreconditionFailed)
	}
	for what, c := range map[string]struct {
		address string
		message amqp10test.Message
	}{
		"subject": {"/queue", amqp10test.Message{Subject: long}},
		"x-cc":    {"/queues/q", amqp10test.Message{Annotations: amqp10test.Fields{"x-cc": []any{long}}}},
	} {
		n.check(s.Request("DELETE", "/queues/q/messages", nil))
		err := n.link(s.Sender(c.address)).Publish(c.message)
		if got := n.declareQueue().Messages; got > 1 || (got == 1) != (err == nil) || what == "subject" && err == nil {
			t.Errorf("a long %s: %v, and the queue has %d messages", what, err, got)
		}
	}
	for path, body := range map[string]amqp10test.Map{"PUT /queues/" + long: {}, "PUT /exchanges/" + long: {},
		"POST /bindings": {"source": "amq.direct", "destination_queue": "q", "binding_key": long}} {
		method, path, _ := strings.Cut(path, " ")
		if err := s.Request(method, path, body); err == nil || !strings.Contains(err.Error(), "status 400") {
			t.Errorf("%s %.20s: %v, want status 400", method, path, err)
		}
	}
}

// A stream cannot requeue or dead-letter, so every outcome only settles the delivery.
func TestAMQP10OutcomesOnStream(t *testing.T) {
	n := startNode(t, protocol{pulls: true})
	s := n.connectAMQP10().Begin()
	sender, receiver := n.link(s.Sender("/queues/q")), n.link(s.Receiver("/queues/q"))
	for _, outcome := range []uint64{wire.Released, wire.Rejected, wire.Modified, wire.Accepted} {
		n.check(sender.Publish(amqp10test.Message{Body: wire.Name(outcome)}))
		receiver.Settle(n.receive(receiver, wire.Name(outcome)), outcome)
	}
	if again, err := receiver.Drain(10); len(again) > 0 || err != nil {
		t.Errorf("%d messages were delivered again (%v)", len(again), err)
	}
}

func TestAMQP10Tracing(t *testing.T) {
	n := startAMQP10Node(t, broker.Options{}, unchanged)
	s := n.connectAMQP10().Begin()
	n.startTracing()
	traces := []*amqp10test.Link{n.link(s.Receiver("/exchange/amq.rabbitmq.trace/publish.#")),
		n.link(s.Receiver("/exchange/amq.rabbitmq.trace/deliver.q"))}
	n.check(n.link(s.Sender("/queues/q")).Publish(amqp10test.Message{Body: "traced"}))
	n.receive(n.link(s.Receiver("/queues/q")), "traced")
	for _, l := range traces {
		n.receive(l, "traced")
	}
}

func TestAMQP10SilentClientsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNodeWith(t, protocol{piped: true}, broker.Options{}, amqp10Protocol(func(o *amqp10proto.Options) {
			o.Timeouts.Handshake, o.Heartbeat, o.Timeouts.Close = time.Second, time.Second, time.Second
		}))
		nc := n.dialTCP("amqp10")
		_, err := io.WriteString(nc, wire.SASLHeader)
		n.check(cmp.Or(err, nc.SetDeadline(time.Now().Add(30*time.Second))))
		if _, err := io.Copy(io.Discard, nc); err != nil {
			t.Errorf("a client that never logs in: %v", err)
		}
		n.expectCondition("a client without heartbeats", n.connectAMQP10().Wait(), wire.ResourceLimitExceeded)
	})
}

// logLines is the output of a logger.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestAMQP10RefusedLoginIsDelayedAndLogged(t *testing.T) {
	lines := make(logLines, 100)
	n := startAMQP10Node(t, broker.Options{}, func(o *amqp10proto.Options) {
		o.Logger = slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelWarn}))
	})
	wrong := amqp10test.Options{User: "guest", Password: "wrong"}
	if _, err := amqp10test.Open(n.dialTCP("amqp10"), wrong); err != amqp10test.ErrLogin {
		t.Fatal(err)
	}
	if line := <-lines; !strings.Contains(line, "PLAIN login refused: user 'guest'") || strings.Contains(line, "wrong") {
		t.Errorf("the log has %s", line)
	}

	n = startAMQP10Node(t, broker.Options{}, func(o *amqp10proto.Options) { o.Timeouts.RefusedLogin = time.Hour })
	wrong.Timeout = 200 * time.Millisecond
	if _, err := amqp10test.Open(n.dialTCP("amqp10"), wrong); err == nil || err == amqp10test.ErrLogin {
		t.Errorf("got %v during the delay, want a timeout", err)
	}
}
