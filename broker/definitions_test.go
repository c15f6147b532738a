package broker

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

func exported(t *testing.T, d Definitions) string {
	t.Helper()
	text, err := json.MarshalIndent(d, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (n *node) importFile(path string) ImportReport {
	n.t.Helper()
	text, err := os.ReadFile(path)
	n.must(err)
	r, err := n.Import(n.t.Context(), text)
	n.must(err)
	return r
}

func TestImport(t *testing.T) {
	n := newNode(t)
	r := n.importFile("testdata/definitions.json")
	want := map[string]int{"users": 2, "vhosts": 3, "permissions": 1, "topic_permissions": 1, "parameters": 4, "global_parameters": 2,
		"policies": 2, "queues": 2, "exchanges": 2, "bindings": 5}
	if !maps.Equal(r.Imported, want) {
		t.Errorf("imported %v", r.Imported)
	}
	var warned []string
	for _, w := range r.Warnings {
		warned = append(warned, w.Section+" "+w.VHost+" "+w.Name+": "+w.Text)
	}
	if !slices.Equal(warned, []string{
		"parameters shop origin: component federation-upstream is not supported: the parameter is stored but has no effect",
		`policies shop shards: [{<<"shards-per-node">>,2}] are not recognised policy settings: they are stored but have no effect`,
		"exchanges shop hashed: exchange type x-unheard-of is not supported: the exchange is stored but routes no messages",
		"bindings shop cart -> gone: skipped: the source or destination of the binding does not exist",
	}) {
		t.Errorf("warnings: %s", strings.Join(warned, "\n"))
	}
	if len(n.LastImport().Warnings) != 4 {
		t.Error("the report is not kept")
	}
	before := exported(t, n.Export())
	n.restart()
	if after := exported(t, n.Export()); after != before {
		t.Fatalf("after a restart\n%s\nbefore\n%s", after, before)
	}
	n.checkImported(t)
}

// checkImported checks the effects of importing testdata/definitions.json.
func (n *node) checkImported(t *testing.T) {
	t.Helper()
	if v, err := n.VHosts.Get("shop"); err != nil || v.Description != "online shop" ||
		!maps.Equal(v.Limits, meta.Limits{"max-queues": 50, "max-connections": 100}) {
		t.Errorf("%+v %v", v, err)
	}
	if v, err := n.VHosts.Get("/"); err != nil || v.Description != "Default virtual host" {
		t.Errorf("a field that the file omits was changed: %+v %v", v, err)
	}
	if v, err := n.VHosts.Get("new"); err != nil || !slices.Equal(v.Tags, []string{"a", "b"}) || v.DefaultQueueType != "classic" {
		t.Errorf("%+v %v", v, err)
	}
	if n.Nodes.ClusterName() != "rabbit@host" {
		t.Error(n.Nodes.ClusterName())
	}
	c := n.client("plain", "shop")
	if !c.opt.User.HasTag("management") || !c.opt.User.HasTag("monitoring") {
		t.Error("tags are missing")
	}
	if v, _ := n.Views.Queue("shop", "cart.log"); v.Policy != "ttl" || v.Operator != "cap" || string(mustJSON(v.Effective)) != `{"max-length":5,"message-ttl":60000}` {
		t.Errorf("%+v", v.PolicyView)
	}
	// The arguments have the types that RabbitMQ gives them, so an AMQP client can redeclare the
	// queue.
	q := n.vhosts["shop"].queues["cart.log"]
	args, _ := q.def.Arguments.Get("list")
	big, _ := q.def.Arguments.Get("big")
	if a := args.(message.Array); a[0] != int64(1) || a[2] != 3.5 || a[3] != true || big != int64(9007199254740993) {
		t.Errorf("%v %v", args, big)
	}
	n.must(c.declare(QueueDeclare{
		Queue: "cart.log", Durable: true, Arguments: message.Table{{Name: "x-expires", Value: int32(3600000)}},
	}))
	p := c.NewPublisher(1, nil)
	n.must(publishTo(p, "cart", "cart.x"))
	if ready, _, _ := q.Counts(); ready != 1 {
		t.Error("not routed:", ready)
	}
	g := n.client("guest", "/")
	n.must(g.declareExchange(ExchangeDeclare{Exchange: "x", Type: "direct"}))
}

// An imported exchange of an unknown type refuses messages instead of dropping them.
func TestUnknownExchangeTypeRefusesMessages(t *testing.T) {
	n := newNode(t)
	_, err := n.Import(t.Context(), json.RawMessage(`{"exchanges":[{"name":"x","vhost":"/","type":"x-foo","durable":true}],
		"queues":[{"name":"q","vhost":"/","durable":true}],"bindings":[{"source":"x","vhost":"/","destination":"q","destination_type":"queue","routing_key":""}]}`))
	n.must(err)
	n.restart()
	c := n.client("guest", "/")
	expectAMQPError(t, publishTo(c.NewPublisher(1, nil), "x", ""), message.PreconditionFailed, "exchange 'x' in vhost '/' is of type 'x-foo', which is not supported")
	n.must(c.bind("q", "x", "k"))
}

// Importing an export reproduces it, both for the whole broker and for one virtual host.
func TestExportRoundTrip(t *testing.T) {
	n, other := newNode(t), newNode(t)
	n.importFile("testdata/definitions.json")
	c := n.client("guest", "/")
	n.must(c.declare(QueueDeclare{Queue: "mine", Exclusive: true}))
	n.must(c.declare(QueueDeclare{Queue: "transient"}))
	n.must(c.bind("mine", "amq.direct", "k"))
	n.must(c.bind("transient", "amq.direct", "k"))
	whole := exported(t, n.Export())
	if strings.Contains(whole, `"mine"`) || strings.Contains(whole, `"amq.topic"`) || !strings.Contains(whole, `"transient"`) {
		t.Fatal(whole)
	}
	r, err := other.Import(t.Context(), json.RawMessage(whole))
	other.must(err)
	if got := exported(t, other.Export()); got != whole {
		t.Fatalf("got\n%s\nwant\n%s", got, whole)
	}
	if len(r.Warnings) != 3 {
		t.Error(r.Warnings)
	}
	one, err := n.ExportVHost("shop")
	n.must(err)
	text := exported(t, one)
	for _, absent := range []string{`"users"`, `"vhosts"`, `"permissions"`, `"topic_permissions"`, `"global_parameters"`, `"product_name"`} {
		if strings.Contains(text, absent) {
			t.Errorf("has %s", absent)
		}
	}
	third := newNode(t)
	third.vhost("copy")
	if _, err := third.ImportWith(t.Context(), json.RawMessage(text), ImportOptions{VHost: "copy"}); err != nil {
		t.Fatal(err)
	}
	copied, err := third.ExportVHost("copy")
	third.must(err)
	if got := strings.ReplaceAll(exported(t, copied), `"copy"`, `"shop"`); got != text {
		t.Fatalf("got\n%s\nwant\n%s", got, text)
	}
	if _, err := n.ExportVHost("none"); kindOf(t, err) != NotFound {
		t.Error(err)
	}
	if _, err := n.ImportWith(t.Context(), json.RawMessage(`{}`), ImportOptions{VHost: "none"}); kindOf(t, err) != NotFound {
		t.Error(err)
	}
}

// A second import changes nothing. Existing queues and exchanges with different properties are
// kept.
func TestImportIsIdempotent(t *testing.T) {
	n := newNode(t)
	n.importFile("testdata/definitions.json")
	c := n.client("plain", "shop")
	before := n.vhosts["shop"].queues["cart.log"]
	n.importFile("testdata/definitions.json")
	c.closedWith("")
	if n.vhosts["shop"].queues["cart.log"] != before {
		t.Fatal("the import replaced the queue")
	}
	r, err := n.Import(t.Context(), json.RawMessage(`{"queues":[{"name":"cart.log","vhost":"shop","durable":false}],
		"exchanges":[{"name":"cart","vhost":"shop","type":"fanout","durable":true},{"name":"","vhost":"shop","type":"direct"}]}`))
	n.must(err)
	if len(r.Warnings) != 2 || !strings.Contains(r.Warnings[1].Text, "inequivalent arg 'durable'") {
		t.Fatal(r.Warnings)
	}
}

// Clients declare nested tables in any order, as Kafka topics of earlier builds have them, and an import sorts them.
func TestImportOfOwnExportSkipsNoExchange(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	nested := message.Table{{Name: "b", Value: "1"}, {Name: "a", Value: int32(2)}}
	n.must(n.client("u", "v").declareExchange(ExchangeDeclare{Exchange: "x", Type: "direct", Durable: true,
		Arguments: message.Table{{Name: "nested", Value: nested}}}))
	own := exported(t, n.Export())
	for text, want := range map[string]int{own: 0, strings.Replace(own, `"a": 2`, `"a": 3`, 1): 1} {
		r, err := n.Import(t.Context(), json.RawMessage(text))
		n.must(err)
		if r.CountSkipped() != want {
			t.Errorf("got the warnings %v, want %d", r.Warnings, want)
		}
	}
}

// A definitions file has neither the types of AMQP nor bytes that are not UTF-8, and an import sorts nested tables.
func TestImportOfOwnExportChangesNothing(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	c := n.client("u", "v")
	n.must(c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: message.Table{
		{Name: "x-dead-letter-exchange", Value: ""}, {Name: "x-dead-letter-routing-key", Value: "\xff"}}}))
	nested := message.Table{{Name: "b", Value: "1"}, {Name: "a", Value: int64(2)}}
	for _, value := range []any{nested, message.Array{nested}, int32(7), float32(0.1), []byte("x")} {
		m := &QueueBind{Queue: "q", Exchange: "amq.headers", Arguments: message.Table{{Name: "h", Value: value}}}
		n.must(wait(func(reply func(error)) { c.BindQueue(m, reply) }))
	}
	own := exported(t, n.Export())
	for added, text := range []string{own, strings.Replace(own, `"h": 7`, `"h": 7.0`, 1)} {
		p, err := n.PlanImport(t.Context(), "", json.RawMessage(text))
		n.must(err)
		r, err := n.Import(t.Context(), json.RawMessage(text))
		n.must(err)
		if got := len(n.Export().Bindings); got != 5+added || len(p.New) != added || len(r.Warnings) > 0 {
			t.Errorf("got %d bindings, want %d; planned %q, warnings %v", got, 5+added, formatItems(p.New), r.Warnings)
		}
	}
}

