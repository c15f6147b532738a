package streamproto_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// slowBackend allows everything, after a delay.
type slowBackend struct {
	delay    atomic.Int64 // a time.Duration
	requests atomic.Int64
	denial   atomic.Pointer[error] // if not nil, the response to a check for reading
}

func (b *slowBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	if a.Password == "slow" {
		time.Sleep(10 * time.Second)
	}
	return broker.NewExternalUser(a.User, nil, b), nil
}

func (*slowBackend) ClearCache()                         {}
func (*slowBackend) Close()                              {}
func (*slowBackend) NonBlocking() bool                   { return false }
func (*slowBackend) ExpiresAt() time.Time                { return time.Time{} }
func (*slowBackend) Renew(context.Context, string) error { return nil }

func (b *slowBackend) Authorize(_ context.Context, q broker.AccessRequest) error {
	if q.Kind != "" { // the check of the virtual host has no kind
		b.requests.Add(1)
		time.Sleep(time.Duration(b.delay.Load()))
		if err := b.denial.Load(); err != nil && q.Permission == "read" {
			return *err
		}
	}
	return nil
}

// withSlowBackend runs test in virtual time, with an external user who has a publisher on the stream "s".
func withSlowBackend(t *testing.T, heartbeat uint32, test func(*testing.T, *slowBackend, *client)) {
	synctest.Test(t, func(t *testing.T) {
		backend := new(slowBackend)
		n := newNode(t, broker.Options{Auth: backend}, streamproto.Options{})
		ours, theirs := net.Pipe()
		n.server.ServeConn(theirs)
		defer func() { testkit.Check(t, n.server.Shutdown(context.Background())) }()
		defer ours.Close()
		c := &client{t: t, nc: ours}
		c.authenticate("PLAIN", plain("app", "app")).is(wire.OK)
		c.open("/", heartbeat).is(wire.OK)
		c.create("s").is(wire.OK)
		c.declare(0, "", "s").is(wire.OK)
		test(t, backend, c)
	})
}

// TestHeartbeatsDuringSlowAuthorization checks the permissions of a stream that the connection already
// uses, after the cached decisions have expired.
func TestHeartbeatsDuringSlowAuthorization(t *testing.T) {
	const delay = 20 * time.Second
	secret := plain("app", "new")
	update := command(wire.SASLAuthenticate).Uint32(1).Text("PLAIN").Count(len(secret)).Raw([]byte(secret))
	for response, f := range map[wire.Key]wire.Frame{
		wire.PublishConfirm:                   publishFrame(0, 1, "m"),
		wire.QueryOffset | wire.Response:      command(wire.QueryOffset).Uint32(1).Text("app").Text("s"),
		wire.SASLAuthenticate | wire.Response: update,
	} {
		t.Run(response.String(), func(t *testing.T) {
			withSlowBackend(t, 4, func(t *testing.T, backend *slowBackend, c *client) {
				time.Sleep(5 * time.Second)
				backend.delay.Store(int64(delay))
				start, before := time.Now(), backend.requests.Load()
				c.send(f)
				for range 4 {
					c.next(wire.Heartbeat)
				}
				testkit.Equal(t, "the heartbeats precede the decision", time.Since(start) < delay, true)
				c.next(response)
				testkit.Equal(t, "requests", backend.requests.Load()-before, 1)
			})
		})
	}
}

func TestSlowAuthorizationDelaysOnlyItsStream(t *testing.T) {
	withSlowBackend(t, 0, func(t *testing.T, backend *slowBackend, c *client) {
		c.create("other").is(wire.OK)
		backend.delay.Store(int64(10 * time.Second))
		start := time.Now()
		c.send(c.request(wire.DeclarePublisher).Uint8(1).Text("app").Text("other"), publishFrame(1, 7, "before"),
			c.request(wire.Subscribe).Uint8(0).Text("other").OffsetSpec(next).Uint16(0), credit(0, 10),
			publishFrame(1, 8, "after"), c.request(wire.QueryPublisherSequence).Text("app").Text("other"))
		c.publish(0, 1, "m")
		testkit.Equal(t, "delay of the other stream", time.Since(start), 0)
		c.expectConfirms(1, 7, 8)
		c.expectMessages(1, "after")
		r := c.next(wire.QueryPublisherSequence | wire.Response)
		r.Raw(4 + 2) // the correlation ID and the code
		testkit.Equal(t, "sequence", r.Uint64(), 8)
	})
}

