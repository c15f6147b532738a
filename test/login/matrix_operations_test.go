package login_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"
)

// operation is a row of the permission matrix.
type operation struct {
	name    string
	needs   grants // the operation is refused if any of these is missing
	also    grants // the user always has these
	changes bool   // if allowed, it changes the state of the virtual host
	run     func(a *actor) (allowed bool)
}

// Values of operation.changes.
const (
	reads   = false
	changes = true
)

// newOperation returns an operation without its function. needs are separated by spaces; the user always has those
// that start with +.
func newOperation(name string, changes bool, needs string) operation {
	all := grants(strings.Fields("vhost " + needs))
	op := operation{name: name, also: all.named("+"), changes: changes}
	op.needs = slices.DeleteFunc(all, func(one string) bool { return one[0] == '+' })
	return op
}

func operations() []operation {
	return slices.Concat(amqpPublishes(), amqpMethods(), amqp10Links(), amqp10Messages(), amqp10Management(),
		mqttPublishes(), mqttSubscriptions(), stompOperations(), httpOperations(), redrives(), eventStreams())
}

// actor is a user that runs one operation. An error other than a refusal fails the test.
type actor struct {
	t *testing.T
	m *matrix
	account
}

// awaitTemporaryQueues waits for the initial state. In a cluster, the other node learns a moment later that a temporary
// queue is gone.
func (a *actor) awaitTemporaryQueues() {
	for tries := 0; tries < 500 && a.m.state() != a.m.initial; tries++ {
		time.Sleep(10 * time.Millisecond)
	}
}

// corkedConn can buffer frames, so that the broker receives them in one read.
type corkedConn struct {
	net.Conn
	mu     sync.Mutex // guards frames
	frames []byte     // nil if not corked
}

func (c *corkedConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.frames == nil {
		return c.Conn.Write(b)
	}
	c.frames = append(c.frames, b...)
	return len(b), nil
}

// afterHeartbeat sends a heartbeat frame and everything that f writes in a single write.
func (c *corkedConn) afterHeartbeat(f func() error) error {
	c.mu.Lock()
	c.frames = []byte{8, 0, 0, 0, 0, 0, 0, 0xCE}
	c.mu.Unlock()
	err := f()
	c.mu.Lock()
	defer c.mu.Unlock()
	_, sendErr := c.Conn.Write(c.frames)
	c.frames = nil
	return cmp.Or(err, sendErr)
}

// amqpClient is a connection to v with one channel.
type amqpClient struct {
	*client.Channel
	conn   *client.Connection
	socket corkedConn
	closed chan *client.Error
}

// connect returns nil if access to the virtual host is refused.
func (a *actor) connect() *amqpClient {
	c := &amqpClient{}
	var err error
	c.conn, err = client.DialConfig("amqp://"+a.m.entry.Addr()+"/v", client.Config{
		SASL: []client.Authentication{&client.PlainAuth{Username: a.name, Password: a.password}},
		Dial: func(network, address string) (_ net.Conn, err error) {
			c.socket.Conn, err = net.Dial(network, address)
			return &c.socket, err
		}})
	if codeOf(err) == client.NotAllowed {
		return nil
	}
	if err == nil {
		c.Channel, err = c.conn.Channel()
	}
	if err != nil {
		a.t.Fatal(err)
	}
	c.closed = c.NotifyClose(make(chan *client.Error, 1))
	return c
}

// publish returns once the broker has handled the message. A small message that follows another
// frame takes the fast path.
func (c *amqpClient) publish(fast bool, exchange, key, body string) error {
	send := func() error { return c.Publish(exchange, key, false, false, client.Publishing{Body: []byte(body)}) }
	if fast {
		return c.sync(c.socket.afterHeartbeat(send))
	}
	return c.sync(send())
}

// sync returns the error with which the broker closes the channel in response to earlier frames, or
// else err.
func (c *amqpClient) sync(err error) error {
	if err = cmp.Or(err, c.Qos(0, 0, false)); err != nil && c.IsClosed() {
		return <-c.closed
	}
	return err
}

