package broker

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

func TestImportErrorsNameObjectAndKey(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u")
	long := strings.Repeat("x", 256)
	const binding = `"vhost":"v","source":"s","destination":"d","destination_type":"queue"`
	for _, c := range []struct{ section, items, want string }{
		{"vhosts", `{"name":"w"},{"name":""}`, `vhosts[1] (name ""), key "name": `},
		{"vhosts", `{"name":"w","default_queue_type":"lazy"}`, `vhosts[0] (name "w"), key "default_queue_type": `},
		{"vhosts", `{"name":"w","tracing":5}`, `vhosts[0] (name "w"): vhosts: tracing must not be`},
		{"users", `{"name":"a"}`, `users[0] (name "a"), key "tags": `},
		{"users", `{"name":"a","tags":7}`, `users[0] (name "a"): users: tags must not be`},
		{"users", `{"name":"a","tags":"","password_hash":"secret!"}`, `users[0] (name "a"), key "password_hash": `},
		{"users", `{"name":"a","tags":"","limits":{"max-channels":"x"}}`, "max-channels should be a number"},
		{"permissions", `{"user":"a","vhost":"v","configure":"","write":"","read":""}`,
			`permissions[0] (user "a", vhost "v"), key "user": `},
		{"permissions", `{"user":"u","vhost":"v","configure":"","write":"(","read":""}`, `, key "write": `},
		{"topic_permissions", `{"user":"u","vhost":"v","exchange":"e","write":"","read":"("}`,
			`topic_permissions[0] (user "u", exchange "e", vhost "v"), key "read": `},
		{"parameters", `{"vhost":"v","component":"operator_policy","name":"p",
			"value":{"pattern":"","definition":{"max-length":-1}}}`, `, key "value.definition.max-length": `},
		{"parameters", `{"vhost":"v","component":"operator_policy","name":"p","value":1}`, `, key "value": `},
		{"global_parameters", `{"name":"g"}`, `global_parameters[0] (name "g"): [{key_missing,value}]`},
		{"policies", `{"vhost":"v","name":"p","pattern":"","definition":{"expires":1,"max-length":"x"}}`,
			`policies[0] (name "p", vhost "v"), key "definition.max-length": `},
		{"policies", `{"vhost":"v","name":"p","pattern":"","definition":{}}`, `, key "definition": `},
		{"exchanges", `{"vhost":"v","name":"e","type":"` + long + `"}`, `exchanges[0] (name "e", vhost "v"), key "type": `},
		{"queues", `{"vhost":"v","name":"q","arguments":{"a":1,"x-message-ttl":null}}`,
			`queues[0] (name "q", vhost "v"), key "arguments.x-message-ttl": null_not_allowed`},
		{"queues", `{"vhost":"v","name":"q"},{"vhost":"w","name":"r"}`, `queues[1] (name "r", vhost "w"), key "vhost": `},
		{"queues", `{"vhost":"v","name":"q","durable":"yes"}`, `queues[0] (name "q", vhost "v"): queues: durable must`},
		{"queues", `5`, `queues[0]: `},
		{"bindings", `{` + binding + `,"routing_key":"` + long + `"}`,
			`bindings[0] (source "s", destination "d", vhost "v"), key "routing_key": `},
		{"bindings", `{` + binding + `,"routing_key":"","arguments":{"a":{"b":[null]}}}`, `, key "arguments.a": `},
	} {
		definitions := json.RawMessage(`{"` + c.section + `":[` + c.items + `]}`)
		_, imported := n.Import(t.Context(), definitions)
		_, planned := n.PlanImport(t.Context(), "", definitions)
		for _, err := range []error{imported, planned} {
			if _, ok := errors.AsType[*DefinitionError](err); !ok || !strings.Contains(err.Error(), c.want) ||
				strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %v, want %s", definitions, err, c.want)
			}
		}
	}
}
