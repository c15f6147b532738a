package queue

import "testing"

// An operator must be able to clear a missing protection without deleting the queue.
func TestPolicyClearsMissingProtection(t *testing.T) {
	a := Arguments{Type: "quorum", Table: table("x-"+disconnectedTimeoutKey, 60000)}
	if missing := a.MissingProtections(nil, true); len(missing) != 1 {
		t.Errorf("got %v, want one missing protection", missing)
	}
	if missing := a.MissingProtections(map[string]any{disconnectedTimeoutKey: int64(10000)}, true); len(missing) > 0 {
		t.Errorf("got %v despite the policy", missing)
	}
}
