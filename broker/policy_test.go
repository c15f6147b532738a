package broker

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Invalid policies are refused with RabbitMQ's error texts.
func TestPolicyValidation(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Compatibility = "3.10" })
	body := func(definition string) string { return `{"pattern":"^a","definition":` + definition + `}` }
	const mirrors = "ha-mode must be specified to specify ha-params, ha-sync-mode or ha-promote-on-shutdown\n"
	targets := func(name string) string {
		return "apply-to '" + name + "' unrecognised; should be 'queues', 'exchanges' or 'all'\n"
	}
	cases := []struct {
		body, text string // "" means no error
	}{
		{body(`{"alternate-exchange":""}`), ""},
		{body(`{"alternate-exchange":1.5}`), "1.5 is not a valid alternate exchange name\n"},
		{body(`{"dead-letter-exchange":{}}`), "#{} is not a valid dead letter exchange name\n"},
		{body(`{"dead-letter-routing-key":[]}`), "[] is not a valid dead letter routing key\n"},
		{body(`{"dead-letter-strategy":""}`), "<<>> is not a valid dead letter strategy\n"},
		{body(`{"dead-letter-strategy":"at-least-once"}`), ""},
		{body(`{"message-ttl":0}`), ""},
		{body(`{"message-ttl":100000000000000000000}`), ""},
		{body(`{"message-ttl":-1}`), "-1 is not a valid message TTL\n"},
		{body(`{"message-ttl":1.0}`), "1.0 is not a valid message TTL\n"},
		{body(`{"expires":0}`), "0 is not a valid queue expiry\n"},
		{body(`{"max-length":"x"}`), "<<\"x\">> is not a valid maximum length\n"},
		{body(`{"max-length":null}`), "null is not a valid maximum length\n"},
		{body(`{"max-length-bytes":true}`), "true is not a valid maximum length in bytes\n"},
		{body(`{"max-in-memory-length":-1}`), "-1 is not a valid maximum memory in bytes\n"},
		{body(`{"queue-mode":"lazy"}`), ""},
		{body(`{"queue-mode":"x"}`), "<<\"x\">> is not a valid queue-mode value\n"},
		{body(`{"queue-version":3}`), "3 is not a valid queue-version value\n"},
		{body(`{"overflow":2}`), "2 is not a valid overflow value\n"},
		{body(`{"delivery-limit":-1}`), "-1 is not a valid delivery limit\n"},
		{body(`{"max-age":"1Y"}`), ""},
		{body(`{"message-ttl":"30 s","max-length-bytes":"1.5GB"}`), ""},
		{body(`{"message-ttl":"30 secs"}`), "<<\"30 secs\">> is not a valid message TTL; message-ttl must be a number of " +
			"milliseconds, or a duration such as 7d or 1h30m\n"},
		{body(`{"max-age":"5"}`), "<<\"5\">> is not a valid max age\n"},
		{body(`{"max-age":"0h"}`), "<<\"0h\">> is not a valid max age\n"},
		{body(`{"stream-max-segment-size-bytes":3000000000}`), ""},
		{body(`{"stream-max-segment-size-bytes":3000000001}`), "3000000001 is not a valid segment size\n"},
		{body(`{"max-age":"-1h"}`), "<<\"-1h\">> is not a valid max age\n"},
		{body(`{"stream-max-segment-size-bytes":"x"}`), "<<\"x\">> is not a valid segment size\n"},
		{body(`{"queue-leader-locator":"x"}`), "<<\"x\">> is not a valid queue leader locator value\n"},
		{body(`{"queue-master-locator":"x"}`), "<<\"x\">> invalid queue-master-locator value\n"},
		{body(`{"initial-cluster-size":-1}`), "-1 is not a valid cluster size\n"},
		{body(`{"ha-params":1}`), mirrors},
		{body(`{"ha-mode":5}`), "5 is not a valid ha-mode value\n"},
		{body(`{"ha-mode":"all","ha-params":1}`), "ha-mode=\"all\" does not take parameters\n"},
		{body(`{"ha-mode":"exactly"}`), "ha-mode=\"exactly\" takes an integer, none given\n"},
		{body(`{"ha-mode":"exactly","ha-params":0}`), "ha-mode=\"exactly\" takes an integer, 0 given\n"},
		{body(`{"ha-mode":"nodes","ha-params":[]}`), "ha-mode=\"nodes\" list must be non-empty\n"},
		{body(`{"ha-mode":"nodes","ha-params":"x"}`), "ha-mode=\"nodes\" takes a list, <<\"x\">> given\n"},
		{body(`{"ha-mode":"nodes","ha-params":[1]}`), "ha-mode=\"nodes\" takes a list of strings, [1] was not a string\n"},
		{body(`{"ha-mode":"nodes","ha-params":["a"],"ha-sync-mode":"manual","ha-sync-batch-size":5,"ha-promote-on-failure":"always"}`), ""},
		{body(`{"ha-mode":"all","ha-sync-mode":"x"}`), "ha-sync-mode must be \"manual\" or \"automatic\", got <<\"x\">>\n"},
		{body(`{"ha-mode":"all","ha-promote-on-shutdown":1}`), "ha-promote-on-shutdown must be \"always\" or \"when-synced\", got 1\n"},
		{body(`{"ha-mode":"all","ha-sync-batch-size":0}`), "ha-sync-batch-size takes an integer greater than 0, 0 given\n"},
		{body(`{"nosuch":1,"also":"b","max-length":1}`), "[{<<\"also\">>,<<\"b\">>},{<<\"nosuch\">>,1}] are not recognised policy settings\n"},
		{body(`{"nosuch":1,"max-length":"x"}`), "<<\"x\">> is not a valid maximum length\n"},
		{body(`{}`), "no policy provided\n"},
		{body(`[]`), "no policy provided\n"},
		{body(`[1]`), "definition must be a dictionary: [1]\n"},
		{`{"pattern":"(","definition":{"max-length":1},"priority":"h","apply-to":"b"}`, targets("b") +
			"pattern should be regular expression but is invalid: {\"missing )\",1}\npriority should be a number, actually was <<\"h\">>\n"},
		{`{"pattern":5,"definition":{"max-length":1}}`, "pattern should be a binary but was 5\n"},
		{`{"pattern":"","definition":{"max-length":1},"apply-to":"","foo":1}`, targets("")},
		{`{"pattern":"","definition":{"max-length":1},"apply-to":5}`, targets("5")},
		{`{"pattern":"","definition":{"max-length":1},"apply-to":"streams","priority":-3.5}`, ""},
	}
	for _, c := range cases {
		want := c.text
		if want != "" {
			want = "Validation failed\n\n" + want
		}
		p, err := n.Policies.Parse(meta.PolicyName{VHost: "/", Name: "p"}, json.RawMessage(c.body))
		if (err == nil) != (want == "") || err != nil && (err.Error() != want || kindOf(t, err) != Invalid) {
			t.Errorf("%s: %v", c.body, err)
		}
		if err == nil {
			if _, err := n.Policies.Put(t.Context(), p); err != nil {
				t.Errorf("%s: %v", c.body, err)
			}
		}
	}
	operator := meta.PolicyName{Operator: true, VHost: "/", Name: "p"}
	if _, err := n.Policies.Parse(operator, json.RawMessage(body(`{"max-length":1,"dead-letter-exchange":"x"}`))); err == nil ||
		!strings.Contains(err.Error(), "[{<<\"dead-letter-exchange\">>,<<\"x\">>}] are not recognised") {
		t.Error(err)
	}
	for text, want := range map[string]string{`{`: "not_json", `{}`: "[{key_missing,pattern},{key_missing,definition}]", `5`: "not_json"} {
		if _, err := n.Policies.Parse(operator, json.RawMessage(text)); err == nil || err.Error() != want {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// policy sets a policy. A name that begins with "op" selects an operator policy.
func (n *node) policy(name, pattern, applyTo string, priority int64, definition string) {
	n.t.Helper()
	operator := strings.HasPrefix(name, "op")
	_, err := n.Policies.Put(n.t.Context(), meta.Policy{PolicyName: meta.PolicyName{
		Operator: operator, VHost: "/", Name: name,
	},
		Pattern: pattern, ApplyTo: applyTo, Priority: priority, Definition: json.RawMessage(definition)})
	n.must(err)
}

// effective returns "policy|operator policy|effective definition" for the queue or exchange with
// the given name.
func (n *node) effective(name string) string {
	n.t.Helper()
	q, isQueue := n.Views.Queue("/", name)
	x, isExchange := n.Views.Exchange("/", name)
	if isQueue == isExchange {
		n.t.Fatalf("%s: queue %t, exchange %t", name, isQueue, isExchange)
	}
	v := q.PolicyView
	if isExchange {
		v = x.PolicyView
	}
	return v.Policy + "|" + v.Operator + "|" + string(mustJSON(v.Effective))
}

func TestPolicyMatches(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	for _, q := range []string{"q1", "q2", "other"} {
		n.must(c.declare(QueueDeclare{Queue: q, Durable: true}))
	}
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "direct"}))
	check := func(when string, want map[string]string) {
		t.Helper()
		for name, w := range want {
			if got := n.effective(name); got != w {
				t.Errorf("%s: %s has %s, want %s", when, name, got, w)
			}
		}
	}
	n.policy("low", "^(?!other)", "queues", 0, `{"max-length":5}`)
	n.policy("high", "^q1$", "classic_queues", 7, `{"message-ttl":5}`)
	n.policy("all", "", "all", -1, `{"alternate-exchange":"y"}`)
	check("three policies", map[string]string{"q1": `high||{"message-ttl":5}`, "q2": `low||{"max-length":5}`,
		"other": `all||{"alternate-exchange":"y"}`, "x": `all||{"alternate-exchange":"y"}`})
	// Among equal priorities the first name wins, so that the result is the same after a restart.
	n.policy("a", "^q1$", "queues", 7, `{"expires":60000}`)
	n.policy("op1", "^q", "queues", 0, `{"max-length":3,"expires":90000}`)
	check("and an operator's", map[string]string{"q1": `a|op1|{"expires":60000,"max-length":3}`, "q2": `low|op1|{"expires":90000,"max-length":3}`})
	n.restart()
	check("after a restart", map[string]string{"q1": `a|op1|{"expires":60000,"max-length":3}`})
	n.must(n.Policies.Delete(t.Context(), meta.PolicyName{VHost: "/", Name: "a"}))
	n.must(n.Policies.Delete(t.Context(), meta.PolicyName{Operator: true, VHost: "/", Name: "op1"}))
	check("deleted", map[string]string{"q1": `high||{"message-ttl":5}`, "q2": `low||{"max-length":5}`})
	// A key for another queue type excludes the whole policy from a queue. Exchanges accept any
	// key.
	n.policy("high", "", "all", 7, `{"message-ttl":5,"delivery-limit":3}`)
	n.policy("wrong", "", "streams", 8, `{"max-length-bytes":5}`)
	check("not classic", map[string]string{"q1": `low||{"max-length":5}`, "other": `all||{"alternate-exchange":"y"}`})
}

