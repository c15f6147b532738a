package broker

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// formatItems formats items as "kind vhost/name text".
func formatItems(items []PlannedItem) (all []string) {
	for _, i := range items {
		s := fmt.Sprintf("%s %s/%s %s", i.Kind, i.VHost, i.Name, i.Text)
		for _, c := range i.Changes {
			s += fmt.Sprintf(" %s:%s>%s", c.Field, c.From, c.To)
		}
		all = append(all, strings.TrimSpace(s))
	}
	return all
}

// The plan predicts what the import does, and changes nothing itself.
func TestPlanImport(t *testing.T) {
	n := newNode(t)
	text, err := os.ReadFile("testdata/definitions.json")
	n.must(err)
	before := exported(t, n.Export())
	p, err := n.PlanImport(t.Context(), "", text)
	n.must(err)
	if after := exported(t, n.Export()); after != before || len(n.LastImport().Warnings) > 0 {
		t.Fatalf("planning changed the definitions to\n%s\nfrom\n%s", after, before)
	}
	r, err := n.Import(t.Context(), text)
	n.must(err)
	if len(p.Unknown) != len(r.Warnings) || len(p.Changed) > 0 || !slices.Contains(formatItems(p.Unknown), "binding shop/cart -> gone skipped: the source or destination of the binding does not exist") {
		t.Errorf("%+v", p)
	}
	again, err := n.PlanImport(t.Context(), "", text)
	n.must(err)
	if len(again.New)+len(again.Changed) > 0 || again.Same != len(p.New)+p.Same {
		t.Errorf("after the import %d of %d are the same, and %v, %v are not", again.Same, len(p.New), formatItems(again.New), formatItems(again.Changed))
	}
}

// A queue without a type equals the one that an earlier import created, under any default type.
func TestImportAgainWithDefaultQueueType(t *testing.T) {
	n := newNode(t)
	const old = `{"vhosts":[{"name":"v"}],"queues":[{"vhost":"v","name":"old","durable":true}]}`
	const both = `{"vhosts":[{"name":"v","default_queue_type":"quorum"}],
		"queues":[{"vhost":"v","name":"old","durable":true},{"vhost":"v","name":"new","durable":true}]}`
	for _, text := range []string{old, both, both} {
		p, err := n.PlanImport(t.Context(), "", json.RawMessage(text))
		n.must(err)
		r, err := n.Import(t.Context(), json.RawMessage(text))
		n.must(err)
		if len(p.Unknown)+len(r.Warnings) > 0 {
			t.Errorf("planned %q, warnings %v", formatItems(p.Unknown), r.Warnings)
		}
	}
}

// The plan reports changed fields by their names in the definitions file.
func TestPlanReportsChangedFields(t *testing.T) {
	n := newNode(t)
	first := `{"users":[{"name":"u","password":"a","tags":[]}],"policies":[{"vhost":"/","name":"p","pattern":"^a","definition":{"max-length":10000},"priority":1}],
		"queues":[{"vhost":"/","name":"q","durable":true,"arguments":{"x-max-length":5}}]}`
	_, err := n.Import(t.Context(), json.RawMessage(first))
	n.must(err)
	second := strings.NewReplacer("10000", "20000", `"password":"a","tags":[]`, `"password":"b","tags":["management"]`, `:5`, `:6`).Replace(first)
	p, err := n.PlanImport(t.Context(), "", json.RawMessage(second))
	n.must(err)
	if got := fmt.Sprint(formatItems(p.Changed)); got != `[user /u management password:> tags:[]>["management"] policy //p ^a max-length:10000>20000]` {
		t.Error(got)
	}
	if got := formatItems(p.Unknown); len(got) != 1 || !strings.HasPrefix(got[0], "queue //q already exists with different properties and was not changed") {
		t.Error(got)
	}
}

// Planning refuses the same input as the import, with the same error.
func TestPlanRefusesInvalidDefinitions(t *testing.T) {
	n := newNode(t)
	for _, text := range []string{`[`, `{"queues":3}`, `{"queues":[{"name":"q","vhost":"nosuch"}]}`, `{"policies":[{"vhost":"/","name":"p","pattern":"(","definition":{}}]}`} {
		_, want := n.Import(t.Context(), json.RawMessage(text))
		if _, err := n.PlanImport(t.Context(), "", json.RawMessage(text)); err == nil || err.Error() != want.Error() {
			t.Errorf("%s: %v, want %v", text, err, want)
		}
	}
	if _, err := n.PlanImport(t.Context(), "nosuch", json.RawMessage(`{}`)); err == nil {
		t.Error("planned for a virtual host that does not exist")
	}
}

// The lists of a plan are bounded, and More counts the omitted items.
func TestPlanIsBounded(t *testing.T) {
	n := newNode(t)
	p, err := n.PlanImport(t.Context(), "/", definedQueues(maxPlannedItems+7))
	n.must(err)
	if len(p.New) != maxPlannedItems || p.More != 7 || n.meta.Queues[meta.Name{VHost: "/", Name: "q0"}] != nil {
		t.Errorf("%d items and %d more", len(p.New), p.More)
	}
}