// overAMQP builds an operation. needs are separated by spaces.
func overAMQP(name string, changes bool, needs string, run func(c *amqpClient) error) operation {
	return operation{name: name, needs: strings.Fields("vhost " + needs), changes: changes, run: func(a *actor) bool {
		c := a.connect()
		if c == nil {
			return false
		}
		defer c.conn.Close()
		err := run(c)
		if err != nil && codeOf(err) != client.AccessRefused {
			a.t.Errorf("%s: %v", name, err)
		}
		return err == nil
	}}
}

// amqpPublishes precede each message with a permitted one, whose authorization must not carry over.
func amqpPublishes() (all []operation) {
	for _, to := range []struct{ exchange, key, needs string }{
		{"", "target", "write:amq.default"}, {"fanout", "", "write:fanout"}, {"topic", "key", "write:topic write:topic/key"},
	} {
		for _, path := range []struct {
			name     string
			fast, tx bool
			size     int
		}{{"fast path", true, false, 1}, {"frame by frame", false, false, 20 << 10}, {"transaction", true, true, 1}} {
			op := overAMQP(fmt.Sprintf("basic.publish to %q, %s", to.exchange, path.name), changes, to.needs, func(c *amqpClient) (err error) {
				finish := func() error { return c.sync(nil) }
				if path.tx {
					err, finish = c.Tx(), c.TxCommit
				} else {
					err = c.Confirm(false)
				}
				confirms := c.NotifyPublish(make(chan client.Confirmation, 2))
				permitted := cmp.Or(strings.TrimSuffix(to.exchange, "fanout"), "amq.direct")
				if err = cmp.Or(err, c.publish(false, permitted, "unbound", "")); err != nil {
					return err
				}
				err = c.publish(path.fast, to.exchange, to.key, strings.Repeat("x", path.size))
				if err == nil && !path.tx {
					_, _ = <-confirms, <-confirms // the queue may be on another node
				}
				return cmp.Or(err, finish())
			})
			op.also = grants{"write:amq.direct", "write:topic/unbound"}
			all = append(all, op)
		}
	}
	return append(all, overAMQP("direct reply", reads, "write:amq.default", func(c *amqpClient) error {
		if _, err := c.Consume("amq.rabbitmq.reply-to", "", true, false, false, false, nil); err != nil {
			return err
		}
		return c.publish(true, "", "amq.rabbitmq.reply-to.address", "reply")
	}))
}

func second[T any](_ T, err error) error { return err }

