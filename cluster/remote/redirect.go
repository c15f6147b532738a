package remote

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// When a queue becomes replicated, the consumers on every node move from the Client to a
// LeaderClient:
//
//  1. The home node stops delivering to a node's consumers, and sends msgRedirect with their
//     unacknowledged deliveries.
//  2. That node moves the consumers to the LeaderClient, routes all new operations there, and
//     responds with msgRedirectAck. The LeaderClient is disconnected, so publishes and
//     acknowledgements wait in it.
//  3. When the home node gets the response, it has handled everything that was sent through the
//     Client. After the last node's response it converts the queue, and the LeaderClient connects
//     as it does after a failover.
//
// A consumer may have settled a delivery between steps 1 and 2. The queue then refuses its claim.

// OriginIndex is the Raft index at which a converted queue has its messages and their deliveries.
const OriginIndex = 1

// Redirector is implemented by the Backend of a node that supports msgRedirect.
type Redirector interface {
	// Redirection returns the LeaderClient of a queue that is becoming replicated, and the proxy
	// that this node's clients use now, or nil if there is none.
	Redirection(id uint64) (to *LeaderClient, proxy *queue.Queue)
}

// Redirect makes the peer's clients of a local queue move to their LeaderClient. done is called
// when they have moved or the session ends, and must not block.
func (n *Peer) Redirect(id uint64, done func()) {
	s := n.server
	s.inbox.mu.Lock() // No frame is handled while the lock is held, so no consumer attaches or gets a message.
	defer s.inbox.mu.Unlock()
	var unacked []byte
	for _, rc := range s.consumersOf(id) {
		rc.freeze()
		unacked = appendTransfer(unacked, rc.id, rc.consumer.TransferState())
	}
	if s.sender.Send(msgRedirect, func(dst []byte) []byte {
		return append(binary.AppendUvarint(dst, id), unacked...)
	}) != nil {
		done() // without a session the peer has no consumers here
		return
	}
	if s.redirects == nil {
		s.redirects = map[uint64]func(){}
	}
	s.redirects[id] = done
}

// freeze stops the deliveries to a consumer that is being redirected.
func (rc *remoteConsumer) freeze() {
	rc.consumer.Suspend()
	rc.frozen.Store(true)
}

func (s *Server) consumersOf(id uint64) []*remoteConsumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(s.consumers)), func(rc *remoteConsumer) bool {
		return rc.consumer.Queue().ID() != id
	})
}

// handleRedirectAck processes msgRedirectAck. inbox.mu must be held.
func (s *Server) handleRedirectAck(id uint64) {
	done := s.redirects[id]
	if done == nil {
		return
	}
	delete(s.redirects, id)
	for _, rc := range s.consumersOf(id) {
		s.remove(rc)
		rc.consumer.Park()
	}
	done()
}

// endRedirects completes all pending redirects at the end of a session. inbox.mu must be held.
func (s *Server) endRedirects() {
	for _, done := range s.redirects {
		done()
	}
	s.redirects = nil
}

func appendTransfer(dst []byte, consumerID uint32, t queue.ConsumerTransfer) []byte {
	dst = message.AppendBits(binary.AppendUvarint(dst, uint64(consumerID)), t.Active)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, t.LastID), t.NextSeq)
	dst = binary.AppendUvarint(dst, uint64(len(t.Unacked)))
	for _, unacked := range t.Unacked {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, unacked.ID), unacked.Seq)
	}
	return dst
}

// transfers reads what appendTransfer wrote, by consumer ID.
func (p *parser) transfers() map[uint32]queue.ConsumerTransfer {
	all := map[uint32]queue.ConsumerTransfer{}
	for p.More() {
		var t queue.ConsumerTransfer
		consumerID := uint32(p.Uvarint())
		p.bools(&t.Active)
		t.LastID, t.NextSeq = p.Uvarint(), p.Uvarint()
		for n := p.Uvarint(); n > 0 && !p.Failed(); n-- {
			t.Unacked = append(t.Unacked, queue.UnackedDelivery{ID: p.Uvarint(), Seq: p.Uvarint()})
		}
		all[consumerID] = t
	}
	return all
}

