package login_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/server"
)

// openStream opens a stream protocol connection to the virtual host v.
func (a account) openStream(t *testing.T, s *server.Server) (*streamtest.Client, error) {
	t.Helper()
	nc, err := testkit.Dial(s.StreamAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	c := &streamtest.Client{Conn: nc}
	return c, c.Open(a.name, a.password, "v")
}

func (a account) mustOpenStream(t *testing.T, s *server.Server) *streamtest.Client {
	t.Helper()
	c, err := a.openStream(t, s)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// createStream rebuilds v and adds the stream s with one message. It returns an administrator's
// connection, whose publisher 0 publishes to s.
func (m *matrix) createStream() *streamtest.Client {
	m.reset()
	c := administrator.mustOpenStream(m.t, m.host)
	err := cmp.Or(c.Call(streamtest.Create, "s", uint32(0)), c.Call(streamtest.DeclarePublisher, uint8(0), "", "s"),
		c.Publish("secret"))
	if err != nil {
		m.t.Fatal(err)
	}
	return c
}

// streamOperations are the rows of the permission matrix for the stream protocol. Each may depend on
// the success of the rows before it.
var streamOperations = []struct {
	name, needs string
	run         func(c *streamtest.Client) error
}{
	{"publish", "write:s", func(c *streamtest.Client) error {
		return cmp.Or(c.Call(streamtest.DeclarePublisher, uint8(0), "", "s"), c.Publish("added"))
	}},
	{"subscribe", "read:s", func(c *streamtest.Client) (err error) {
		if err = c.Subscribe("s"); err == nil {
			_, err = c.Chunk()
		}
		return err
	}},
	{"query an offset", "read:s", func(c *streamtest.Client) error {
		if err := c.Call(streamtest.QueryOffset, "name", "s"); err != streamtest.NoOffset {
			return err
		}
		return nil
	}},
	{"query a sequence", "read:s", func(c *streamtest.Client) error { return c.Call(streamtest.QuerySequence, "name", "s") }},
	{"statistics", "read:s", func(c *streamtest.Client) error { return c.Call(streamtest.StreamStats, "s") }},
	{"create", "configure:new", func(c *streamtest.Client) error { return c.Call(streamtest.Create, "new", uint32(0)) }},
	{"delete", "configure:new", func(c *streamtest.Client) error { return c.Call(streamtest.Delete, "new") }},
	{"create a super stream", "configure:x read:x configure:x-0 write:x-0", func(c *streamtest.Client) error {
		return c.Call(streamtest.CreateSuperStream, "x", []string{"x-0"}, []string{"0"}, uint32(0))
	}},
	{"delete a super stream", "configure:x read:x configure:x-0 write:x-0", func(c *streamtest.Client) error {
		return c.Call(streamtest.DeleteSuperStream, "x")
	}},
}

// TestStreamPermissionMatrix runs each operation without each permission that it needs, and then with
// all of them. The permitted run would fail if a refused one had created or deleted anything.
func TestStreamPermissionMatrix(t *testing.T) {
	for _, kind := range matrixKinds() {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			m := newMatrix(t, kind)
			admin := m.createStream()
			defer admin.Close()
			try := func(run func(*streamtest.Client) error, g grants) error {
				c, err := m.user(g).openStream(t, m.entry)
				if err == nil {
					err = run(c)
				}
				_ = c.Close() // the connection is open even if the login was refused
				return err
			}
			for _, op := range streamOperations {
				needs := strings.Fields("vhost " + op.needs)
				for i, lacking := range needs {
					want := map[bool]error{true: streamtest.VHostAccessRefused, false: streamtest.AccessRefused}[i == 0]
					if err := try(op.run, slices.Delete(slices.Clone(needs), i, i+1)); !errors.Is(err, want) {
						t.Errorf("%s without %s: %v, want %v", op.name, lacking, err, want)
					}
				}
				if err := try(op.run, needs); err != nil {
					t.Errorf("%s with %q: %v", op.name, needs, err)
				}
			}
			if err := cmp.Or(admin.Publish("last"), admin.Subscribe("s")); err != nil {
				t.Fatal(err)
			}
			var stored string
			for !strings.Contains(stored, "last") {
				chunk, err := admin.Chunk()
				if stored += chunk; err != nil {
					t.Fatal(err)
				}
			}
			if strings.Count(stored, "added") != 1 {
				t.Errorf("the stream has %q, want only the permitted publish", stored)
			}
		})
	}
}

