package broker

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// prune plans and runs an import that prunes, and returns what the plan has pruned.
func (n *node) prune(vhost, text string) string {
	n.t.Helper()
	ctx, before := WithActor(n.t.Context(), "ann"), exported(n.t, n.Export())
	p, err := n.PlanPruning(ctx, vhost, json.RawMessage(text))
	n.must(err)
	if p.PruneRefused != "" || exported(n.t, n.Export()) != before {
		n.t.Fatalf("the plan was refused, or has changed something: %s", p.PruneRefused)
	}
	r, err := n.ImportWith(ctx, json.RawMessage(text), ImportOptions{VHost: vhost, Removals: p.Removals})
	n.must(err)
	again, err := n.PlanPruning(ctx, vhost, json.RawMessage(text))
	n.must(err)
	if r.Pruned != len(p.Pruned) || len(again.New)+len(again.Changed)+len(again.Pruned) > 0 {
		n.t.Errorf("pruned %d of %d, and left %+v", r.Pruned, len(p.Pruned), again)
	}
	return strings.Join(formatItems(p.Pruned), "; ")
}

func (n *node) importText(vhost, text string) {
	n.t.Helper()
	r, err := n.ImportWith(n.t.Context(), json.RawMessage(text), ImportOptions{VHost: vhost})
	if n.must(err); r.CountSkipped() > 0 {
		n.t.Fatal(r.Warnings)
	}
}

func bindingText(source, kind, dest, key string) string {
	return fmt.Sprintf(`{"vhost":"/","source":%q,"destination_type":%q,"destination":%q,"routing_key":%q}`,
		source, kind, dest, key)
}

func TestPruningIsLimitedToTheFile(t *testing.T) {
	const q, x = `"queues":[{"vhost":"/","name":"q","durable":true}]`, `"exchanges":[{"vhost":"/","name":"x","type":"direct"}]`
	const policy = `{"name":"p","pattern":"^q","definition":{"max-length":5}}`
	for _, c := range []struct{ vhost, text, want string }{
		{"", `{` + q + `,` + x + `}`, ""},
		{"", `{` + q + `,` + x + `,"policies":null,"parameters":null,"bindings":null}`, ""},
		{"", `{` + q + `,"policies":[]}`, "policy //p ^q"},
		{"", `{"vhosts":[{"name":"v"}],"policies":[],"parameters":[],"bindings":[]}`, "policy v/p ^q; parameter v/s schedule"},
		{"", `{` + q + `,"policies":[],"parameters":[{"vhost":"v","component":"vhost-limits","name":"limits","value":{"max-queues":9}}]}`,
			"policy //p ^q; parameter //s schedule"},
		{"", `{"policies":[],"parameters":[{"vhost":"/","component":"policy","name":"p","value":` + policy + `}]}`,
			"parameter //s schedule"},
		{"", `{` + q + `,"parameters":[{"vhost":"/","component":"schedules","name":"s","value":{}}]}`, ""},
		{"", `{` + q + `,"bindings":[]}`, "binding //amq.topic -> q k"},
		{"", `{` + x + `,"bindings":[]}`, "binding //amq.topic -> x k"},
		{"", `{` + q + `,` + x + `,"bindings":[` + bindingText("amq.topic", "queue", "q", "k") + `]}`,
			"binding //amq.topic -> x k; binding //x -> q k"},
		{"v", `{` + q + `,"policies":[],"bindings":[]}`, "policy v/p ^q; binding v/amq.topic -> q k"},
	} {
		n := newNode(t)
		n.vhost("v")
		for _, vhost := range []string{"/", "v"} {
			n.importText(vhost, `{`+q+`,`+x+`,"policies":[`+policy+`],"parameters":[
				{"component":"schedule","name":"s","value":{"every":"1h","queue":"q"}},{"component":"other","name":"o","value":1},
				{"component":"operator_policy","name":"op","value":`+policy+`}],"bindings":[`+bindingText("x", "queue", "q", "k")+`,`+
				bindingText("amq.topic", "queue", "q", "k")+`,`+bindingText("amq.topic", "exchange", "x", "k")+`]}`)
		}
		if got := n.prune(c.vhost, c.text); got != c.want {
			t.Errorf("%s: pruned %q, want %q", c.text, got, c.want)
		}
		if d := n.Export(); len(d.Queues) != 2 || len(d.Exchanges) != 2 || len(n.Policies.List(true)) != 2 {
			t.Errorf("%s: left %+v", c.text, d)
		}
	}
}

