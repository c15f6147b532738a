package metalog_test

import (
	"sync"
	"testing"
	"time"
)

// Every node has more changes than it can commit in one turn with the lock, and together they take longer
// than the request timeout. None may be aborted or time out.
//
//tier:slow
func TestBacklogOnAllNodesCommits(t *testing.T) {
	withReliableWorld(t, 3, func(t *testing.T, w *world) {
		const perNode, cost = 4500, time.Millisecond
		<-time.After(time.Second)
		var all sync.WaitGroup
		failures := make(chan error, len(w.nodes)*perNode)
		finish := func(_ uint64, err error) {
			if err != nil {
				failures <- err
			}
			all.Done()
		}
		all.Add(cap(failures))
		for range perNode {
			for _, n := range w.nodes {
				p := w.processOf(n.id)
				p.group.WithWriteLock(func(err error) {
					if err != nil {
						finish(0, err)
						return
					}
					<-time.After(cost)
					p.propose(finish)
				})
			}
		}
		all.Wait()
		if len(failures) > 0 {
			t.Errorf("%d changes failed, the first with: %v", len(failures), <-failures)
		}
	})
}
