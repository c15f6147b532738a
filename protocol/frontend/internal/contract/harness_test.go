package contract_test

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/protocol/frontend"
)

var quiet = slog.New(slog.DiscardHandler)

// protocol is a front end with a client for it.
type protocol struct {
	name, label string // as in frontend.Options; see loginLabel
	// dial logs in over c.nc, sets the functions of c, and reports the event "open" or an error.
	dial  func(c *client, user, password string)
	start func(*testing.T, *broker.Broker) *frontend.Acceptor
	// pulls is set if clients read streams by offset. Such a protocol has no queues, channels or
	// acks. Its tests get a stream as "q".
	pulls bool
	// sessions is set if clients have sessions, which are listed as channels but do not count as channels. An alarm
	// closes their windows, so a client is blocked before it publishes, and is not told why.
	sessions bool
	// overhead is how many bytes of the client's messages count towards the size limit in addition to the body.
	overhead int
	// terse is set if a blocked publisher is not told, and a connection is listed with one channel that the client
	// does not open itself.
	terse bool
	// topics is set if clients consume only by subscribing to topics. For its tests, "q" stands for the queue of a
	// shared subscription. Its connections do not count as channels.
	topics bool
	web    bool // over WebSocket
	// heartbeats is set if a client chooses how long it may be silent; see client.keepAlive.
	heartbeats bool
	// refusesImmediately is set if a client learns of a refused login before the delay, and the close follows it.
	refusesImmediately bool
	// piped makes a node serve pipes instead of sockets, so that its test can use a simulated clock.
	piped bool
	// beginPublish returns the start of a publish to "q", up to its body of size bytes.
	beginPublish func(size int) string
}

// loginLabel returns the label of the protocol's login statistics, which do not tell transports apart.
func (p protocol) loginLabel() string { return strings.TrimPrefix(p.label, "web-") }

// hasChannels reports whether the protocol has channels, and notifies a blocked publisher.
func (p protocol) hasChannels() bool { return !p.pulls && !p.sessions && !p.terse }

// countsAsChannel reports whether a client of p uses up one channel of a limit.
func (p protocol) countsAsChannel() bool { return !p.pulls && !p.sessions && !p.topics }

// channels returns the number of channels that a client of p has.
func (p protocol) channels() int {
	if p.pulls {
		return 0
	}
	return 1
}

// client is a connection of any protocol. What the server sends becomes one of these events: "open",
// "confirm N", "message TAG BODY", "blocked REASON", "unblocked" and "error CODE". The functions
// ignore errors, which arrive as events.
type client struct {
	t       *testing.T
	nc      net.Conn
	events  chan string
	publish func(queue, body string)
	consume func(queue string)
	ack     func(tag uint64)
	// useAside begins to use a queue or a routing key, in a way that later frames need not wait for. If it is nil,
	// consume does that.
	useAside func(name string)
	request  func(kmsg.Request) // nil unless the protocol is Kafka

	keepAlive uint16 // seconds; the heartbeat interval that the client announces
}

func (c *client) report(format string, args ...any) { c.events <- fmt.Sprintf(format, args...) }

// expect waits for the next events, which may arrive in any order.
func (c *client) expect(want ...string) {
	c.t.Helper()
	for len(want) > 0 {
		select {
		case got := <-c.events:
			i := slices.Index(want, got)
			if i < 0 {
				c.t.Fatalf("got event %q, want %q", got, want)
			}
			want = slices.Delete(want, i, i+1)
		case <-time.After(30 * time.Second):
			c.t.Fatalf("timed out waiting for %q", want)
		}
	}
}

// name returns the name of the connection on the server.
func (c *client) name() string {
	return c.nc.LocalAddr().String() + " -> " + c.nc.RemoteAddr().String()
}

func dialAMQP(c *client, user, password string) {
	auth := []amqp091.Authentication{&amqp091.PlainAuth{Username: user, Password: password}}
	conn, err := amqp091.Open(c.nc, amqp091.Config{SASL: auth, Vhost: "/",
		Heartbeat: time.Duration(c.keepAlive) * time.Second})
	var ch *amqp091.Channel
	if err == nil {
		ch, err = conn.Channel()
	}
	if refused, ok := errors.AsType[*amqp091.Error](err); ok {
		c.report("error %d", refused.Code)
		return
	}
	if err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	go forward(ch.NotifyClose(make(chan *amqp091.Error, 1)), func(e *amqp091.Error) { c.report("error %d", e.Code) })
	go forward(ch.NotifyPublish(make(chan amqp091.Confirmation)), func(m amqp091.Confirmation) {
		if m.Ack {
			c.report("confirm %d", m.DeliveryTag)
		}
	})
	go forward(conn.NotifyBlocked(make(chan amqp091.Blocking)), func(m amqp091.Blocking) {
		if m.Active {
			c.report("blocked %s", m.Reason)
		} else {
			c.report("unblocked")
		}
	})
	c.publish = func(queue, body string) {
		_ = ch.Publish("", queue, false, false, amqp091.Publishing{Body: []byte(body)})
	}
	c.consume = func(queue string) {
		if all, err := ch.Consume(queue, "", false, false, false, false, nil); err == nil {
			go forward(all, func(d amqp091.Delivery) { c.report("message %d %s", d.DeliveryTag, d.Body) })
		}
	}
	c.ack = func(tag uint64) { _ = ch.Ack(tag, false) }
	c.useAside = func(key string) {
		if other, err := conn.Channel(); err == nil {
			_ = other.Publish("amq.topic", "", false, false,
				amqp091.Publishing{Headers: amqp091.Table{"CC": []any{key}}})
		}
	}
	c.report("open")
}