// One invalid definition makes the import change nothing.
func TestImportIsAllOrNothing(t *testing.T) {
	n := newNode(t, func(o *Options) { o.Limits.VHosts = 3 })
	n.vhost("v")
	n.user("u")
	n.limit("", "v", "max-queues", 1)
	before := exported(t, n.Export())
	const fine = `"vhosts":[{"name":"w"}],"users":[{"name":"x","password":"p","tags":""}]`
	cases := map[string]struct {
		text, want string
		code       string
	}{
		"not JSON":                {`{`, "failed_to_parse_json: line 1, column 1: unexpected end of JSON input", ""},
		"a comma too many":        {"{\n  \"vhosts\": [],\n  \"ü\": [1,]\n}", "failed_to_parse_json: line 3, column 11: invalid character ']' looking for beginning of value", ""},
		"top level not an object": {`[1]`, "failed_to_parse_json: the definitions must be an object", ""},
		"not a list":              {`{` + fine + `,"queues":5}`, "queues must be a list", ""},
		"not an object":           {`{` + fine + `,"queues":[5]}`, "queues: not an object", ""},
		"no name":                 {`{` + fine + `,"queues":[{"vhost":"v"}]}`, "[{key_missing,name}]", ""},
		"a wrong type":            {`{` + fine + `,"queues":[{"name":5,"vhost":"v"}]}`, "queues: name must not be a JSON number", ""},
		"an empty virtual host":   {`{` + fine + `,"queues":[{"name":"q"}]}`, "Virtual host '' does not exist", "no_such_vhost"},
		"an empty user":           {`{` + fine + `,"permissions":[{"user":"","vhost":"w","configure":"","write":"","read":""}]}`, "User \"\" does not exist", "no_such_user"},
		"no virtual host":         {`{` + fine + `,"queues":[{"name":"q","vhost":"nope"}]}`, "Virtual host 'nope' does not exist", "no_such_vhost"},
		"a bad argument":          {`{` + fine + `,"queues":[{"name":"q","vhost":"w","arguments":{"x-expires":0}}]}`, "invalid arg 'x-expires' for queue 'q' in vhost 'w': {value_zero,0}", ""},
		"null":                    {`{` + fine + `,"queues":[{"name":"q","vhost":"w","arguments":{"a":[null]}}]}`, "null_not_allowed", ""},
		"arguments as a string":   {`{` + fine + `,"exchanges":[{"name":"q","vhost":"w","type":"direct","arguments":"x"}]}`, "arguments must be an object", ""},
		"too many queues":         {`{` + fine + `,"queues":[{"name":"q","vhost":"v"},{"name":"r","vhost":"v"}]}`, "Adding 2 queue(s) to virtual host \"v\" would exceed the limit of 1 queue(s).\n\nThis virtual host currently has 0 queue(s) defined.\n\nImport aborted!", "vhost_limit_exceeded"},
		"too many virtual hosts":  {`{` + fine + `,"vhosts":[{"name":"1"},{"name":"2"}]}`, "cannot create vhost '2': vhost limit of 3 is reached", ""},
		"no tags":                 {`{` + fine + `,"users":[{"name":"y"}]}`, "tags_not_present", "tags_not_present"},
		"no such user":            {`{` + fine + `,"permissions":[{"user":"y","vhost":"w","configure":"","write":"","read":""}]}`, "User \"y\" does not exist", "no_such_user"},
		"a bad expression":        {`{` + fine + `,"topic_permissions":[{"user":"x","vhost":"w","exchange":"","write":"(","read":""}]}`, "invalid regular expression '('", "invalid_regexp"},
		"keys missing":            {`{` + fine + `,"permissions":[{"user":"x","vhost":"w","configure":""}]}`, "[{key_missing,write},{key_missing,read}]", ""},
		"a bad policy":            {`{` + fine + `,"policies":[{"vhost":"w","name":"p","pattern":"^a","definition":{"max-length":"x"}}]}`, "Validation failed\n\n<<\"x\">> is not a valid maximum length\n (w/p)", ""},
		"an operator policy":      {`{` + fine + `,"parameters":[{"vhost":"w","component":"operator_policy","name":"p","value":{"pattern":"(","definition":{"expires":1}}}]}`, "Validation failed\n\npattern should be regular expression but is invalid: {\"missing )\",1}\n (w/operator_policy/p)", ""},
		"a bad limit":             {`{` + fine + `,"parameters":[{"vhost":"w","component":"vhost-limits","name":"limits","value":{"a":1}}]}`, "Validation failed\n\nUnrecognised terms [{<<\"a\">>,1}] in limits\n (w/vhost-limits/limits)", ""},
		"a bad binding":           {`{` + fine + `,"bindings":[{"vhost":"w","source":"x","destination":"q","destination_type":"foo","routing_key":""}]}`, "bindings: destination_type 'foo' is neither queue nor exchange", ""},
		"a long name":             {`{` + fine + `,"queues":[{"name":"` + strings.Repeat("q", 256) + `","vhost":"w"}]}`, "name 'qqqqqqqqqqqqqqqqqqqq...' is too long: 256 bytes, maximum is 255", ""},
		"a long key":              {`{` + fine + `,"bindings":[{"vhost":"w","source":"x","destination":"q","destination_type":"queue","routing_key":"` + strings.Repeat("k", 70000) + `"}]}`, "name 'kkkk", ""},
		"too deep":                {`{` + fine + `,"queues":[{"name":"q","vhost":"w","arguments":{"a":` + strings.Repeat("[", 150) + strings.Repeat("]", 150) + `}}]}`, "arguments cannot be converted to an AMQP field table", ""},
		"much too deep":           {`{` + fine + `,"queues":[{"name":"q","vhost":"w","arguments":{"a":` + strings.Repeat("[", 3000) + strings.Repeat("]", 3000) + `}}]}`, "the definitions are nested deeper than 200 levels", ""},
		"a long argument":         {`{` + fine + `,"queues":[{"name":"q","vhost":"w","arguments":{"` + strings.Repeat("a", 256) + `":1}}]}`, "name 'aaaa", ""},
		"an unnamed queue":        {`{` + fine + `,"queues":[{"name":"","vhost":"w"}]}`, "a name must not be empty", ""},
		"a bad queue type":        {`{` + fine + `,"vhosts":[{"name":"w","default_queue_type":"lazy"}]}`, "Unsupported default queue type 'lazy'", ""},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			_, err := n.Import(t.Context(), json.RawMessage(c.text))
			if e, ok := errors.AsType[*Error](err); !ok || !strings.HasPrefix(e.Text, c.want) || e.Kind == 0 ||
				e.Code != c.code {
				t.Fatal(err)
			}
			if after := exported(t, n.Export()); after != before {
				t.Fatal("the failed import changed the definitions:", after)
			}
		})
	}
}