// The lowest of the limits from the argument, the policy and the operator policy applies, and a
// negative value means no limit. The compatibility level's default applies to queues without any of
// them. A classic queue accepts a policy with a limit only if that policy also sets delayed retry.
func TestDeliveryLimits(t *testing.T) {
	limit := func(n int32) message.Table {
		return message.Table{{Name: "x-queue-type", Value: "quorum"}, {Name: "x-delivery-limit", Value: n}}
	}
	quorum := limit(0)[:1]
	for _, c := range []struct {
		name             string
		arguments        message.Table
		policy, operator string
		want             int // deliveries; 30 means no limit
	}{
		{"the level's default", quorum, `{"expires":60000}`, `{"max-length":9}`, 21},
		{"policy above the level's default", quorum, `{"delivery-limit":24}`, `{"max-length":9}`, 25},
		{"none by policy", quorum, `{"delivery-limit":-1}`, `{"max-length":9}`, 30},
		{"none by argument, one by policy", limit(-1), `{"delivery-limit":2}`, `{"max-length":9}`, 3},
		{"one by argument, none by policy", limit(3), `{"delivery-limit":-1}`, `{"max-length":9}`, 4},
		{"none by policy, one by operator", quorum, `{"delivery-limit":-1}`, `{"delivery-limit":2}`, 3},
		{"operator lower", limit(9), `{"delivery-limit":8}`, `{"delivery-limit":1}`, 2},
		{"classic without retries", nil, `{"delivery-limit":2}`, `{"max-length":9}`, 30},
		{"classic with retries", nil, `{"delivery-limit":2,"delayed-retry-min":1,"delayed-retry-type":"returned"}`, `{"max-length":9}`, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newNode(t, func(o *Options) { o.Compatibility = "4.3" })
			s := n.client("guest", "/")
			n.must(s.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: c.arguments}))
			n.policy("p", "", "", 0, c.policy)
			n.policy("op", "", "", 0, c.operator)
			n.must(publishTo(s.NewPublisher(1, nil), "", "q"))
			if got := countRejections(n.vhosts["/"].queues["q"].Queue, 30); got != c.want {
				t.Errorf("%d deliveries, want %d", got, c.want)
			}
		})
	}
}

