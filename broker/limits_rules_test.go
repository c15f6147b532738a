package broker

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// The password rules apply wherever a password is set, but not to a password hash.
func TestPasswordRules(t *testing.T) {
	n := newNode(t, func(o *Options) {
		o.Rules = Rules{PasswordLength: 8, PasswordPattern: `^(?=.*\d)`}
		o.FirstBoot.Users = []FirstUser{{Name: "guest", Password: "guest123"}}
	})
	weak := func(err error, text string) {
		t.Helper()
		var e *Error
		if !errors.As(err, &e) || e.Code != "credential_validation_failed" || e.Text != text {
			t.Errorf("%v, want %s", err, text)
		}
	}
	put := func(name string, password, hash *string) error {
		_, err := n.Users.Put(t.Context(), UserOptions{Name: name, Password: password, PasswordHash: hash})
		return err
	}
	short, plain, good, none := "a2", "abcdefgh", "abcdefg8", ""
	const tooShort, noDigit = "minimum required password length is 8", "provided password does not match the validator regular expression"
	weak(put("u", &short, nil), tooShort)
	weak(put("u", &plain, nil), noDigit)
	weak(put("u", nil, nil), tooShort) // a new user without a password
	n.must(put("u", &good, nil))
	weak(put("u", &short, nil), tooShort)
	n.must(put("u", nil, nil)) // clears the password
	n.must(put("v", nil, &none))
	_, err := n.Import(t.Context(), json.RawMessage(`{"users":[{"name":"w","password":"a2","tags":""}]}`))
	weak(err, tooShort)
	for _, o := range []Options{
		{FirstBoot: FirstBoot{Users: []FirstUser{{Name: "first", Password: short}}}},
		{VHosts: VHostDefaults{Users: []VHostUser{{FirstUser: FirstUser{Name: "first", Password: short}}}}},
	} {
		o.Meta = &memoryMeta{kv: map[string][]byte{}}
		o.Rules, o.Rand, o.Clock, o.Logger = n.opt.Rules, n.opt.Rand, n.opt.Clock, n.opt.Logger
		b, err := Open(o)
		if weak(err, tooShort); b != nil {
			b.Close()
		}
	}
}

// Existing queues of a forbidden type keep working, and new queues and exchanges of that type are
// refused.
func TestForbiddenTypes(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	stream := QueueDeclare{Queue: "old", Durable: true, Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}}
	n.must(c.declare(stream))
	n.opt.Rules.Types = []string{"classic", "stream", "x-local-random"}
	n.restart()
	c = n.client("guest", "/")
	n.must(c.declare(stream))
	stream.Queue = "new"
	expectAMQPError(t, c.declare(stream), message.InternalError, "Cannot declare a queue 'queue 'new' in vhost '/'' of type 'rabbit_stream_queue' "+
		"on node 'leveret@test': the corresponding feature flag is disabled")
	expectAMQPError(t, c.declare(QueueDeclare{Queue: "c"}), message.InternalError, "Cannot declare a queue 'queue 'c' in vhost '/'' of type "+
		"'rabbit_classic_queue' on node 'leveret@test': the corresponding feature flag is disabled")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: message.Table{{Name: "x-queue-type", Value: "quorum"}}}))
	c.DeclareExchange(&ExchangeDeclare{Exchange: "x", Type: "x-local-random"}, func(err error) {
		expectAMQPError(t, err, message.PreconditionFailed, "x-local-random exchange is disabled by configuration")
	})
	kind := "stream"
	if _, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "v", DefaultQueueType: &kind}); err == nil {
		t.Error("a forbidden default queue type was accepted")
	}
	r, err := n.Import(t.Context(), json.RawMessage(`{"queues":[{"name":"new","vhost":"/","durable":true,"auto_delete":false,"arguments":{"x-queue-type":"stream"}}],
		"exchanges":[{"name":"x","vhost":"/","type":"x-local-random","durable":true,"auto_delete":false,"internal":false,"arguments":{}}]}`))
	n.must(err)
	if len(r.Warnings) != 2 || n.vhosts["/"].queues["new"] != nil || n.vhosts["/"].exchanges["x"] != nil {
		t.Error(r.Warnings)
	}
}

// The limits on parameters refuse new ones, and still allow updates.
func TestParameterLimits(t *testing.T) {
	n := newNode(t, func(o *Options) {
		o.Rules.Parameters = map[string]int{"policy": 1, "operator_policy": 0, "shovel": 1, "vhost-limits": 0}
	})
	put := func(operator bool, name string) error {
		p := meta.Policy{
			PolicyName: meta.PolicyName{
				VHost: "/", Operator: operator, Name: name,
			}, Pattern: name, Definition: json.RawMessage(`{"expires":1}`),
		}
		_, err := n.Policies.Put(t.Context(), p)
		return err
	}
	shovel := func(name string) error {
		_, err := n.Import(t.Context(), json.RawMessage(`{"parameters":[{"component":"shovel","vhost":"/","name":"`+name+`","value":{}}]}`))
		return err
	}
	full := func(component string, limit string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "Validation failed\n\ncomponent "+component+" is limited to "+limit+"\n") {
			t.Errorf("%s: %v", component, err)
		}
	}
	n.must(put(false, "a"))
	n.must(put(false, "a"))
	full("policy", "1", put(false, "b"))
	full("operator_policy", "0", put(true, "a"))
	n.must(shovel("a"))
	full("shovel", "1", shovel("b"))
	full("vhost-limits", "0", n.VHosts.SetLimit(t.Context(), "/", "max-queues", json.RawMessage("5")))
	n.must(n.Policies.Delete(t.Context(), meta.PolicyName{VHost: "/", Name: "a"}))
	_, err := n.Import(t.Context(), json.RawMessage(`{"policies":[{"vhost":"/","name":"a","pattern":"","definition":{"expires":1}},{"vhost":"/","name":"b","pattern":"","definition":{"expires":1}}]}`))
	full("policy", "1", err)
}