// An export declares the queues of clients too, so only their properties protect the bindings that they add later.
func TestPruningKeepsBindingsOfClients(t *testing.T) {
	n := newNode(t)
	n.importText("/", `{"queues":[{"name":"q","durable":true},{"name":"celeryev.1","auto_delete":true},
		{"name":"amq.gen-1"},{"name":"mqtt-subscription-aqos1","durable":true},{"name":"mqtt-share-a","durable":true},
		{"name":"stomp-subscription-1","durable":true},{"name":"link","arguments":{"x-internal-purpose":"shovel"}}],
		"exchanges":[{"name":"brief","type":"fanout","auto_delete":true},{"name":"celery_delayed_delivery","type":"topic"},
		{"name":"super","type":"direct","arguments":{"x-super-stream":true}},
		{"name":"fed","type":"fanout","arguments":{"x-internal-purpose":"federation"}}]}`)
	file, c := exported(t, n.Export()), n.client("guest", "/")
	for _, q := range n.Export().Queues {
		n.must(c.bind(q.Name, "amq.topic", "k"))
	}
	for _, x := range n.Export().Exchanges {
		n.must(c.bind("q", x.Name, "k"))
	}
	n.must(c.bindExchange("fed", "amq.topic", "k"))
	n.must(c.bindExchange("brief", "amq.topic", "k"))
	n.must(wait(func(reply func(error)) {
		c.BindSubscription(&QueueBind{Queue: "q", Exchange: "amq.topic", RoutingKey: "stomp"}, reply)
	}))
	n.must(c.declare(QueueDeclare{Queue: "undeclared", Durable: true}))
	n.must(c.bind("undeclared", "amq.topic", "k"))
	bindings := len(n.Export().Bindings)
	if got := n.prune("", file); got != "binding //amq.topic -> q k" || len(n.Export().Bindings) != bindings-1 {
		t.Errorf("pruned %q", got)
	}
	if p, err := n.PlanPruning(t.Context(), "", json.RawMessage(file)); err != nil || len(p.Kept) != bindings-2 {
		t.Errorf("kept %q of %d, %v", formatItems(p.Kept), bindings, err)
	}
}

func TestExportHasAnEmptyDiff(t *testing.T) {
	n := newNode(t)
	n.importFile("testdata/definitions.json")
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "typed", Durable: true}))
	args, err := ParseTable("arguments", json.RawMessage(`{"x-match":"any","b":{"y":1,"x":2}}`))
	n.must(err)
	slices.Reverse(args)
	args = append(args, stringHeader("a", "\xff"))
	n.must(wait(func(reply func(error)) {
		c.BindQueue(&QueueBind{Queue: "typed", Exchange: "amq.headers", Arguments: args}, reply)
	}))
	one, err := n.ExportVHost("shop")
	n.must(err)
	for vhost, d := range map[string]Definitions{"": n.Export(), "shop": one} {
		p, err := n.PlanPruning(t.Context(), vhost, mustJSON(d))
		if err != nil || len(p.New)+len(p.Changed)+len(p.Pruned)+len(p.Kept)+p.Skipped > 0 || p.Same == 0 {
			t.Errorf("%q: %+v, %v", vhost, p, err)
		}
	}
}

