package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

func TestClientIDInTopicPermissions(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	user, err := n.Auth.PeerAuthenticatedUser("u")
	n.must(err)
	permit := func(pattern string) {
		_, err := n.Users.PutTopicPermission(t.Context(),
			meta.TopicPermission{User: "u", VHost: "v", Exchange: "amq.topic", Write: pattern, Read: "^shared$"})
		n.must(err)
	}
	sessions := map[string]*Session{} // reused, so that each must notice the changed pattern
	for _, c := range []struct{ pattern, id, allowed, refused string }{
		{`^{username}\.{client_id}$`, "a", "u.a", "u.b"},
		{`^{username}\.{client_id}$`, "b", "u.b", "u.a"},
		{`^{username}\.{client_id}$`, "", "u.{client_id}", "u."},
		{`^x\.{client_id}$`, "a", "x.a", "u.a"},
		{`^{client_id}$`, ".*", ".*", "a"},
		{`^{client_id}$`, "a|b", "a|b", "a"},
		{`^{client_id}$`, `(é\`, `(é\`, "é"},
		{`^{client_id}$`, "{username}", "{username}", "u"},
		{`^[{client_id}]$`, "a-z", "-", "b"},
		{`(?x) ^ {client_id} $`, "a #", "a #", "a"},
		{`^(?!x){client_id}$`, "a.b_1", "a.b_1", "axb_1"},
	} {
		permit(c.pattern)
		s := sessions[c.id]
		if s == nil {
			s, err = n.OpenSession(SessionOptions{User: user, VHost: "v", ClientID: c.id})
			n.must(err)
			defer s.Close()
			sessions[c.id] = s
		}
		for key, want := range map[string]bool{c.allowed: true, c.refused: false} {
			err := publishTo(s.NewPublisher(1, nil), "amq.topic", key)
			inChain := n.Users.HasPermission("u", AccessRequest{VHost: "v", Kind: "topic", Name: "amq.topic",
				Permission: "write", Key: key, ClientID: c.id})
			if (err == nil) != want || inChain != want {
				t.Errorf("%+v, key %q: error %v, allowed in a chain of backends: %v", c, key, err, inChain)
			}
		}
		if s.checkRoutingKey(Read, "amq.topic", "shared") != nil || s.checkRoutingKey(Read, "amq.topic", "a") == nil {
			t.Errorf("%+v: the read pattern has changed", c)
		}
	}
}
