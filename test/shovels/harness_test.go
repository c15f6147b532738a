package shovels

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"go.uber.org/goleak"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
)

func TestMain(m *testing.M) {
	iolock.Simulate()
	goleak.VerifyTestMain(m)
}

// node is a broker with both plugins, and a channel in confirm mode in its virtual host /.
type node struct {
	*server.Server
	t   *testing.T
	ch  *client.Channel
	log testkit.Log
}

func start(t *testing.T, change ...func(*server.Options)) *node {
	t.Helper()
	n := &node{t: t}
	o := server.Options{HTTP: "127.0.0.1:0", Links: server.Links{Shovel: true, Federation: true},
		Logger: slog.New(slog.NewTextHandler(&n.log, nil))}
	o.Trial.Network = testkit.ServerNetwork()
	for _, f := range change {
		f(&o)
	}
	n.Server = must(server.Start(t.Context(), o))
	t.Cleanup(func() {
		if n.stop(); t.Failed() {
			t.Logf("log of %s:\n%s", n.Addr(), n.log.String())
		}
	})
	n.ch = n.channel("")
	return n
}

func (n *node) stop() {
	if err := n.Shutdown(context.Background()); err != nil {
		n.t.Error(err)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (n *node) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) channel(vhost string) *client.Channel {
	conn := must(client.Dial("amqp://guest:guest@" + n.Addr() + "/" + vhost))
	n.t.Cleanup(func() { _ = conn.Close() })
	ch := client.OpenOn(n.t, conn)
	n.check(ch.Confirm(false))
	return ch
}

// uri returns the URI of the virtual host / for a remote endpoint.
func (n *node) uri() string { return "amqp://guest:guest@" + n.Addr() + "/%2F" }

// callAs sends a request as a user whose password is the user name.
func (n *node) callAs(user, method, path, body string) (status int, response string) {
	r := apitest.Guest(n.HTTPAddr()).As(user, user).Send(n.t, method, path, body)
	return r.StatusCode, r.Text
}

func (n *node) call(method, path, body string) string {
	n.t.Helper()
	return apitest.Guest(n.HTTPAddr()).Call(n.t, method, path, body)
}

// shovel sets the shovel "s".
func (n *node) shovel(source, dest, keys string) {
	n.t.Helper()
	n.call("PUT", "parameters/shovel/%2F/s", shovelBody(source, dest, keys))
}

func shovelBody(source, dest, keys string) string {
	return fmt.Sprintf(`{"value":{"src-uri":%q,"dest-uri":%q,%s}}`, source, dest, keys)
}

type status struct {
	State                                          string `json:"link_state"`
	Reason                                         string
	Forwarded, Unroutable, Failures, Pending, Held int
}

func (n *node) links() (all []status) {
	for _, path := range []string{"shovels", "federation-links"} {
		var some []status
		n.check(json.Unmarshal([]byte(n.call("GET", path, "")), &some))
		all = append(all, some...)
	}
	return all
}

// await waits until the node has links, and all of them are in a state, with a reason that contains a text.
func (n *node) await(state, reason string) status {
	n.t.Helper()
	differs := func(s status) bool { return s.State != state || !strings.Contains(s.Reason, reason) }
	all := testkit.Await(n.t, fmt.Sprintf("state %s with reason %q", state, reason), n.links,
		func(all []status) bool { return len(all) > 0 && !slices.ContainsFunc(all, differs) })
	return all[len(all)-1]
}

func (n *node) eventually(what string, cond func() bool) {
	n.t.Helper()
	testkit.Eventually(n.t, what, cond)
}

func (n *node) declare(name string, args amqp.Table) {
	n.ch.Declare(name, true, args)
}

// send publishes messages and waits for their confirms.
func (n *node) send(exchange, key string, ms ...amqp.Publishing) {
	n.t.Helper()
	n.ch.PublishTo(exchange, key, false, ms...)
}

// numbered returns persistent messages whose bodies are the numbers from from to to-1.
func numbered(from, to int) (ms []amqp.Publishing) {
	for i := from; i < to; i++ {
		ms = append(ms, amqp.Publishing{Body: []byte(strconv.Itoa(i)), DeliveryMode: amqp.Persistent})
	}
	return ms
}

// ready returns the number of ready messages of a queue, or -1 if it does not exist.
func (n *node) ready(queue string) int {
	conn := must(client.Dial(n.uri()))
	defer conn.Close()
	q, err := must(conn.Channel()).QueueDeclarePassive(queue, false, false, false, false, nil)
	if err != nil {
		return -1
	}
	return q.Messages
}

func (n *node) awaitReady(queue string, want int) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%d messages in %s", want, queue), func() bool { return n.ready(queue) == want })
}

// receive waits for a message of an existing queue.
func (n *node) receive(queue string) (d amqp.Delivery) {
	n.t.Helper()
	n.eventually("a message in "+queue, func() (ok bool) {
		var err error
		d, ok, err = n.ch.Get(queue, true)
		n.check(err)
		return ok
	})
	return d
}

// expect receives the numbers from from to to-1, in order.
func (n *node) expect(queue string, from, to int) {
	n.t.Helper()
	for i := from; i < to; i++ {
		if got := string(n.receive(queue).Body); got != strconv.Itoa(i) {
			n.t.Fatalf("%s: got message %s, want %d", queue, got, i)
		}
	}
}

// forEachEndpoint runs a test with a local and with a remote endpoint. uri reaches n in that way.
func forEachEndpoint(t *testing.T, test func(t *testing.T, n *node, uri string), change ...func(*server.Options)) {
	testkit.RunVirtualCase(t, "local", func(t *testing.T) { test(t, start(t, change...), "amqp://") })
	testkit.RunVirtualCase(t, "remote", func(t *testing.T) { n := start(t, change...); test(t, n, n.uri()) })
}