// handleRedirect processes msgRedirect.
func (n *Peer) handleRedirect(body []byte) error {
	p := newParser(body)
	id, unacked := p.Uvarint(), p.transfers()
	backend, ok := n.server.backend.(Redirector)
	if !ok || p.err() != nil {
		return errMalformed
	}
	leaderClient, current := backend.Redirection(id)
	proxies := map[*queue.Queue]bool{current: true}
	for _, cp := range n.consumersOf(id) { // a rolled-back deletion leaves consumers at an earlier proxy
		proxies[cp.consumer.Queue()] = true
	}
	delete(proxies, nil)
	for q := range proxies {
		q.Redirect(leaderClient.Remote(), func(stateOf func(*queue.Consumer) queue.ConsumerTransfer) {
			for _, cp := range n.consumersOf(id) {
				if cp.consumer.Queue() == q {
					t, remote := stateOf(cp.consumer), unacked[cp.consumer.RemoteID()]
					t.Active, t.LastID, t.Unacked = remote.Active, remote.LastID, remote.Unacked
					t.NextSeq = remote.NextSeq
					n.moveConsumer(cp, leaderClient, t)
				}
			}
		})
	}
	n.send(msgRedirectAck, func(dst []byte) []byte { return binary.AppendUvarint(dst, id) })
	return nil
}

// consumersOf returns the consumers of a queue in the order in which they attached.
func (c *Client) consumersOf(id uint64) (all []*consumerProxy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(c.consumers)) {
		if cp := c.consumers[number]; cp.remote.queueID == id {
			all = append(all, cp)
		}
	}
	return all
}

// moveConsumer moves a consumer to a LeaderClient. Nothing else can use the consumer meanwhile: its
// queue proxy is locked, and the caller is the goroutine that handles frames.
func (c *Client) moveConsumer(old *consumerProxy, l *LeaderClient, t queue.ConsumerTransfer) {
	c.mu.Lock()
	c.removeLocked(old.consumer.RemoteID(), old)
	c.mu.Unlock()
	l.remote.mu.Lock()
	defer l.remote.mu.Unlock()
	cp := l.adoptLocked(t)
	cp.onAttached, cp.gets, cp.credits, cp.buffered = old.onAttached, old.gets, old.credits, old.buffered
	cp.received = old.received
	if cp.link = old.link; cp.link != nil {
		cp.resume.acceptedID = cp.link.accepted
	}
	for i := range cp.gets {
		cp.gets[i].since = l.node.Clock.now()
	}
	for i := range cp.buffered {
		cp.resume.bufferedBytes += windowCost(&cp.buffered[i])
	}
}

// Adopt takes over a consumer or getter of a queue that this node is converting. It must be called
// before the first Connect.
func (l *LeaderClient) Adopt(t queue.ConsumerTransfer) {
	l.remote.mu.Lock()
	defer l.remote.mu.Unlock()
	l.adoptLocked(t)
}

func (l *LeaderClient) adoptLocked(t queue.ConsumerTransfer) *consumerProxy {
	rq := l.remote
	l.lostAt = l.node.Clock.now() // the consumer has been served until now
	t.Consumer.SetRemoteID(rq.nextConsumerIDLocked())
	cp := rq.addConsumerLocked(t.Consumer)
	cp.received = t.LastID
	s := cp.resume
	for _, unacked := range t.Unacked {
		s.addClaim(unackedDelivery{unacked.ID, unacked.Seq, OriginIndex})
	}
	s.lastID, s.lastIndex, s.nextSeq = t.LastID, 0, t.NextSeq
	if cp.link != nil {
		cp.link, s.acceptedID = adoptedCredit(&t), t.LastID
	}
	if t.Active {
		s.lastIndex = OriginIndex
	}
	cp.started, s.started, s.shared, s.detached = t.Started, t.Started, t.Shared, t.Ended
	return cp
}