// TestStoreOffsetNeedsPermission queries the result, because StoreOffset has no response.
func TestStoreOffsetNeedsPermission(t *testing.T) {
	m := newMatrix(t, userKinds[0])
	admin := m.createStream()
	defer admin.Close()
	store := func(name string, g ...string) {
		c := m.user(append(g, "vhost")).mustOpenStream(t, m.entry)
		defer c.Close()
		if err := c.Send(streamtest.StoreOffset, name, "s", uint64(0)); err != nil {
			t.Fatal(err)
		}
		_ = c.Call(streamtest.QueryOffset, name, "s") // any response shows that the node has read StoreOffset
	}
	store("refused", "configure:s")
	store("permitted", "read:s", "write:s")
	testkit.Eventually(t, "the permitted offset is stored", func() bool {
		return admin.Call(streamtest.QueryOffset, "permitted", "s") == nil
	})
	if err := admin.Call(streamtest.QueryOffset, "refused", "s"); err != streamtest.NoOffset {
		t.Errorf("the offset of a user without permission: %v", err)
	}
}

func TestStreamLoginIsRefused(t *testing.T) {
	m := newMatrix(t, userKinds[0])
	m.reset()
	for _, a := range []account{{m.user(grants{"vhost"}).name, "wrong"}, {"unknown", "pw"}} {
		if _, err := a.openStream(t, m.entry); !errors.Is(err, streamtest.AuthenticationFailed) {
			t.Errorf("%v: %v", a, err)
		}
	}
}

// TestStreamAccessEndsWithItsGrant withdraws the access of a connected publisher in every way.
func TestStreamAccessEndsWithItsGrant(t *testing.T) {
	m := newMatrix(t, userKinds[0])
	defer m.createStream().Close()
	for _, c := range []struct{ method, path, body string }{
		{"PUT", "permissions/v/%s", `{"configure": "", "write": "", "read": ".*"}`},
		{"DELETE", "permissions/v/%s", ""},
		{"DELETE", "users/%s", ""},
	} {
		a := m.user(grants{"vhost", "write:s"})
		publisher := a.mustOpenStream(t, m.entry)
		err := cmp.Or(publisher.Call(streamtest.DeclarePublisher, uint8(0), "", "s"), publisher.Publish("before"))
		if err != nil {
			t.Fatal(err)
		}
		administrator.must(t, m.host, c.method, fmt.Sprintf(c.path, a.name), c.body)
		if publisher.Publish("after") == nil {
			t.Errorf("%s %s: a message was still confirmed", c.method, c.path)
		}
		_ = publisher.Close()
	}
}

// TestStreamConnectionFollowsItsToken checks that a connection closes when its token expires, unless the
// client has renewed the token, and that a renewed token's permissions apply.
func TestStreamConnectionFollowsItsToken(t *testing.T) {
	withTokensInVirtualTime(t, func(t *testing.T, m *matrix) {
		admin := m.createStream()
		defer admin.Close()
		short := account{"", m.issuer.token("ann", 5*time.Second, "read:v/s")}
		renewed, narrowed := short.mustOpenStream(t, m.entry), short.mustOpenStream(t, m.entry)
		expiring := short.mustOpenStream(t, m.entry)
		err := cmp.Or(renewed.Authenticate("", m.issuer.token("ann", time.Hour, "read:v/s")), narrowed.Subscribe("s"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := narrowed.Chunk(); err != nil {
			t.Fatal(err)
		}
		_ = narrowed.Authenticate("", m.issuer.token("ann", time.Hour, "read:v/other")) // may close the connection
		if !expiring.AwaitClose() {
			t.Error("the connection with the expired token stays open")
		}
		if err := cmp.Or(renewed.Subscribe("s"), admin.Publish("later")); err != nil {
			t.Errorf("with the renewed token: %v", err)
		}
		if chunk, err := narrowed.Chunk(); err == nil {
			t.Errorf("received %q with a token that does not grant the stream", chunk)
		}
		for _, c := range []*streamtest.Client{renewed, narrowed, expiring} {
			_ = c.Close()
		}
	})
}