// forward calls f for each value, until the client library closes the channel.
func forward[T any](values <-chan T, f func(T)) {
	for v := range values {
		f(v)
	}
}

func dialLine(c *client, user, password string) {
	c.publish = func(queue, body string) { fmt.Fprintln(c.nc, "PUB", queue, body) }
	c.consume = func(queue string) { fmt.Fprintln(c.nc, "SUB", queue) }
	c.ack = func(tag uint64) { fmt.Fprintln(c.nc, "ACK", tag) }
	fmt.Fprintln(c.nc, "LOGIN PLAIN /", base64.StdEncoding.EncodeToString([]byte("\x00"+user+"\x00"+password)))
	go func() { // ends when the server or the test closes the socket
		defer c.nc.Close()
		open := false
		for lines := bufio.NewScanner(c.nc); lines.Scan(); {
			verb, args, _ := strings.Cut(lines.Text(), " ")
			first, rest, _ := strings.Cut(args, " ")
			switch verb {
			case "OK":
				if !open {
					open = true
					c.report("open")
				}
			case "MSG":
				body, _ := strconv.Unquote(rest)
				c.report("message %s %s", first, body)
			case "ERR":
				c.report("error %s", first)
			default:
				c.report("%s", strings.TrimSpace(strings.ToLower(verb)+" "+args))
			}
		}
	}()
}

// node is an in-memory broker with the queue "q", all front ends and the management API.
type node struct {
	t        *testing.T
	stream   bool // "q" is a stream
	broker   *broker.Broker
	registry frontend.Registry
	queue    string                        // the name of "q" in the broker
	addrs    map[string]string             // by protocol label
	piped    map[string]*frontend.Acceptor // by protocol label; replaces addrs
	api      http.Handler
	serving  sync.WaitGroup
}

// expiringLogins accepts every login and allows every request. Each login expires after lifetime.
type expiringLogins struct{ lifetime time.Duration }

func (l expiringLogins) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	return broker.NewExternalUser(a.User, nil, token{time.Now().Add(l.lifetime)}), nil
}

func (expiringLogins) ClearCache() {}
func (expiringLogins) Close()      {}

// token is the broker.Authorizer of expiringLogins.
type token struct{ expires time.Time }

func (token) Authorize(context.Context, broker.AccessRequest) error { return nil }
func (token) NonBlocking() bool                                     { return true }
func (k token) ExpiresAt() time.Time                                { return k.expires }
func (token) Renew(context.Context, string) error                   { return nil }

func startNode(t *testing.T, tested protocol) *node {
	return startNodeWith(t, tested, broker.Options{})
}

