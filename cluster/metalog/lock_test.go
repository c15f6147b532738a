package metalog

import "testing"

// The cases are consecutive log entries, starting at index 1. Each gives whether the entry takes
// effect, and the lock holder afterwards.
func TestLockStateIgnoresStaleEntries(t *testing.T) {
	o := &lockState{}
	for i, c := range []struct {
		what     string
		e        entry
		accepted bool
		holds    uint64
	}{
		{"changes before the first grant", entry{entryChanges, 0, 2, nil}, false, 0},
		{"grant to node 7", entry{entryGrant, 7, 0, nil}, true, 7},
		{"first changes of node 7", entry{entryChanges, 2, 1, nil}, true, 7},
		{"duplicate changes", entry{entryChanges, 2, 1, nil}, false, 7},
		{"changes after a gap", entry{entryChanges, 2, 3, nil}, false, 7},
		{"changes that fill the gap", entry{entryChanges, 2, 2, nil}, true, 7},
		{"grant to node 8", entry{entryGrant, 8, 2, nil}, true, 8},
		{"duplicate grant", entry{entryGrant, 8, 2, nil}, false, 8},
		{"grant by a deposed leader", entry{entryGrant, 9, 2, nil}, false, 8},
		{"late changes of node 7", entry{entryChanges, 2, 3, nil}, false, 8},
		{"first changes of node 8", entry{entryChanges, 7, 1, nil}, true, 8},
	} {
		index := uint64(i + 1)
		e, err := decodeEntry(c.e.encode())
		if err != nil {
			t.Fatalf("%s: %v", c.what, err)
		}
		accepted := false
		if e.kind == entryGrant {
			accepted = o.applyGrant(index, e)
		} else {
			accepted = o.acceptChanges(e)
		}
		if accepted != c.accepted || o.holder != c.holds {
			t.Errorf("%s: got accepted %v, lock holder %d", c.what, accepted, o.holder)
		}
	}
	decoded := &lockState{}
	if rest, err := decoded.parse(append(o.append(nil), "data"...)); err != nil || *decoded != *o || string(rest) != "data" {
		t.Errorf("%+v came out of a snapshot as %+v, with %q: %v", o, decoded, rest, err)
	}
}
