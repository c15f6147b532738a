package broker

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// A policy cannot get a higher rate or burst than an operator policy allows, by any combination of
// keys.
func TestOperatorPolicyLimitsRate(t *testing.T) {
	for _, c := range []struct{ policy, operator, want string }{
		{`{"X-rate":2}`, `{"X-rate":60,"X-rate-period":60000}`, `{"X-rate":60,"X-rate-period":60000}`},
		{`{"X-rate":60,"X-rate-period":60000}`, `{"X-rate":2}`, `{"X-rate":60,"X-rate-period":60000}`},
		{`{"X-rate":1,"X-rate-period":1}`, `{"X-rate":10}`, `{"X-rate":10}`},
		{`{"X-rate":1,"X-rate-period":1}`, `{"max-length":1}`, `{"X-rate":1,"X-rate-period":1,"max-length":1}`},
		{`{"X-burst":999}`, `{"X-rate":10}`, `{"X-rate":10}`},
		{`{"X-burst":999,"X-rate":5}`, `{"X-burst":20,"X-rate":10}`, `{"X-burst":20,"X-rate":5}`},
		{`{"X-burst":5,"X-rate":5}`, `{"X-rate":1000}`, `{"X-burst":5,"X-rate":5}`},
		{`{"max-in-flight":9}`, `{"max-in-flight":3}`, `{"max-in-flight":3}`},
	} {
		for _, prefix := range []string{"delivery", "group"} {
			expand := strings.NewReplacer("X", prefix).Replace
			n := newNode(t)
			n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true}))
			n.policy("p", "", "queues", 0, expand(c.policy))
			n.policy("op", "", "queues", 0, expand(c.operator))
			if got, want := n.effective("q"), "p|op|"+expand(c.want); got != want {
				t.Errorf("policy %s, operator policy %s: got %s, want %s", c.policy, c.operator, got, want)
			}
		}
	}
}

func TestWorkPolicyValidation(t *testing.T) {
	n := newNode(t)
	for _, c := range []struct {
		operator         bool
		definition, want string
	}{
		{false, `{"group-by":"type","group-max-in-flight":2}`, "group-max-in-flight requires group-mode fair"},
		{true, `{"delivery-rate-period":5}`, "delivery-rate-period requires delivery-rate"},
		{false, `{"max-in-flight":0}`, "is not a valid value for max-in-flight"},
		{true, `{"group-by":"type"}`, "are not recognised policy settings"},
	} {
		_, err := n.Policies.Parse(meta.PolicyName{Operator: c.operator, VHost: "/", Name: "p"},
			[]byte(`{"pattern":"","definition":`+c.definition+`}`))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error %v, want %q", c.definition, err, c.want)
		}
	}
}