// countRejections gets and requeues a message until it is removed, up to limit times. It returns
// the number of deliveries.
func countRejections(q *queue.Queue, limit int) (n int) {
	g := q.NewGetter()
	defer g.Release()
	for got := true; got && n < limit; {
		q.Get(g, false, func(_ queue.Delivery, _ int, ok bool) { got = ok })
		if got {
			n++
			batch := queue.NewBatch()
			batch.Reject(g, uint64(n), uint64(n))
			batch.Commit(nil)
		}
	}
	return n
}

// When an argument and a policy set the same key, the lower number applies. For other values the
// argument applies.
func TestPolicyAndArgument(t *testing.T) {
	cases := []struct {
		name             string
		arguments        message.Table
		policy, operator string
		ttl, expires     time.Duration // in milliseconds; a ttl of -1 means none
		exchange, key    string
	}{
		{"nothing", nil, ``, ``, -1, 0, "-", "-"},
		{"policy alone", nil, `{"message-ttl":5,"expires":60000,"dead-letter-exchange":"x","dead-letter-routing-key":"k"}`, ``, 5, 60000, "x", "k"},
		{"lower argument", message.Table{{Name: "x-message-ttl", Value: int32(3)}, {Name: "x-expires", Value: int32(50000)}},
			`{"message-ttl":5,"expires":60000}`, ``, 3, 50000, "-", "-"},
		{"lower policy", message.Table{{Name: "x-message-ttl", Value: int32(9)}, {Name: "x-expires", Value: int32(70000)}},
			`{"message-ttl":5,"expires":60000}`, ``, 5, 60000, "-", "-"},
		{"zero is lower", message.Table{{Name: "x-message-ttl", Value: int32(9)}}, `{"message-ttl":0}`, ``, 0, 0, "-", "-"},
		{"operator lower", nil, `{"message-ttl":9}`, `{"message-ttl":5,"expires":60000}`, 5, 60000, "-", "-"},
		{"operator higher", nil, `{"message-ttl":5}`, `{"message-ttl":9}`, 5, 0, "-", "-"},
		{"string argument wins", message.Table{{Name: "x-dead-letter-exchange", Value: ""}},
			`{"dead-letter-exchange":"x","dead-letter-routing-key":"k"}`, ``, -1, 0, "", "k"},
		{"beyond ten years", nil, `{"message-ttl":999999999999999999}`, ``, 315360000000, 0, "-", "-"},
	}
	text := func(s *string) string {
		if s == nil {
			return "-"
		}
		return *s
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			n := newNode(t)
			s := n.client("guest", "/")
			n.must(s.declare(QueueDeclare{Queue: "before", Durable: true, Arguments: c.arguments}))
			if c.policy != "" {
				n.policy("p", "", "", 0, c.policy)
			}
			if c.operator != "" {
				n.policy("op", "", "", 0, c.operator)
			}
			n.must(s.declare(QueueDeclare{Queue: "after", Durable: true, Arguments: c.arguments}))
			check := func(queue string) {
				t.Helper()
				set := n.vhosts["/"].queues[queue].Settings()
				if !set.HasTTL {
					set.TTL = -time.Millisecond
				}
				if set.TTL != c.ttl*time.Millisecond || set.Expires != c.expires*time.Millisecond ||
					text(set.DeadLetterExchange) != c.exchange || text(set.DeadLetterRoutingKey) != c.key {
					t.Errorf("%s: %+v %s %s", queue, set, text(set.DeadLetterExchange), text(set.DeadLetterRoutingKey))
				}
			}
			check("before")
			check("after")
			n.restart()
			check("before")
			for _, operator := range []bool{false, true} {
				for _, p := range n.Policies.List(operator) {
					n.must(n.Policies.Delete(t.Context(), p.PolicyName))
				}
			}
			q := n.vhosts["/"].queues["after"]
			if q.Settings() != q.Options().Arguments.Settings {
				t.Error("a deleted policy still applies:", q.Settings())
			}
		})
	}
}