// Exports from before RabbitMQ 3.6 have MD5 hashes and do not name the algorithm.
func TestImportOldHashes(t *testing.T) {
	hash := meta.HashPassword(meta.MD5, [4]byte{1, 2, 3, 4}, "secret")
	for version, ok := range map[string]bool{"3.5.7": true, "2.8.1": true, "3.6.0": false, "4.3.0": false, "x": false} {
		n := newNode(t)
		r, err := n.Import(t.Context(), json.RawMessage(`{"rabbit_version":"`+version+`","users":[{"name":"u","password_hash":"`+hash+`","tags":""},
			{"name":"v","password_hash":"AAAA","hashing_algorithm":"bcrypt","tags":[]}]}`))
		n.must(err)
		if _, err := n.Auth.Login(context.Background(), LoginAttempt{
			User: "u", Password: "secret", Loopback: true,
		}); (err == nil) != ok {
			t.Errorf("%s: %v", version, err)
		}
		if len(r.Warnings) != 1 || r.Warnings[0].Text != "hashing algorithm bcrypt is not supported: the user cannot log in with a password" {
			t.Error(r.Warnings)
		}
	}
}

// Only the first boot creates the default definitions. A restart does not create them again after
// they were deleted.
func TestFirstBootOnce(t *testing.T) {
	n := newNode(t)
	n.must(n.VHosts.Delete(t.Context(), "/"))
	n.restart()
	if len(n.VHosts.List()) != 0 || len(n.Users.List()) != 1 {
		t.Fatal(n.VHosts.List(), n.Users.List())
	}
	id, err := n.Parameters.GetGlobal("internal_cluster_id")
	if err != nil || !strings.HasPrefix(string(id.Value), `"rabbitmq-cluster-id-`) {
		t.Fatal(id, err)
	}
}