func TestPruningRefusesDamagedFiles(t *testing.T) {
	n := newNode(t)
	const q = `"queues":[{"name":"q"}]`
	for text, want := range map[string]string{
		``: "failed_to_parse_json", `{` + q + `,"policies":[`: "failed_to_parse_json",
		`{}`: "file is complete", `null`: "file is complete", `{"policies":[],"parameters":[]}`: "file is complete",
		`{` + q + `,"policies":[{"name":"p","pattern":"q","definition":{"max-length":1}}],"policies":[]}`: `"policies" twice`,
	} {
		_, err := n.PlanPruning(t.Context(), "/", json.RawMessage(text))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
	p, err := n.PlanPruning(t.Context(), "/", json.RawMessage(`{`+q+`,"bindings":[`+bindingText("typo", "queue", "q", "k")+`]}`))
	if err != nil || !strings.Contains(p.PruneRefused, `binding "typo -> q"`) {
		t.Errorf("%+v, %v", p, err)
	}
}

const routedDefinitions = `{"queues":[{"name":"old"}],"exchanges":[{"name":"x","type":"direct"}],
	"policies":[{"name":"ae","pattern":"^x$","definition":{"alternate-exchange":"amq.fanout"}}],
	"bindings":[{"source":"x","destination":"old","destination_type":"queue","routing_key":"k"}]}`

const reroutedDefinitions = `{"queues":[{"name":"old"},{"name":"new"}],"exchanges":[{"name":"x","type":"direct"}],"policies":[],
	"bindings":[{"source":"x","destination":"new","destination_type":"queue","routing_key":"k"}]}`

func TestPruningAddsRoutesFirst(t *testing.T) {
	a := &auditRecorder{}
	for _, open := range []func() *node{
		func() *node { return newNode(t, a.install) }, func() *node { return newMember(t, true, a.install).node },
	} {
		n := open()
		n.importText("/", routedDefinitions)
		a.take()
		var order []string
		n.mu.Lock()
		next := n.meta.OnChange
		n.meta.OnChange = func(old, now any) { next(old, now); order = append(order, fmt.Sprintf("%T>%T", old, now)) }
		n.mu.Unlock()
		n.prune("/", reroutedDefinitions)
		if got := strings.Join(order, " "); !strings.HasSuffix(got, "<nil>>*meta.Binding *meta.Binding><nil> *meta.Policy><nil>") {
			t.Error(got)
		}
		if got := a.take(); got != "Pruned the binding of queue 'old' to exchange 'x' with routing key 'k' in virtual host '/' by=ann\n"+
			"Successfully cleared policy 'ae' in virtual host '/' by=ann" {
			t.Error(got)
		}
		c := n.client("guest", "/")
		if c.publish("x", "k", "m", nil); c.describeQueue("old") != "" || c.describeQueue("new") == "" {
			t.Error("the routes are not those of the file")
		}
	}
}

func TestPruningKeepsRoutesIfAnAdditionFails(t *testing.T) {
	n := newNode(t)
	n.importText("/", routedDefinitions)
	p, err := n.PlanPruning(t.Context(), "/", json.RawMessage(reroutedDefinitions))
	n.must(err)
	n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "new", Durable: true}))
	o := ImportOptions{VHost: "/", Removals: p.Removals}
	r, err := n.ImportWith(t.Context(), json.RawMessage(reroutedDefinitions), o)
	if d := n.Export(); err != nil || r.Pruned != 0 || len(d.Bindings) != 2 || len(d.Policies) != 1 {
		t.Errorf("%+v, %v, %+v", r, err, d)
	}
}

// The file narrows the policy that shadows a strict one, and prunes the strict one. It must never apply.
func TestPruningExposesNoShadowedPolicy(t *testing.T) {
	for _, strict := range []string{`{"max-length":1}`, `{"max-length":1,"alternate-exchange":"amq.fanout"}`} {
		n := newNode(t)
		const wide = `{"name":"wide","pattern":"^q","priority":9,"definition":{"max-length":100}}`
		n.importText("/", `{"queues":[{"name":"q"}],"policies":[`+wide+`,{"name":"strict","pattern":"","definition":`+strict+`}]}`)
		c := n.client("guest", "/")
		for range 3 {
			c.publish("", "q", "m", nil)
		}
		before := c.describeQueue("q")
		n.prune("/", `{"policies":[`+strings.Replace(wide, "^q", "^other", 1)+`]}`)
		if _, err := n.Policies.Get(meta.PolicyName{VHost: "/", Name: "strict"}); err == nil || c.describeQueue("q") != before {
			t.Errorf("%s: %v, and the queue has %q of %q", strict, err, c.describeQueue("q"), before)
		}
	}
}
