package broker

import "testing"

// Clients can use the queues of another node's change while this node is still applying it. Their
// confirms must wait until the change is stored, or after a crash the messages would have no queue.
func TestConfirmsWaitForAppliedChanges(t *testing.T) {
	b := guestSession(t).b
	b.commits.flush()
	var ticket uint64
	// Runs while the change is being applied.
	b.updates.afterUnlock = append(b.updates.afterUnlock, func() { ticket = b.commits.dependencyTicket(nil) })
	if err := b.ApplyCommitted(7, nil); err != nil {
		t.Fatal(err)
	}
	if ticket == 0 {
		t.Error("a confirm does not wait for the change")
	}
	if b.commits.flush(); b.commits.lastStored.Load() < ticket {
		t.Error("the change is not stored")
	}
}
