package login_test

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// openChannel opens a connection and a channel.
func openChannel(t testing.TB, s *server.Server, user, password string) (*client.Connection, *client.Channel) {
	t.Helper()
	conn, err := dial(s, user, password)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // may be closed already
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	return conn, ch
}

// An unresponsive service blocks only the channel that needs its decision.
func TestSlowBackendBlocksOnlyItsChannel(t *testing.T) {
	begun := make(chan struct{}, 1)
	web := newAuthService(t, func(path string, form url.Values) (int, string) {
		if form.Get("name") == "slow" || form.Get("username") == "slow" {
			begun <- struct{}{}
			return -1, ""
		}
		return allowAll(path, form)
	})
	release := web.newRelease()
	s := startNode(t, server.Options{Logins: login.Options{
		Backends: []login.Step{
			{Authn: "internal", Authz: []string{"internal"}}, {Authn: "http", Authz: []string{"http"}},
		}, HTTP: web.options()}})
	conn, waits := openChannel(t, s, "ann", "pw")
	answers := make(chan error)
	go func() {
		_, err := waits.QueueDeclare("slow", false, false, false, false, nil)
		answers <- err
	}()
	<-begun
	go func() { answers <- withChannel(s, "slow", "pw", nil) }()
	<-begun
	other, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := other.QueueDeclare("fast", false, false, false, false, nil); err != nil {
		t.Errorf("another channel: %v", err)
	}
	for _, user := range []string{"guest", "bob"} {
		err := withChannel(s, user, user, func(ch *client.Channel) error { return publish(ch, "amq.topic", "a") })
		if err != nil {
			t.Errorf("another user, %s: %v", user, err)
		}
	}
	select {
	case err := <-answers:
		t.Errorf("the call returned before the backend responded: %v", err)
	default:
	}
	release()
	for range 2 {
		if err := <-answers; codeOf(err) != client.AccessRefused {
			t.Errorf("without a valid backend response: %v, want 403", err)
		}
	}
}

// Decisions are cached for a minute while the connection is active, and dropped when it is idle.
func TestAuthorizationsAreCached(t *testing.T) {
	web, clock := newAuthService(t, allowAll), servertest.NewClock(time.Now())
	s := startNode(t, server.Options{
		Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}, Clock: clock,
	})
	_, ch := openChannel(t, s, "ann", "pw")
	asks := func(when string, want int) {
		t.Helper()
		web.takeRequests()
		for range 3 {
			if err := publish(ch, "amq.fanout", ""); err != nil {
				t.Fatal(err)
			}
		}
		if got := web.takeRequests(); len(got) != want {
			t.Errorf("%s: requests %q, want %d", when, got, want)
		}
	}
	asks("at first", 1)
	for range 58 {
		clock.Advance(time.Second)
		asks("while active", 0)
	}
	clock.Advance(2 * time.Second)
	asks("after a minute", 1)
	clock.Advance(3 * time.Second)
	asks("after an idle period", 1)
}

// Up to a thousand decisions are cached. RabbitMQ caches twelve, so cycling through 13 exchanges
// misses every time.
func TestManyAuthorizationsAreCached(t *testing.T) {
	web := newAuthService(t, allowAll)
	s := startNode(t, server.Options{
		Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()},
		Clock:  servertest.NewClock(time.Now()),
	})
	_, ch := openChannel(t, s, "ann", "pw")
	const queues = 990
	for _, want := range []int{queues, 0} {
		web.takeRequests()
		for i := range queues {
			if _, err := ch.QueueDeclare(fmt.Sprint("q", i), false, false, false, false, nil); err != nil {
				t.Fatal(err)
			}
		}
		if asked := len(web.takeRequests()); asked != want {
			t.Errorf("%d requests, want %d", asked, want)
		}
	}
}

// Refusals are not cached, and a revoked permission is refused once the cached decision is dropped.
func TestRevokedPermissionTakesEffect(t *testing.T) {
	web, clock := newAuthService(t, allowAll), servertest.NewClock(time.Now())
	s := startNode(t, server.Options{
		Logins: login.Options{Backends: onlyBackend("http"), HTTP: web.options()}, Clock: clock,
	})
	conn, ch := openChannel(t, s, "ann", "pw")
	if err := publish(ch, "amq.topic", "a.b"); err != nil {
		t.Fatal(err)
	}
	web.setResponder(func(path string, _ url.Values) (int, string) {
		return http.StatusOK, map[bool]string{true: "deny", false: "allow"}[path == "topic"]
	})
	if err := publish(ch, "amq.topic", "a.b"); err != nil {
		t.Errorf("immediately after the revocation: %v", err)
	}
	clock.Advance(3 * time.Second)
	if err := publish(ch, "amq.topic", "a.b"); codeOf(err) != client.AccessRefused {
		t.Errorf("after an idle period: %v", err)
	}
	web.setResponder(allowAll)
	clock.Advance(2 * time.Second)
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	if err := publish(ch, "amq.topic", "a.b"); err != nil {
		t.Errorf("allowed again: %v", err)
	}
}