// A change of an unrelated policy leaves a queue untouched, so its expiry timer does not restart.
func TestPolicyChangeLeavesOtherQueues(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	n.must(c.declare(QueueDeclare{Queue: "r"}))
	n.policy("p", "", "queues", 0, `{"message-ttl":5}`)
	v := n.vhosts["/"]
	before := v.queues["q"].applied
	if before == nil || before != v.queues["r"].applied {
		t.Fatal("queues with the same policy do not share its applied form")
	}
	n.policy("other", "^r", "queues", 1, `{"message-ttl":6}`)
	if v.queues["q"].applied != before || v.queues["r"].applied == before {
		t.Fatal("the wrong queue changed")
	}
	n.policy("p", "", "queues", 0, `{"message-ttl":7}`)
	if v.queues["q"].applied == before || len(v.policies.applied.byPolicy[nil]) != 2 ||
		v.policies.applied.byPolicy[before.policy] != nil {
		t.Fatal("a changed policy was not applied, or the old one is kept", v.policies.applied)
	}
}

func TestPolicyAlternateExchange(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	for _, x := range []string{"ae", "ae2"} {
		n.must(c.declareExchange(ExchangeDeclare{Exchange: x, Type: "fanout"}))
		n.must(c.declare(QueueDeclare{Queue: x}))
		n.must(c.bind(x, x, ""))
	}
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "direct"}))
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "x2", Type: "direct", Arguments: message.Table{{Name: "alternate-exchange", Value: "ae2"}}}))
	p := c.NewPublisher(1, nil)
	counts := func() [2]int {
		a, _, _ := n.vhosts["/"].queues["ae"].Counts()
		b, _, _ := n.vhosts["/"].queues["ae2"].Counts()
		return [2]int{a, b}
	}
	for _, step := range []struct {
		do   func()
		want [2]int
	}{
		{func() {}, [2]int{0, 1}},
		{func() { n.policy("p", "^x", "exchanges", 0, `{"alternate-exchange":"ae"}`) }, [2]int{1, 2}},
		{func() { n.must(n.Policies.Delete(t.Context(), meta.PolicyName{VHost: "/", Name: "p"})) }, [2]int{1, 3}},
	} {
		step.do()
		n.must(publishTo(p, "x", "k"))
		n.must(publishTo(p, "x2", "k"))
		if got := counts(); got != step.want {
			t.Fatalf("%v, want %v", got, step.want)
		}
	}
}

