package server

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/trial"
)

// Settle waits until a new replicated queue is open. Otherwise a fake clock could advance before
// the queue has started its x-expires timer.
func TestSettleWaitsForReplicatedQueuesToOpen(t *testing.T) {
	s := startNode(t, Options{Trial: trial.Options{Elsewhere: true, Mirrored: true}})
	c := (&node{t: t, b: s.broker}).session()
	defer c.Close()
	for i := range 200 {
		name, done := fmt.Sprint("q", i), make(chan error, 1)
		c.DeclareQueue(&broker.QueueDeclare{Queue: name}, func(_ broker.QueueInfo, err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		s.Settle()
		if def, _ := s.broker.Views.Queue("/", name); s.broker.PeerBackend().LocalQueue(def.ID) == nil {
			t.Fatalf("queue %s is not open", name)
		}
	}
}