func amqpMethods() []operation {
	declare := func(args client.Table) func(c *amqpClient) error {
		return func(c *amqpClient) error { return second(c.QueueDeclare("new", true, false, false, false, args)) }
	}
	declareExchange := func(args client.Table) func(c *amqpClient) error {
		return func(c *amqpClient) error { return c.ExchangeDeclare("new", "direct", true, false, false, false, args) }
	}
	return []operation{
		overAMQP("queue.declare", changes, "configure:new", declare(nil)),
		overAMQP("queue.declare with a dead-letter exchange", changes, "configure:new read:new write:fanout", declare(client.Table{"x-dead-letter-exchange": "fanout"})),
		overAMQP("queue.declare that dead-letters to the default exchange", changes, "configure:new read:new write:amq.default", declare(client.Table{"x-dead-letter-exchange": ""})),
		overAMQP("exchange.declare", changes, "configure:new", declareExchange(nil)),
		overAMQP("exchange.declare with an alternate exchange", changes, "configure:new read:new write:fanout", declareExchange(client.Table{"alternate-exchange": "fanout"})),
		overAMQP("exchange.delete", changes, "configure:fanout", func(c *amqpClient) error { return c.ExchangeDelete("fanout", false, false) }),
		overAMQP("exchange.bind", changes, "write:fanout read:topic read:topic/key", func(c *amqpClient) error { return c.ExchangeBind("fanout", "key", "topic", false, nil) }),
		overAMQP("exchange.unbind", changes, "write:fanout read:topic read:topic/e2e", func(c *amqpClient) error { return c.ExchangeUnbind("fanout", "e2e", "topic", false, nil) }),
		overAMQP("queue.bind", changes, "write:q read:fanout", func(c *amqpClient) error { return c.QueueBind("q", "", "fanout", false, nil) }),
		overAMQP("queue.bind to a topic exchange", changes, "write:q read:topic read:topic/key", func(c *amqpClient) error { return c.QueueBind("q", "key", "topic", false, nil) }),
		overAMQP("queue.unbind", changes, "write:target read:topic read:topic/key", func(c *amqpClient) error { return c.QueueUnbind("target", "key", "topic", nil) }),
		overAMQP("queue.purge", changes, "read:q", func(c *amqpClient) error { return second(c.QueuePurge("q", false)) }),
		overAMQP("queue.delete", changes, "configure:q", func(c *amqpClient) error { return second(c.QueueDelete("q", false, false, false)) }),
		overAMQP("basic.get", changes, "read:q", func(c *amqpClient) error {
			_, _, err := c.Get("q", true)
			return err
		}),
		overAMQP("basic.consume", changes, "read:q", func(c *amqpClient) error {
			deliveries, err := c.Consume("q", "", true, false, false, false, nil)
			if err == nil {
				<-deliveries
			}
			return err
		}),
	}
}

// request returns the response body, and whether the request was allowed.
func (a *actor) request(method, path, body string) (answer string, allowed bool) {
	status, answer := a.call(a.t, a.m.entry, method, path, body)
	// As in RabbitMQ, a refused publish is a 400 with the AMQP error.
	refused := status == http.StatusUnauthorized || status == http.StatusBadRequest && strings.Contains(answer, "ACCESS_REFUSED")
	if !refused && status >= http.StatusMultipleChoices {
		a.t.Errorf("%s %s: %d %s", method, path, status, answer)
	}
	return answer, !refused
}

// overHTTP builds an operation that counts as allowed if the response contains shows.
func overHTTP(request, body, shows string, changes bool, needs string) operation {
	method, path, _ := strings.Cut(request, " ")
	name := request + " " + body
	return operation{name: name, needs: strings.Fields(needs), changes: changes, run: func(a *actor) bool {
		answer, allowed := a.request(method, path, body)
		return (allowed || shows != "") && strings.Contains(answer, shows)
	}}
}

func httpMessage(key, body string) string {
	return fmt.Sprintf(`{"routing_key": %q, "properties": {}, "payload": %q, "payload_encoding": "string"}`, key, body)
}