// The policy keys that are Leveret extensions apply to existing queues. Arguments take precedence
// over them.
func TestPolicyExtensionKeys(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	n.must(c.declare(QueueDeclare{Queue: "qa", Durable: true, Arguments: message.Table{
		{Name: "x-delayed-retry-min", Value: int32(7)}, {Name: "x-delayed-retry-type", Value: "failed"}, {Name: "x-expire-anywhere", Value: true}}}))
	n.policy("p", "^q", "queues", 0, `{"delayed-retry-type":"returned","delayed-retry-min":5,"delayed-retry-max":50,"delayed-retry-multiplier":2,
		"delayed-retry-jitter":10,"expire-anywhere":true,"message-deduplication":true,"consumer-timeout":9}`)
	want := queue.DelayedRetry{
		Type: "returned", Min: 5 * time.Millisecond, Max: 50 * time.Millisecond, Multiplier: 2, Jitter: 10,
	}
	for name, min := range map[string]time.Duration{"q": 5, "qa": 7} {
		q, err := c.Queue(name, Read)
		n.must(err)
		s := q.Settings()
		if want.Min = min * time.Millisecond; name == "qa" {
			want.Type = "failed"
		} else {
			want.Type = "returned"
		}
		if s.Retry != want || !s.ExpireAnywhere || !s.Dedup.Enabled || s.ConsumerTimeout == nil ||
			*s.ConsumerTimeout != 9*time.Millisecond {
			t.Errorf("%s has %+v", name, s)
		}
	}
}

// An argument that is explicitly false also takes precedence over a policy.
func TestFalseArgumentOverridesPolicy(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: message.Table{
		{Name: "x-expire-anywhere", Value: false}, {Name: "x-message-deduplication", Value: false}}}))
	n.policy("p", "", "queues", 0, `{"expire-anywhere":true,"message-deduplication":true}`)
	if s := n.vhosts["/"].queues["q"].Settings(); s.ExpireAnywhere || s.Dedup.Enabled {
		t.Errorf("%+v", s)
	}
}

