package cluster

import (
	"encoding/binary"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/codec"
)

// These frames let a node check a limit that applies to the whole cluster. They
// overtake messages, so that a busy link does not delay logins, and they may be lost.
const (
	kindUsageQuery = 60 // ticket clock, virtual host, user
	kindUsage      = 61 // ticket clock, connections of the virtual host and of the user, channels of the user
)

// usageTimeout is how long a connection or channel waits for the counts of another node. After that,
// the clients of that node are not counted.
const usageTimeout = time.Second

var errMalformedUsage = errors.New("malformed usage frame")

// usageQueries holds the queries of this node that wait for responses.
type usageQueries struct {
	mu      sync.Mutex                   // guards waiting; no other lock is taken while it is held
	waiting map[uint64]chan broker.Usage // by ticket clock
}

// PeerUsage implements broker.UsageCounter.
func (n *Node) PeerUsage(q broker.UsageQuery) (sum broker.Usage) {
	peers := n.peerList()
	responses := make(chan broker.Usage, len(peers))
	n.usage.mu.Lock()
	if n.usage.waiting == nil {
		n.usage.waiting = map[uint64]chan broker.Usage{}
	}
	n.usage.waiting[q.Ticket.Clock] = responses
	n.usage.mu.Unlock()
	defer func() {
		n.usage.mu.Lock()
		defer n.usage.mu.Unlock()
		delete(n.usage.waiting, q.Ticket.Clock)
	}()
	asked := 0
	for _, p := range peers {
		n.mu.Lock()
		responsive := p.isResponsive() && !n.forgottenIDs[p.id]
		n.mu.Unlock()
		if responsive && p.SendUrgent(kindUsageQuery, func(dst []byte) []byte {
			return codec.AppendBytes(codec.AppendBytes(binary.AppendUvarint(dst, q.Ticket.Clock), q.VHost), q.User)
		}) == nil {
			asked++
		}
	}
	timeout := time.NewTimer(usageTimeout)
	defer timeout.Stop()
	for range asked {
		select {
		case u := <-responses:
			sum.Add(u)
		case <-timeout.C:
			return sum
		case <-n.stop:
			return sum
		}
	}
	return sum
}

// handleUsage processes a kindUsageQuery or kindUsage frame.
func (n *Node) handleUsage(p *peer, kind byte, body []byte) error {
	r := codec.NewReader(body)
	clock := r.Uvarint()
	if kind == kindUsageQuery {
		q := broker.UsageQuery{Ticket: broker.Ticket{Clock: clock, Node: p.id},
			VHost: string(r.Bytes()), User: string(r.Bytes())}
		if r.Failed() {
			return errMalformedUsage
		}
		u := n.broker.Limits.LocalUsage(q)
		_ = p.SendUrgent(kindUsage, func(dst []byte) []byte { // the other node stops waiting by itself
			dst = binary.AppendUvarint(dst, clock)
			for _, count := range [...]int64{u.VHostConnections, u.UserConnections, u.UserChannels} {
				dst = binary.AppendUvarint(dst, uint64(count))
			}
			return dst
		})
		return nil
	}
	count := func() int64 { return int64(min(r.Uvarint(), math.MaxInt32)) }
	u := broker.Usage{VHostConnections: count(), UserConnections: count(), UserChannels: count()}
	if r.Failed() {
		return errMalformedUsage
	}
	n.usage.mu.Lock()
	defer n.usage.mu.Unlock()
	select {
	case n.usage.waiting[clock] <- u:
	default: // the query has timed out
	}
	return nil
}
