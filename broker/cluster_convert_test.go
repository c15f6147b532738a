package broker

import (
	"testing"

	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// noSuccessor takes over an empty queue that has no consumers.
type noSuccessor struct{ queue.Successor }

func (noSuccessor) Begin(uint64) {}

// A queue is converted after a batch from another node has looked it up. The queue then only
// forwards the messages, so the batch must not be confirmed.
func TestStoreFailsAfterAConversion(t *testing.T) {
	for _, name := range []string{"one log", "several logs"} {
		t.Run(name, func(t *testing.T) {
			s := newReplicaRig(t)
			s.must(s.c.declare(QueueDeclare{Queue: "q", Durable: true}))
			q, err := s.c.Queue("q", Read)
			s.must(err)
			targets := []*queue.Queue{q}
			if name == "several logs" {
				s.quorum("replicated")
				targets = append(targets, s.lead("replicated"))
			}
			batch, answer := queue.NewBatch(), make(chan bool, 1)
			batch.Publish(queue.Message{
				Content: queue.Content{Route: message.AppendRoute(nil, "", "q"), Props: []byte{0, 0}}, TTL: -1,
			}, targets)
			if !q.Convert(remote.NewClient("other", nil).Remote(q.ID(), "/", "q"), noSuccessor{}) {
				t.Fatal("the queue is not converted")
			}
			s.node.PeerBackend().Store(batch, func(_ []uint32, ok bool) { answer <- ok })
			if <-answer {
				t.Error("the batch is confirmed although the converted queue has not stored it")
			}
		})
	}
}