// startNodeWith adds the required options to o and starts a node with the given front ends, or else all of them.
func startNodeWith(t *testing.T, tested protocol, o broker.Options, frontEnds ...protocol) *node {
	if frontEnds == nil {
		frontEnds = protocols
	}
	b := brokertest.Open(t, o)
	t.Cleanup(func() { b.Close() })
	n := &node{t: t, stream: tested.pulls, broker: b, queue: "q", addrs: map[string]string{},
		piped: map[string]*frontend.Acceptor{}}
	for _, p := range frontEnds {
		if tested.piped {
			n.piped[p.label] = p.start(t, b)
			n.registry.Add(n.piped[p.label])
			continue
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		a := p.start(t, b)
		n.registry.Add(a)
		n.addrs[p.label] = l.Addr().String()
		n.serving.Go(func() {
			if err := a.Serve(l); !errors.Is(err, net.ErrClosed) {
				t.Errorf("Serve returned %v", err)
			}
		})
	}
	b.SetMaxMessageSize(maxMessageBytes)
	api := mgmt.New(mgmt.Options{Broker: b, Clients: &n.registry, Logger: quiet, Node: mgmt.Node{
		Listeners: func() []mgmt.Listener { return nil },
		Resources: func() mgmt.Resources { return mgmt.Resources{} },
	}})
	n.api = api.Handler()
	t.Cleanup(func() {
		ctx := context.Background()
		if err := errors.Join(api.Shutdown(ctx), n.registry.Shutdown(ctx)); err != nil {
			t.Error(err)
		}
		n.serving.Wait()
	})
	if tested.topics {
		n.queue = n.declareSharedSubscription()
		return n
	}
	n.declareQueue()
	session, bound := n.openSession(), make(chan error, 1)
	defer session.Close()
	session.BindQueue(&broker.QueueBind{Queue: "q", Exchange: "amq.topic", RoutingKey: "q"}, // for MQTT publishers
		func(err error) { bound <- err })
	n.check(<-bound)
	return n
}

func (n *node) openSession() *broker.Session {
	n.t.Helper()
	return brokertest.Session(n.t, n.broker, broker.SessionOptions{})
}

// declareQueue declares the queue "q" and returns its counts.
func (n *node) declareQueue() broker.QueueInfo {
	n.t.Helper()
	session := n.openSession()
	defer session.Close()
	result := make(chan broker.QueueInfo, 1)
	declare := &broker.QueueDeclare{Queue: n.queue, Durable: true, Passive: n.queue != "q"}
	if n.stream {
		declare.Arguments = message.Table{{Name: "x-queue-type", Value: "stream"}}
	}
	session.DeclareQueue(declare, func(info broker.QueueInfo, err error) {
		if err != nil {
			n.t.Error(err)
		}
		result <- info
	})
	return <-result
}

// addUser adds a user whose password is its name. It may also declare and bind the queues of MQTT sessions.
func (n *node) addUser(name, write, read string) {
	n.t.Helper()
	_, err := n.broker.Users.Put(n.t.Context(), broker.UserOptions{Name: name, Password: &name})
	if err == nil {
		permission := meta.Permission{User: name, VHost: "/", Configure: "^mqtt-", Write: write + "|^mqtt-",
			Read: read}
		_, err = n.broker.Users.PutPermission(n.t.Context(), permission)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) dialTCP(label string) net.Conn {
	n.t.Helper()
	if a := n.piped[label]; a != nil {
		near, far := net.Pipe()
		n.t.Cleanup(func() { near.Close() })
		a.ServeConn(far)
		return near
	}
	nc, err := net.Dial("tcp", n.addrs[label])
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { nc.Close() })
	return nc
}

func (n *node) dial(p protocol, user, password string) *client {
	n.t.Helper()
	c := &client{t: n.t, nc: n.dialTCP(p.label), events: make(chan string, 100)}
	return n.login(p, c, user, password)
}

// login is dial for a client that the test has prepared.
func (n *node) login(p protocol, c *client, user, password string) *client {
	n.t.Helper()
	p.dial(c, user, password)
	if n.queue != "q" && !p.topics {
		publish, consume, rename := c.publish, c.consume, strings.NewReplacer("q", n.queue).Replace
		c.publish = func(queue, body string) { publish(rename(queue), body) }
		c.consume = func(queue string) { consume(rename(queue)) }
	}
	return c
}

// connect logs in as a user whose password is its name.
func (n *node) connect(p protocol, user string) *client {
	n.t.Helper()
	c := n.dial(p, user, user)
	c.expect("open")
	return c
}

// request calls the management API as guest and returns the response body.
func (n *node) request(method, path string) []byte {
	n.t.Helper()
	r, w := httptest.NewRequest(method, "http://localhost"+path, nil), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.1:1"
	r.SetBasicAuth("guest", "guest")
	if n.api.ServeHTTP(w, r); w.Code >= 300 {
		n.t.Fatalf("%s %s: status %d: %s", method, path, w.Code, w.Body)
	}
	return w.Body.Bytes()
}

func (n *node) get(path string, result any) {
	n.t.Helper()
	if err := json.Unmarshal(n.request(http.MethodGet, path), result); err != nil {
		n.t.Fatalf("GET %s: %v", path, err)
	}
}

// connectionRow is a part of an element of /api/connections.
type connectionRow struct {
	Name, Protocol, User, VHost, State string
	Mechanism                          string `json:"auth_mechanism"`
	Channels                           int
}

// awaitConnections waits until the list of connections satisfies done.
func (n *node) awaitConnections(what string, done func([]connectionRow) bool) {
	n.t.Helper()
	testkit.Await(n.t, what, n.connections, done)
}

// publishBlocked publishes to "q" during an alarm, and checks that c is listed as blocked.
func (n *node) publishBlocked(p protocol, c *client, body, reason string) {
	n.t.Helper()
	if p.sessions {
		defer c.publish("q", body)
	} else {
		c.publish("q", body)
	}
	if p.hasChannels() {
		c.expect("blocked " + reason)
	}
	n.awaitConnections("one that is blocked", func(all []connectionRow) bool {
		return slices.ContainsFunc(all, func(r connectionRow) bool { return r.Name == c.name() && r.State == "blocked" })
	})
}

func (n *node) connections() (all []connectionRow) {
	n.t.Helper()
	n.get("/api/connections", &all)
	return all
}
