package cluster

import (
	"time"

	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/queue"
)

// conversionLoop gives replicas to the running queues of this node that a newer policy mirrors, or that await their
// default replicas. It has its own goroutine, because a queue may first have to write a large backlog of transient
// messages to the disk.
func (n *Node) conversionLoop() {
	t := time.NewTicker(replicaLoopInterval)
	defer t.Stop()
	for n.awaitTick(t) {
		n.broker.ConvertQueues(n.stop, n.convert)
		if r := n.replicator.Load(); r != nil {
			t.Reset(r.step())
		}
	}
}

// convert redirects the clients on all nodes to a LeaderClient, and then turns the queue into a
// replica. Clients wait from the first step on, so convert gives up only if the queue is deleted or
// this node stops.
func (n *Node) convert(q *queue.Queue) bool {
	others := n.peerList()
	moved := make(chan struct{}, len(others))
	for _, p := range others {
		p.queues.Redirect(q.ID(), func() { moved <- struct{}{} })
	}
	for range others {
		select {
		case <-moved:
		case <-n.stop:
			return false
		}
	}
	for !n.replicas.Convert(q) {
		if !clocks.Sleep(time.Millisecond, n.stop) {
			return false
		}
		if q.Deleted() {
			n.replicas.RemoveQueue(q.ID()) // Convert may have created a LeaderClient after the deletion
			return false
		}
	}
	return true
}

// Redirection implements remote.Redirector.
func (b peerBackend) Redirection(id uint64) (*remote.LeaderClient, *queue.Queue) {
	proxy := b.node.broker.PeerBackend().Proxy(id)
	var o queue.Options
	if proxy != nil {
		o = proxy.Options()
	}
	return b.node.replicas.LeaderClient(id, o.VHost, o.Name), proxy
}
