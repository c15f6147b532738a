package broker

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit/nearmiss"
	"github.com/leveretmq/leveret/queue"
)

// TestPolicyNearMisses changes one thing in valid definitions of every key. Each must keep its meaning or be refused.
func TestPolicyNearMisses(t *testing.T) {
	n := newNode(t)
	// The settings of a classic queue and of a stream, and the value itself where no setting shows it.
	meaning := func(k *queue.PolicyKey, definition string) (all []any, err error) {
		p, err := n.Policies.Parse(meta.PolicyName{VHost: "/", Name: "p"},
			json.RawMessage(`{"pattern":"q","definition":`+definition+`}`))
		values, _ := decodeObject(p.Definition)
		for _, kind := range []string{"classic", "stream"} {
			all = append(all, (&queue.Arguments{Type: kind}).WithPolicy(values))
		}
		if !k.ChangesSettings() || k.Types == queue.Stream {
			all = append(all, values)
		}
		return all, err
	}
	values := strings.Fields(`true 1 16 "1h30m" "10MB" "header:key" "key" "message-id" "fair" "return" "failed" ` +
		`"reject-publish" "at-most-once" "random" "lazy"`)
	o := nearmiss.Options{Random: rand.New(rand.NewPCG(1, 1))}
	for _, k := range queue.PolicyKeys() {
		if k.Valid("") { // RabbitMQ's keys for names, and for mirroring, take any text
			continue
		}
		isTested, rate := false, ""
		if key, ok := strings.CutSuffix(k.Name, "-rate-period"); ok {
			rate = fmt.Sprintf(`,"%s-rate":1`, key)
		}
		for _, value := range values {
			valid := fmt.Sprintf(`{%q:%s%s}`, k.Name, value, rate)
			want, err := meaning(&k, valid)
			isName := k.Valid("a b") // within a name, a space is part of it
			if err != nil || isName && value != `"key"` && !(value == `"header:key"` && strings.HasSuffix(k.Name, "-header")) {
				continue
			}
			isTested = true
			for _, miss := range o.JSON(valid) {
				if got, err := meaning(&k, miss); err == nil && !reflect.DeepEqual(got, want) {
					t.Errorf("%s is accepted, and differs from %s", miss, valid)
				}
			}
		}
		if !isTested {
			t.Errorf("no value is valid for %s; add one", k.Name)
		}
	}
}
