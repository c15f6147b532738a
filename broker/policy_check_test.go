package broker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// slowPattern backtracks exponentially on slowName.
const (
	slowPattern = `^(?!amq\.)([a-z]+[.-]?)+-dlq$`
	slowName    = "service.orders.incoming.europe.000001"
)

func slowPolicy(operator bool) meta.Policy {
	return meta.Policy{PolicyName: meta.PolicyName{
		VHost: "/", Name: "slow", Operator: operator,
	}, Pattern: slowPattern, ApplyTo: "queues",
		Definition: json.RawMessage(`{"max-length":5}`)}
}

// A policy whose pattern times out is refused. The error names the queue, and nothing changes.
func TestSlowPolicyIsRefused(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: slowName, Durable: true}))
	definitions := json.RawMessage(fmt.Sprintf(`{"policies":[{"vhost":"/","name":"slow","pattern":%q,"definition":{"max-length":5}}],
		"queues":[{"vhost":"/","name":"other","durable":true}]}`, slowPattern))
	for name, put := range map[string]func() error{
		"policy":          func() error { _, err := n.Policies.Put(t.Context(), slowPolicy(false)); return err },
		"operator policy": func() error { _, err := n.Policies.Put(t.Context(), slowPolicy(true)); return err },
		"import":          func() error { _, err := n.Import(t.Context(), definitions); return err },
	} {
		err := put()
		if kindOf(t, err) != Invalid || !strings.Contains(err.Error(), "takes too long to match the name of queue '"+slowName+"'") {
			t.Errorf("%s: %v", name, err)
		}
		if len(n.meta.Policies) > 0 || n.meta.Queues[meta.Name{VHost: "/", Name: "other"}] != nil {
			t.Errorf("%s: the refused change created definitions", name)
		}
	}
	fast := slowPolicy(false)
	fast.Pattern = `^(?!amq\.).*`
	if _, err := n.Policies.Put(t.Context(), fast); err != nil {
		t.Fatal(err)
	}
	if q, _ := n.Views.Queue("/", slowName); q.Policy != "slow" {
		t.Errorf("policy %q applies", q.Policy)
	}
}

// Earlier builds stored policies with slow patterns. Startup disables such a policy and keeps its
// definition.
func TestStartupDisablesSlowPolicy(t *testing.T) {
	var log bytes.Buffer
	n := newNode(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: slowName, Durable: true}))
	n.policy("good", "", "queues", -1, `{"max-length":7}`)
	n.Close()
	def := slowPolicy(false)
	n.must(n.store.Commit(meta.New().PutPolicy(&def)))
	log.Reset()
	n.open()
	if got := log.String(); !strings.Contains(got, "policy disabled") || !strings.Contains(got, "policy=slow") ||
		!strings.Contains(got, slowName) {
		t.Errorf("unexpected log: %q", got)
	}
	if q, _ := n.Views.Queue("/", slowName); q.Policy != "good" {
		t.Errorf("policy %q applies, want the other one", q.Policy)
	}
	if _, err := n.Policies.Get(def.PolicyName); err != nil {
		t.Errorf("the definition was deleted: %v", err)
	}
}

// An accepted policy times out on the name of a new queue. The declare succeeds, and the log
// reports that the policy was not applied.
func TestPolicyTimeoutOnNewQueueIsLogged(t *testing.T) {
	var log bytes.Buffer
	n := newNode(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	_, err := n.Policies.Put(t.Context(), slowPolicy(false))
	n.must(err)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "my-dlq"}))
	n.must(c.declare(QueueDeclare{Queue: slowName}))
	for name, want := range map[string]string{"my-dlq": "slow", slowName: ""} {
		if q, _ := n.Views.Queue("/", name); q.Policy != want {
			t.Errorf("%s: policy %q, want %q", name, q.Policy, want)
		}
	}
	if got := strings.Count(log.String(), "policy not applied"); got != 1 {
		t.Errorf("logged %d times, want once: the pattern must not be tried again under the lock", got)
	}
}

// A pattern has one time budget for all virtual hosts. Otherwise a startup with the same slow
// pattern in hundreds of them would take minutes.
func TestPatternBudgetSpansVHosts(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Clock = autoAdvanceClock{testkit.NewManualClock(clockStart), time.Second} })
	checker := n.Policies.newPolicyCostChecker()
	checker.extraTargets = func(string) []policyTarget { return []policyTarget{{"my-dlq", "classic_queues"}} }
	def := slowPolicy(false)
	var refused []string
	for _, def.VHost = range []string{"a", "b", "c"} {
		if checker.check(&def) != nil {
			refused = append(refused, def.VHost)
		}
	}
	if !slices.Equal(refused, []string{"c"}) {
		t.Errorf("refused in %q", refused)
	}
}

// Access is refused when a permission pattern times out on a name, and the log gives the reason.
func TestPermissionTimeoutIsLogged(t *testing.T) {
	var log bytes.Buffer
	n := newNode(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	n.user("u", "/")
	_, err := n.Users.PutPermission(t.Context(), meta.Permission{
		User: "u", VHost: "/", Configure: slowPattern, Write: ".*", Read: ".*",
	})
	n.must(err)
	_, err = n.Users.PutTopicPermission(t.Context(), meta.TopicPermission{
		User: "u", VHost: "/", Exchange: "amq.topic", Write: slowPattern,
	})
	n.must(err)
	c := n.client("u", "/")
	n.must(c.declare(QueueDeclare{Queue: "my-dlq"}))
	expectAMQPError(t, c.declare(QueueDeclare{Queue: slowName}), message.AccessRefused, "configure access to queue '"+slowName+"' in vhost '/' refused for user 'u'")
	expectAMQPError(t, publishTo(c.NewPublisher(1, nil), "amq.topic", slowName), message.AccessRefused, "write access to topic '"+slowName+"' in exchange 'amq.topic' in vhost '/' refused for user 'u'")
	if got := strings.Count(log.String(), "permission pattern timed out"); got != 2 || !strings.Contains(log.String(), "user=u name="+slowName) {
		t.Errorf("unexpected log: %s", log.String())
	}
}

// A policy is decoded and encoded again, with the values of its unknown keys.
func TestHugeNumbersCanBeEncodedAgain(t *testing.T) {
	v, _ := decodeJSON([]byte(`[1e999,-1e999]`))
	if got := string(mustJSON(v)); got != "[1.7976931348623157e+308,-1.7976931348623157e+308]" {
		t.Error(got)
	}
}
