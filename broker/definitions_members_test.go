package broker

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestImportReportsMisspelledMembers(t *testing.T) {
	n := newNode(t)
	r, err := n.Import(t.Context(), []byte(`{
		"vhosts":[{"name":"v","limits":[],"cluster_state":{},"metadata":{"defaultQueueType":"quorum"}}],
		"parameters":[{"vhost":"v","component":"operator_policy","name":"o",
			"value":{"pattern":"","applyto":"queues","definition":{"max-length":1}}}],
		"policies":[{"vhost":"v","name":"p","pattern":"","apply_to":"queues","Priority":1,"definition":{"max-length":1}}],
		"queues":[{"vhost":"v","name":"q","Durable":true,"argument":{},"node":"a","state":"running","exclusive":false}],
		"bindings":[{"vhost":"v","source":"amq.direct","destination":"q","destination_type":"queue","routing_key":"",
			"args":{},"properties_key":"~"}]}`))
	n.must(err)
	var got []string
	for _, w := range r.Warnings {
		got = append(got, w.Name+": "+strings.TrimPrefix(w.Text, "unknown member "))
	}
	if !slices.Equal(got, []string{
		`v: "metadata.defaultQueueType" is ignored; did you mean "metadata.default_queue_type"?`,
		`o: "value.applyto" is ignored; did you mean "value.apply-to"?`,
		`p: "Priority" is ignored; did you mean "priority"?`,
		`p: "apply_to" is ignored; did you mean "apply-to"?`,
		`q: "argument" is ignored; did you mean "arguments"?`,
		`amq.direct -> q: "args" is ignored; did you mean "arguments"?`,
	}) {
		t.Error(strings.Join(got, "\n"))
	}
}

// TestExportedMembersAreKnown covers Leveret's exports. TestImport has no such warning for RabbitMQ's.
func TestExportedMembersAreKnown(t *testing.T) {
	for section, item := range map[string]any{"vhosts": DefinedVHost{}, "users": DefinedUser{},
		"permissions": DefinedPermission{}, "topic_permissions": DefinedTopic{}, "parameters": DefinedParameter{},
		"global_parameters": DefinedGlobal{}, "policies": DefinedPolicy{}, "exchanges": DefinedExchange{},
		"queues": DefinedQueue{}, "bindings": DefinedBinding{}} {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(item)) {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); !slices.Contains(sectionMembers[section], name) {
				t.Errorf("sectionMembers[%q] lacks %q", section, name)
			}
		}
	}
}
