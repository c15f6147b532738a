package queue

import (
	"fmt"
	"testing"
)

// recordingPeer lists the operations that it is sent, and counts how often a batch asks for its identity.
type recordingPeer struct {
	Remote // nil; the tests call only the methods defined below
	ops    []string
	asked  int
}

func (n *recordingPeer) Peer() any       { n.asked++; return n }
func (n *recordingPeer) Congested() bool { return false }

func (n *recordingPeer) SendBatch(p PeerBatch, f *PendingWrite) {
	p.EachAnnotation(func(_ *Consumer, id uint64, _ []byte) { n.ops = append(n.ops, fmt.Sprint("annotate:", id)) })
	p.Each(func(m *Message, _ Sequence, to []*Queue) {
		op := string(m.Body)
		for _, q := range to {
			op += fmt.Sprint("→", q.ID())
		}
		n.ops = append(n.ops, op)
	}, func(_ *Consumer, _ Kind, from, _ uint64) { n.ops = append(n.ops, fmt.Sprint("settle:", from)) })
	n.ops = append(n.ops, "end")
	f.Ack(nil)
}

func TestEachPeerGetsItsOperationsInOrder(t *testing.T) {
	f, b := newFixture(t, true, nil), NewBatch()
	for range 2 { // the second commit reuses the index
		x, y := new(recordingPeer), new(recordingPeer)
		proxy := func(id uint64, n Remote, e *BestEffort) *Queue {
			return NewProxy(Options{ID: id, Clock: f.sched, BestEffort: e}, n)
		}
		x2, y3, x4, lossy := proxy(2, x, nil), proxy(3, y, nil), proxy(4, x, nil), proxy(5, x, new(BestEffort))
		b.Publish(Message{Content: Content{Body: []byte("a")}}, []*Queue{lossy, x2, y3, x4})
		b.Annotate(&Consumer{q: y3}, 7, nil)
		b.Reject(&Consumer{q: y3}, 7, 7)
		b.Settle(&Consumer{q: lossy}, 8, 8)
		b.Publish(Message{Content: Content{Body: []byte("b")}}, []*Queue{x4})
		b.Commit(nil)
		equal(t, x.ops, "[a→2→4 settle:8 b→4 end a→5 end]")
		equal(t, y.ops, "[annotate:7 a→3 settle:7 end]")
		_, _, done := b.PendingWrite().Result()
		equal(t, done, true)
	}
}

func TestFanoutVisitsEachTargetOnce(t *testing.T) {
	f, b, peers := newFixture(t, true, nil), NewBatch(), make([]recordingPeer, 100)
	var targets []*Queue
	for i := range peers {
		targets = append(targets, NewProxy(Options{ID: uint64(i), Clock: f.sched}, &peers[i]))
	}
	b.Publish(Message{}, targets)
	b.Commit(nil)
	for i, n := range peers {
		equal(t, n.ops, fmt.Sprintf("[→%d end]", i))
		equal(t, n.asked, 1)
	}
}