func httpOperations() []operation {
	const user = "tag:management vhost "
	get := func(mode string) string { return `{"count": 1, "encoding": "auto", "ackmode": "` + mode + `"}` }
	return []operation{
		overHTTP("POST exchanges/v/amq.default/publish", httpMessage("target", "m"), "", changes, user+"write:amq.default"),
		overHTTP("POST exchanges/v/topic/publish", httpMessage("key", "m"), "", changes, user+"write:topic write:topic/key"),
		overHTTP("POST queues/v/q/get", get("ack_requeue_false"), "secret", changes, user+"read:q"),
		overHTTP("POST queues/v/q/get", get("ack_requeue_true"), "secret", reads, user+"read:q"),
		overHTTP("GET leveret/queues/v/q/messages", "", "secret", reads, user+"read:q"),
		overHTTP("GET leveret/queues/v/q/explain", "", "causes", reads, user+"read:q"),
		overHTTP("GET leveret/queues/v/q/redrive", "", "", reads, user+"read:q"),
		overHTTP("PUT leveret/queues/v/q/pause", "", "", changes, user+"configure:q"),
		overHTTP("GET queues", "", "dlq", reads, user),
		overHTTP("GET queues/v/dlq", "", "durable", reads, user),
		overHTTP("GET bindings", "", "e2e", reads, user),
		overHTTP("PUT queues/v/new", `{"durable": true, "arguments": {"x-dead-letter-exchange": "fanout"}}`, "", changes, user+"configure:new read:new write:fanout"),
		overHTTP("PUT exchanges/v/new", `{"type": "direct", "durable": true, "arguments": {"alternate-exchange": "fanout"}}`, "", changes, user+"configure:new read:new write:fanout"),
		overHTTP("DELETE queues/v/q", "", "", changes, user+"configure:q"),
		overHTTP("DELETE queues/v/q/contents", "", "", changes, user+"read:q"),
		overHTTP("DELETE exchanges/v/fanout", "", "", changes, user+"configure:fanout"),
		overHTTP("POST bindings/v/e/topic/q/q", `{"routing_key": "key"}`, "", changes, user+"write:q read:topic read:topic/key"),
		overHTTP("DELETE bindings/v/e/topic/q/target/key", "", "", changes, user+"write:target read:topic read:topic/key"),
		overHTTP("PUT policies/v/p", `{"pattern": "^q", "definition": {"max-length": 9}}`, "", changes, "tag:policymaker vhost"),
		withManagementTag(overHTTP("GET definitions/v", "", "dlq", reads, "tag:administrator")),
		withManagementTag(overHTTP("POST definitions/v", `{"queues": [{"name": "new", "durable": true}]}`, "", changes, "tag:administrator")),
	}
}

// withManagementTag grants access to the API and the virtual host, so that only the operation's own
// tag decides.
func withManagementTag(op operation) operation {
	op.also = grants{"tag:management", "vhost"}
	return op
}

// redrives count as allowed if the job moves the dead letter.
func redrives() (all []operation) {
	for to, needs := range map[string]string{
		`"queue"`: "write:target", `"exchange"`: "write:topic write:topic/key", `{"exchange": "fanout"}`: "write:fanout", `"nowhere"`: "",
		`{"exchange": "topic", "routing_key": "e2e"}`: "write:topic write:topic/e2e",
	} {
		required := strings.Fields("tag:management vhost read:dlq " + needs)
		all = append(all, operation{name: "redrive to " + to, needs: required, changes: changes, run: func(a *actor) bool {
			const path = "leveret/queues/v/dlq/redrive"
			answer, allowed := a.request("POST", path, `{"to": `+to+`}`)
			var job struct {
				ID, Moved int
				State     string
			}
			for allowed {
				if err := json.Unmarshal([]byte(answer), &job); err != nil {
					a.t.Fatal(err, answer)
				}
				if job.State != "" && job.State != "running" {
					break
				}
				answer = a.must(a.t, a.m.entry, "GET", fmt.Sprint(path, "/", job.ID), "")
			}
			return job.Moved > 0
		}})
	}
	return all
}

// eventStreams count as allowed if their first event shows the queues of v.
func eventStreams() []operation {
	stream := func(path, shows, needs string) operation {
		return operation{name: path, needs: strings.Fields(needs), run: func(a *actor) bool {
			// The node samples its queues once a second, and v may be newer than the latest sample.
			for next := administrator.events(a.t, a.m.entry, path); shows != "" && !strings.Contains(next(), shows); {
			}
			resp := a.api(a.m.entry).Open(a.t, "GET", "leveret/"+path, "")
			defer resp.Body.Close()
			var event []byte
			for part := make([]byte, 4096); !strings.Contains(string(event), "\n\n"); {
				n, err := resp.Body.Read(part)
				if event = append(event, part[:n]...); err == io.EOF {
					break
				} else if err != nil {
					a.t.Fatal(err)
				}
			}
			return resp.StatusCode == http.StatusOK && strings.Contains(string(event), shows)
		}}
	}
	return []operation{
		stream("live", "dlq", "tag:management vhost"), stream("watch", "dlq", "tag:management vhost"),
		withManagementTag(stream("logs", "", "tag:monitoring")),
	}
}
