package session

import (
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

func TestLargeSessionEndsInSteps(t *testing.T) {
	withNode(t, func(t *testing.T, n *node) {
		var subs []wire.Subscription
		for i := range maxUnbindsPerChange + 10 {
			subs = append(subs, sub(strconv.Itoa(i), byte(i%2)))
		}
		n.open(Options{}).subscribe(subs...).close()
		n.expectQueues()

		c := n.open(Options{Expiry: 60}).subscribe(subs...)
		old := c.load()
		n.must(c.dismantle(t.Context(), old.all(), c.bindingsOf(old.all())[:1]))
		n.restart()
		before := n.store.Commits
		if n.open(Options{Expiry: 60}).present {
			t.Error("a part of a session was resumed")
		}
		if n.expectQueues(); n.store.Commits-before < 3 {
			t.Errorf("the session ended in %d changes, want two steps and the deletion", n.store.Commits-before)
		}
	})
}