// As in later RabbitMQ versions, an operator policy can set overflow. The effective definition
// shows it.
func TestOperatorOverflow(t *testing.T) {
	n := newNode(t)
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true}))
	n.policy("p", "", "queues", 0, `{"max-length":9,"overflow":"drop-head"}`)
	n.policy("op", "", "queues", 0, `{"max-length":5,"overflow":"reject-publish"}`)
	if s := n.vhosts["/"].queues["q"].Settings(); s.Overflow != "reject-publish" || *s.MaxLength != 5 {
		t.Errorf("%+v", s)
	}
	if got, want := n.effective("q"), `p|op|{"max-length":5,"overflow":"reject-publish"}`; got != want {
		t.Error(got)
	}
}

// RabbitMQ 4 has no mirrored classic queues. At that level, setting a policy with ha- keys is
// refused, and an import drops these keys with a warning.
func TestMirroringKeysByCompatibilityLevel(t *testing.T) {
	mirrored := json.RawMessage(`{"pattern":"^a","definition":{"ha-mode":"all"}}`)
	old := newNode(t)
	if _, err := old.Policies.Parse(meta.PolicyName{VHost: "/", Name: "p"}, mirrored); err != nil {
		t.Error("at level 3.13:", err)
	}
	n := newNode(t, func(o *Options) { o.Compatibility = "4.3" })
	const want = "Validation failed\n\n[{<<\"ha-mode\">>,<<\"all\">>}] are not recognised policy settings\n"
	if _, err := n.Policies.Parse(meta.PolicyName{VHost: "/", Name: "p"}, mirrored); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	r, err := n.Import(t.Context(), json.RawMessage(`{"policies":[
		{"vhost":"/","name":"gone","pattern":"^a","definition":{"ha-mode":"all"}},
		{"vhost":"/","name":"part","pattern":"^b","definition":{"ha-mode":"all","max-length":5}}]}`))
	n.must(err)
	if all := n.Policies.List(false); len(all) != 1 || all[0].Name != "part" || string(all[0].Definition) != `{"max-length":5}` {
		t.Errorf("policies %+v", all)
	}
	if len(r.Warnings) != 2 {
		t.Errorf("warnings %+v", r.Warnings)
	}
}

// A change visits only the names with the prefix that its old and new patterns share.
func TestChangedPatternReachesOldAndNewMatches(t *testing.T) {
	n := newNode(t)
	c, names := n.client("guest", "/"), []string{"ab", "ac", "b"}
	for _, name := range names {
		n.must(c.declare(QueueDeclare{Queue: name}))
	}
	for _, step := range [][2]string{{"^ab", "ab "}, {"^ac", "ac "}, {"^b", "b "}, {"b$", "ab b "}, {"^a", "ab ac "}} {
		n.policy("p", step[0], "queues", 0, `{"message-ttl":5}`)
		got := ""
		for _, name := range names {
			if n.vhosts["/"].queues[name].applied != nil {
				got += name + " "
			}
		}
		if got != step[1] {
			t.Errorf("%s applies to %q, want %q", step[0], got, step[1])
		}
	}
}

func TestPolicyReachesNamesThatChangedSinceTheLastPolicy(t *testing.T) {
	n := newNode(t)
	c := &script{n.client("guest", "/"), n}
	c.run("a1 a2=fanout")
	n.policy("first", "^z", "all", 0, `{"message-ttl":5}`)
	c.run("!a1 !a2=fanout a3 a4=fanout")
	n.policy("second", "^a", "all", 0, `{"message-ttl":5}`)
	if v := n.vhosts["/"]; v.queues["a3"].applied == nil || v.exchanges["a4"].applied == nil {
		t.Error("the policy has missed a new queue or exchange")
	}
	// Other nodes apply the deletion of a virtual host's policies after they have emptied it.
	v := n.vhosts["/"]
	n.must(n.VHosts.Delete(t.Context(), "/"))
	if len(withPrefix(v.exchanges, &v.exchangeNames, "a"))+len(withPrefix(v.queues, &v.queueNames, "a")) > 0 {
		t.Error("the index has names of a deleted virtual host")
	}
}