// The delayed exchanges in an export from LavinMQ are imported as x-delayed-message exchanges.
func TestImportLavinMQDelayedExchanges(t *testing.T) {
	n := newNode(t)
	_, err := n.Import(t.Context(), json.RawMessage(`{"exchanges":[
		{"name":"new","vhost":"/","type":"x-delayed-exchange","durable":true,"auto_delete":false,"internal":false,"arguments":{"x-delayed-type":"topic"}},
		{"name":"old","vhost":"/","type":"topic","durable":true,"auto_delete":false,"internal":false,"arguments":{"x-delayed-exchange":true}}]}`))
	n.must(err)
	c := n.client("guest", "/")
	for _, name := range []string{"new", "old"} {
		n.must(c.declareExchange(ExchangeDeclare{
			Exchange: name, Type: "x-delayed-message", Durable: true,
			Arguments: message.Table{{Name: "x-delayed-type", Value: "topic"}},
		}))
	}
}

// When definitions will be imported at the first boot, the node creates no default user, virtual
// host or permission.
func TestFirstBootWithoutDefaults(t *testing.T) {
	n := newNode(t, func(o *Options) {
		o.FirstBoot = FirstBoot{Nothing: true, VHost: "/", Users: []FirstUser{{Name: "guest", Password: "guest", Configure: ".*"}}}
	})
	if d := n.Export(); len(d.Users)+len(d.Permissions)+len(d.VHosts) != 0 {
		t.Errorf("%+v", d)
	}
}

