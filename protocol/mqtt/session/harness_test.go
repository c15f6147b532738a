package session

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// node is an in-memory broker in a synctest bubble.
type node struct {
	*broker.Broker
	t       *testing.T
	store   *brokertest.MemoryMeta
	cluster broker.Cluster // usually nil
}

func withNode(t *testing.T, test func(t *testing.T, n *node)) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{t: t, store: new(brokertest.MemoryMeta)}
		n.start()
		defer func() { n.Close() }()
		test(t, n)
	})
}

func (n *node) start() {
	n.Broker = brokertest.Open(n.t, broker.Options{Meta: n.store, Cluster: n.cluster})
}

// restart also stands for a crash, because it closes no session.
func (n *node) restart() {
	n.Close()
	n.start()
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) define(definitions string) {
	n.t.Helper()
	_, err := n.Import(n.t.Context(), []byte(definitions))
	n.must(err)
}

// addUser creates the user "limited". topics is its pattern for reading from amq.topic.
func (n *node) addUser(configure, write, read, topics string) {
	n.t.Helper()
	n.define(fmt.Sprintf(`{"users": [{"name": "limited", "password": "limited", "tags": []}],
		"permissions": [{"user": "limited", "vhost": "/", "configure": %q, "write": %q, "read": %q}],
		"topic_permissions": [{"user": "limited", "vhost": "/", "exchange": "amq.topic", "write": "", "read": %q}]}`,
		configure, write, read, topics))
}

// advance lets time pass, and waits for its effects.
func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// client is an open session.
type client struct {
	*Session
	n       *node
	present bool
}

// tryOpen opens a session, by default of the client ID "c". Every user's password is its name.
func (n *node) tryOpen(user string, o Options) (*client, error) {
	n.t.Helper()
	u, err := n.Auth.Login(n.t.Context(), broker.LoginAttempt{User: user, Password: user, Loopback: true})
	n.must(err)
	bs, err := n.OpenSession(broker.SessionOptions{User: u, VHost: "/"})
	n.must(err)
	if o.ClientID == "" {
		o.ClientID = "c"
	}
	if o.Exchange == "" {
		o.Exchange = "amq.topic"
	}
	s, present, err := Open(n.t.Context(), bs, o)
	return &client{s, n, present}, err
}

func (n *node) open(o Options) *client {
	n.t.Helper()
	c, err := n.tryOpen("guest", o)
	n.must(err)
	return c
}

func (c *client) close() {
	c.Close(c.n.t.Context())
	c.bs.Close()
}

// subscribe adds subscriptions that must be accepted. It returns c.
func (c *client) subscribe(subs ...wire.Subscription) *client {
	c.n.t.Helper()
	for _, r := range c.Subscribe(c.n.t.Context(), subs) {
		c.n.must(r.Err)
	}
	return c
}

func (c *client) unsubscribe(filter string) {
	c.n.t.Helper()
	c.n.must(c.Unsubscribe(c.n.t.Context(), []string{filter})[0].Err)
}

func sub(filter string, qos byte) wire.Subscription {
	return wire.Subscription{Filter: filter, QoS: qos}
}

func (c *client) expectSubscriptions(want ...wire.Subscription) {
	c.n.t.Helper()
	var got []wire.Subscription
	for _, s := range c.Subscriptions() {
		got = append(got, s.Subscription)
	}
	if !slices.Equal(got, want) {
		c.n.t.Errorf("got the subscriptions %+v, want %+v", got, want)
	}
}

// expectQueues checks all queues, sorted by name. Each is described by its name without prefix and hash, its type
// unless that is classic, "exclusive", its x-expires, and its binding keys.
func (n *node) expectQueues(want ...string) {
	n.t.Helper()
	var got []string
	for _, ref := range n.Views.QueueRefs(func(string) bool { return true }) {
		var q broker.QueueView
		ref.View(&q)
		name := strings.TrimPrefix(q.Name, queuePrefix)
		if group, shared := strings.CutPrefix(name, sharedPrefix); shared {
			name = "group " + group[:len(group)-1-2*hashBytes]
		}
		words := []string{name}
		if frontend.ListedType(&q) != "classic" {
			words = append(words, frontend.ListedType(&q))
		}
		if q.Exclusive {
			words = append(words, "exclusive")
		}
		if v, ok := q.Arguments.Get("x-expires"); ok {
			words = append(words, fmt.Sprint(v, "ms"))
		}
		var keys []string
		for _, bd := range n.Views.BindingsTo(meta.Name{VHost: "/", Name: q.Name}, false) {
			if bd.Source != "" {
				keys = append(keys, bd.Key)
			}
		}
		slices.Sort(keys)
		got = append(got, fmt.Sprint(strings.Join(words, " "), " ", keys))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		n.t.Errorf("got the queues %q, want %q", got, want)
	}
}

// describeError returns the code of an error, or "ok".
func describeError(err error) string {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return fmt.Sprintf("%#x", byte(e.Code))
	}
	if e, ok := errors.AsType[*message.Error](err); ok {
		return fmt.Sprint(int(e.Code))
	}
	if err == nil {
		return "ok"
	}
	return err.Error()
}

// expectResults checks results, each described by its error and by "+" if the subscription existed.
func expectResults(t *testing.T, results []Result, want string) {
	t.Helper()
	var got []string
	for _, r := range results {
		got = append(got, describeError(r.Err)+map[bool]string{true: "+"}[r.Existed])
	}
	if strings.Join(got, " ") != want {
		t.Errorf("got the results %v, want %s", got, want)
	}
}
