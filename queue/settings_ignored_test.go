package queue

import "testing"

// An operator must be able to clear a missing protection without deleting the queue.
func TestPolicyClearsMissingProtection(t *testing.T) {
	for _, c := range []struct {
		queueType, key string
		asked, given   int64
	}{{"stream", clusterSizeKey, 3, 1}, {"quorum", disconnectedTimeoutKey, 60000, 10000}} {
		a := Arguments{Type: c.queueType, Table: table("x-"+c.key, c.asked)}
		if missing := a.MissingProtections(nil, true, false); len(missing) != 1 {
			t.Errorf("%s: got %v, want one missing protection", c.key, missing)
		}
		if missing := a.MissingProtections(map[string]any{c.key: c.given}, true, false); len(missing) > 0 {
			t.Errorf("%s: got %v despite the policy", c.key, missing)
		}
	}
}

func TestReplicatedStreamMissesNoProtection(t *testing.T) {
	a := Arguments{Type: "stream", Table: table("x-"+clusterSizeKey, 3)}
	if missing := a.MissingProtections(nil, true, true); len(missing) > 0 {
		t.Errorf("got %v, want no missing protection", missing)
	}
}