// A node starts although its store has a permission for a missing virtual host. The permission does
// not apply to a later virtual host of that name.
func TestOrphanedPermissionIsIgnored(t *testing.T) {
	n := newNode(t)
	n.must(n.store.Commit(meta.New().PutPermission(&meta.Permission{User: "guest", VHost: "later", Configure: ".*"})))
	n.restart()
	_, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "later"})
	n.must(err)
	n.restart()
	if all := n.Users.Permissions(); len(all) != 1 || all[0].VHost != "/" {
		t.Errorf("%+v", all)
	}
}

// FuzzImport checks that Import accepts or refuses any input without a panic, and that the export
// after an accepted input can be imported again.
func FuzzImport(f *testing.F) {
	text, err := os.ReadFile("testdata/definitions.json")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(string(text))
	f.Add(`{"queues":[{"name":"q","vhost":"/","arguments":{"x-message-ttl":1e400}}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		n := newNode(t)
		if _, err := n.Import(t.Context(), json.RawMessage(text)); err != nil {
			return
		}
		again, err := json.Marshal(n.Export())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := newNode(t).Import(t.Context(), again); err != nil && !strings.Contains(text, `\ufffd`) {
			t.Fatalf("%v: %s", err, again)
		}
	})
}

// RabbitMQ 4 lets a classic queue have a leader locator. Such definitions load at every
// compatibility level, but the level decides whether a client may declare one.
func TestClassicLocator(t *testing.T) {
	for level, want := range map[string]string{"3.13": "invalid arg 'x-queue-leader-locator' for queue 'q' in vhost '/' of queue type rabbit_classic_queue", "4.3": ""} {
		n := newNode(t, func(o *Options) { o.Compatibility = level })
		_, err := n.Import(t.Context(), json.RawMessage(`{"queues":[{"name":"old","vhost":"/","durable":true,"auto_delete":false,
			"arguments":{"x-queue-type":"classic","x-queue-leader-locator":"balanced"}}]}`))
		n.must(err)
		n.restart()
		c := n.client("guest", "/")
		declare := func(locator any) error {
			return c.declare(QueueDeclare{
				Queue: "q", Durable: true, Arguments: message.Table{{Name: "x-queue-leader-locator", Value: locator}},
			})
		}
		if err = declare("client-local"); want == "" {
			n.must(err)
			n.policy("p", "^q$", "queues", 0, `{"queue-leader-locator":"balanced","max-length":5}`)
			if n.vhosts["/"].queues["q"].Settings().MaxLength == nil {
				t.Error("a policy with a locator is not applied")
			}
			c.DeleteQueue(&QueueDelete{Queue: "q"}, func(int, error) {})
			expectAMQPError(t, declare("nowhere"), message.PreconditionFailed, "invalid arg 'x-queue-leader-locator' for queue 'q' in vhost '/': invalid_queue_locator_arg")
			continue
		}
		expectAMQPError(t, err, message.PreconditionFailed, want)
	}
}

// A float argument with an integral value is still a float after an export and import. As an
// integer it would be inequivalent, and clients that redeclare the queue would be refused.
func TestArgumentsSurviveJSON(t *testing.T) {
	table := message.Table{
		{Name: "x-float", Value: 5.0}, {Name: "x-int", Value: int64(5)}, {Name: "x-list", Value: message.Array{"a", 1e300}},
	}
	got, err := ParseTable("arguments", jsonOfTable(table))
	if err != nil || !reflect.DeepEqual(got, table) {
		t.Errorf("%v became %v, %v", table, got, err)
	}
}