func TestSlowSecretUpdateDoesNotDelayPublishers(t *testing.T) {
	withSlowBackend(t, 0, func(t *testing.T, _ *slowBackend, c *client) {
		start, secret := time.Now(), plain("app", "slow")
		c.send(c.request(wire.SASLAuthenticate).Text("PLAIN").Count(len(secret)).Raw([]byte(secret)))
		c.publish(0, 1, "m")
		testkit.Equal(t, "the confirm precedes the login", time.Since(start) < time.Second, true)
		c.next(wire.SASLAuthenticate | wire.Response)
	})
}

// The cache expires while the backend decides. The decision must apply to its frame, and not for ever.
func TestDecisionThatOutlastsTheCacheExpires(t *testing.T) {
	withSlowBackend(t, 0, func(t *testing.T, backend *slowBackend, c *client) {
		backend.delay.Store(int64(70 * time.Second))
		before := backend.requests.Load()
		c.send(c.request(wire.StreamStats).Text("s"))
		time.Sleep(80 * time.Second)
		c.next(wire.StreamStats | wire.Response)
		backend.delay.Store(0)
		c.stats("s")
		testkit.Equal(t, "requests", backend.requests.Load()-before, 2)
	})
}

func TestBusyPublisherKeepsItsAuthorization(t *testing.T) {
	withSlowBackend(t, 0, func(t *testing.T, backend *slowBackend, c *client) {
		before := backend.requests.Load()
		for id := range uint64(180) {
			c.publish(0, id, "m")
			time.Sleep(500 * time.Millisecond)
		}
		testkit.Equal(t, "requests in 90 s", backend.requests.Load()-before, 1)
	})
}

func TestLookupPermissions(t *testing.T) {
	const ok, refused = wire.OK, wire.AccessRefused
	for _, test := range []struct {
		level, write, read string
		want               [3]wire.Code // for Metadata, Partitions and Route
	}{
		{"3.13", "", "", [3]wire.Code{ok, ok, ok}},
		{"4.3", "", "", [3]wire.Code{refused, refused, refused}},
		{"4.3", "", "^x", [3]wire.Code{ok, ok, refused}},
		{"4.3", "^x", "", [3]wire.Code{ok, ok, ok}},
	} {
		n, names := startNodeWith(t, broker.Options{Compatibility: test.level}, streamproto.Options{}), []string{"x-0"}
		n.setUser("app", ".*", test.write, test.read)
		admin, c := n.connect(), dial(t, n.addr).login("app")
		admin.call(admin.request(wire.CreateSuperStream).Text("x").Texts(names).Texts(names).Count(0)).is(ok)
		all := c.metadata("x-0", "unknown")
		got := [3]wire.Code{all["x-0"].code, c.call(c.request(wire.Partitions).Text("x")).code,
			c.call(c.request(wire.Route).Text("x-0").Text("x")).code}
		testkit.Equal(t, fmt.Sprint(test), got, test.want)
		testkit.Equal(t, "Metadata names the leader", all["x-0"].leader.Port != 0, got[0] == ok)
		testkit.Equal(t, "Metadata hides that a stream is unknown", all["unknown"].code == refused, test.level == "4.3")
	}
}

// TestMetadataOfUnknownStreamNeedsNoPermission guards the catch-up with the cluster, which a user without
// the read permission needs too.
func TestMetadataOfUnknownStreamNeedsNoPermission(t *testing.T) {
	withSlowBackend(t, 0, func(t *testing.T, backend *slowBackend, c *client) {
		before := backend.requests.Load()
		testkit.Equal(t, "code", c.metadata("unknown")["unknown"].code, wire.StreamDoesNotExist)
		testkit.Equal(t, "requests", backend.requests.Load(), before)
	})
}

// A subscription continues while its backend is unreachable, and a refusal ends it even if no message arrives.
func TestOnlyARefusalEndsASubscription(t *testing.T) {
	withSlowBackend(t, 0, func(t *testing.T, backend *slowBackend, c *client) {
		c.subscribe(0, "s", first, 10).is(wire.OK)
		c.publish(0, 1, "before")
		c.expectMessages(0, "before")
		backend.denial.Store(&broker.ErrUndecided)
		time.Sleep(6 * time.Minute)
		c.publish(0, 2, "during the outage")
		c.expectMessages(1, "during the outage")
		backend.denial.Store(new(errors.New("refused")))
		time.Sleep(5 * time.Minute)
		c.expectMetadataUpdate("s")
	})
}
