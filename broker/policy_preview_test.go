package broker

import (
	"context"
	"errors"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// TestPolicyImpactStopsWithRequest matters because a form abandons a preview with every keystroke.
func TestPolicyImpactStopsWithRequest(t *testing.T) {
	n := newNode(t)
	n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "q"}))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, set := range [][]meta.Policy{nil, {slowPolicy(false)}} {
		if _, err := n.Policies.Impact(ctx, "/", set, nil, nil); !errors.Is(err, context.Canceled) {
			t.Errorf("%d policies: got %v, want the context's error", len(set), err)
		}
	}
}
