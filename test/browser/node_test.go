package browser

import (
	"context"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
)

// node is a broker that serves the management UI, with a connected AMQP client.
type node struct {
	*client.Channel
	t       *testing.T
	clock   *clock
	options server.Options
	server  *server.Server
}

// clock follows the system clock, with an offset that tests can increase.
type clock struct{ offset atomic.Int64 }

func (c *clock) Now() time.Time { return time.Now().Add(time.Duration(c.offset.Load())) }

func (*clock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return time.AfterFunc(d, f).Stop
}

// advance moves the clock forward, which expires sessions and ages deliveries.
func (c *clock) advance(d time.Duration) { c.offset.Add(int64(d)) }

// start starts an in-memory broker and marks the test as parallel.
func start(t *testing.T) *node {
	t.Helper()
	return startIn(t, "")
}

// startIn is like start, but stores the broker's data in dir unless dir is empty.
func startIn(t *testing.T, dir string) *node {
	t.Helper()
	t.Parallel()
	n := &node{t: t, clock: &clock{}}
	addresses := testkit.ReserveAddresses(t, 2) // another socket could take an ephemeral port during a restart
	n.options = server.Options{DataDir: dir, HTTP: addresses[0], AMQP: addresses[1], Clock: n.clock,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}
	n.options.Web.API.SampleEvery = time.Second
	t.Cleanup(n.stop)
	n.startServer()
	return n
}

// stop shuts the broker down if it is running.
func (n *node) stop() {
	n.t.Helper()
	if n.server == nil {
		return
	}
	if err := n.server.Shutdown(context.Background()); err != nil {
		n.t.Errorf("shut down the broker: %v", err)
	}
	n.server = nil
}

// startServer starts the broker. After a stop, it reuses the previous addresses.
func (n *node) startServer() {
	n.t.Helper()
	s, err := server.Start(context.Background(), n.options)
	if err != nil {
		n.t.Fatal(err)
	}
	n.server, n.options.HTTP, n.options.AMQP = s, s.HTTPAddr(), s.Addr()
	n.Channel = client.Open(n.t, s.URL())
}

// uiURL returns the URL of the management UI.
func (n *node) uiURL() string { return "http://" + n.options.HTTP + "/" }

// openUI opens the UI at a URL fragment and logs in as the administrator guest.
func (n *node) openUI(hash string) *page {
	n.t.Helper()
	return n.openUIAs("guest", hash)
}

// openUIAs is like openUI for a user whose password equals the username.
func (n *node) openUIAs(user, hash string) *page {
	n.t.Helper()
	p := openTab(n.t, n.uiURL()+hash)
	p.login(user, user)
	return p
}

func (p *page) login(user, password string) {
	p.t.Helper()
	p.fill("Username", user)
	p.fill("Password", password)
	// If an earlier test's broker had the same port, the UI has just tried that test's session.
	p.mu.Lock()
	p.errors = slices.DeleteFunc(p.errors, func(problem string) bool {
		return strings.Contains(problem, "status of 401") && strings.HasSuffix(problem, "/api/leveret/session")
	})
	p.mu.Unlock()
	p.click("Log in")
}

// callAPI sends an HTTP API request as guest and returns the response body.
func (n *node) callAPI(method, path, body string) string {
	n.t.Helper()
	return n.api().Call(n.t, method, path, body)
}

func (n *node) api() apitest.Client {
	return apitest.Client{URL: n.uiURL() + "api/", User: "guest", Password: "guest"}
}

// awaitAPI waits until the response to a GET matches a regular expression.
func (n *node) awaitAPI(path, pattern string) {
	n.t.Helper()
	want := regexp.MustCompile(pattern)
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	for deadline := time.Now().Add(waitTimeout); !want.MatchString(n.callAPI("GET", path, "")); <-ticker.C {
		if time.Now().After(deadline) {
			n.t.Fatalf("waited for %s in %s, which is %.2000s", pattern, path, n.callAPI("GET", path, ""))
		}
	}
}

// awaitSlowConsumer ages the oldest delivery of a queue until the broker reports a slow consumer. The
// step is more than half of the default consumer timeout, but does not reach it.
func (n *node) awaitSlowConsumer(queue string) {
	n.t.Helper()
	n.awaitAPI("queues/%2F/"+queue, `"oldest_delivery_at":1`) // the broker has noted the time of the delivery
	n.clock.advance(16 * time.Minute)
	n.awaitAPI("leveret/attention", `"slow_consumer"`)
}

// addUser creates a user with permissions in the default virtual host. The password equals the
// name.
func (n *node) addUser(name, tags, configure, write, read string) {
	n.t.Helper()
	n.callAPI("PUT", "users/"+name, `{"password":"`+name+`","tags":"`+tags+`"}`)
	n.callAPI("PUT", "permissions/%2F/"+name, `{"configure":"`+configure+`","write":"`+write+`","read":"`+read+`"}`)
}

// namedChannel opens a channel on a new connection with a client-provided name.
func (n *node) namedChannel(name string) *client.Channel {
	n.t.Helper()
	c, err := amqp.DialConfig(n.server.URL(),
		amqp.Config{Properties: amqp.Table{"connection_name": name, "product": "amqp091-go", "version": "1.10.0"}})
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = c.Close() }) // the test may have closed it already
	return client.OpenOn(n.t, c)
}

// consume starts a consumer on a new connection. clientName is both the connection name and the
// consumer tag.
func (n *node) consume(clientName, queue string, prefetch int) <-chan amqp.Delivery {
	n.t.Helper()
	ch := n.namedChannel(clientName)
	ch.Prefetch(prefetch)
	deliveries := ch.Subscribe(queue, clientName, false, nil)
	return deliveries
}

// wantMessages drains a queue and compares the bodies of its ready messages.
func (n *node) wantMessages(queue, bodies string) {
	n.t.Helper()
	if got := client.Bodies(n.Drain(queue)); got != bodies {
		n.t.Errorf("%s contains %q, want %q", queue, got, bodies)
	}
}

// wantQueue checks whether a queue exists.
func (n *node) wantQueue(name string, want bool) {
	n.t.Helper()
	if _, exists := n.Ready(name); exists != want {
		n.t.Errorf("%q exists: %t, want %t", name, exists, want)
	}
}
