package metalog

import (
	"encoding/binary"
	"math/rand/v2"
	"time"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"github.com/leveretmq/leveret/internal/codec"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Frame kinds between nodes. The protocol tolerates the loss of any frame, so transport.Lossy is
// sufficient.
const (
	KindRaft     byte = iota + 32 // a Raft message
	KindStatus                    // the sender's peerStatus
	KindProposal                  // an entryChanges for the leader to propose
)

// maxInboxBytes bounds the frames that wait for the run goroutine, so that they cannot exhaust
// memory if it is stuck.
const maxInboxBytes = 64 << 20

// The leader considers a snapshot lost after snapshotTimeout, plus the time that its bytes need at
// 1 Mbit/s.
const (
	snapshotTimeout  = 10 * time.Second
	snapshotByteTime = 8 * time.Microsecond
)

// peer is this node's view of one node.
type peer struct {
	sender        Sender     // nil while the peer is unreachable
	peerStatus               // the last status received from the peer
	lastSent      peerStatus // the last status sent to the peer
	lease         peerLease
	requestedAt   time.Time // when the peer requested the lock
	lagging       bool      // WaitApplied skips the peer until it has caught up
	caughtUpAt    time.Time // when lagging was last cleared
	snapshotDueAt time.Time // when the snapshot in flight should have arrived; zero if none
}

// peerStatus is the status that nodes exchange in KindStatus frames.
type peerStatus struct {
	applied       uint64 // the sender's applied index
	releasedIndex uint64 // the sender does not act under grants up to this index
	wantsLock     bool   // the sender requests the write lock
	receiverLags  bool   // the sender considers the receiver to be lagging
	waitsForApply bool   // the sender is in WaitApplied and needs prompt updates of applied
	// The sender's Group.clock, and the last one that it has received.
	clock, echo time.Duration
	reached     string // see Group.reachedPeers
}

func (s *peerStatus) append(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, s.applied), s.releasedIndex)
	flags := byte(0)
	if s.wantsLock {
		flags |= 1
	}
	if s.receiverLags {
		flags |= 2
	}
	if s.waitsForApply {
		flags |= 4
	}
	b = binary.AppendUvarint(binary.AppendUvarint(append(b, flags), uint64(s.clock)), uint64(s.echo))
	return append(b, s.reached...)
}

func parsePeerStatus(b []byte) (s peerStatus, err error) {
	r := codec.NewReader(b)
	s.applied, s.releasedIndex = r.Uvarint(), r.Uvarint()
	flags := r.Byte()
	s.clock, s.echo = time.Duration(r.Uvarint()), time.Duration(r.Uvarint())
	s.reached = string(r.Rest())
	if r.Failed() {
		return s, errMalformed
	}
	s.wantsLock, s.receiverLags, s.waitsForApply = flags&1 != 0, flags&2 != 0, flags&4 != 0
	return s, nil
}

// SetSender sets the Sender for frames to node id. A nil Sender marks the node as unreachable.
func (g *Group) SetSender(id uint64, to Sender) {
	g.enqueue(func() {
		if id == g.opt.ID {
			return
		}
		g.peers[id] = &peer{sender: to, lagging: true}
		if to == nil {
			for _, p := range g.peers { // they may be waiting for the node; see reachedPeers
				g.sendStatus(p)
			}
		} else {
			g.connectedAt = time.Now()
		}
		g.reportUndelivered(id, pb.MsgSnap) // any snapshot in flight is lost
	})
}

// isReachable reports whether id is this node or has a Sender.
func (g *Group) isReachable(id uint64) bool {
	return id == g.opt.ID || g.peers[id] != nil && g.peers[id].sender != nil
}

// Handle processes a frame from another node. It does not retain body. It returns an error if the
// frame is malformed, and silently drops the frame if the inbox is full.
func (g *Group) Handle(from uint64, kind byte, body []byte) error {
	var f func()
	switch kind {
	case KindRaft:
		m, ok := raftutil.DecodeMessage(body)
		if !ok || m.GetFrom() != from || m.GetTo() != g.opt.ID {
			return errMalformed
		}
		f = func() { g.receive(m) }
	case KindStatus:
		s, err := parsePeerStatus(body)
		if err != nil {
			return err
		}
		f = func() { g.handleStatus(from, s) }
	case KindProposal:
		body = append([]byte(nil), body...)
		e, err := decodeEntry(body)
		if err != nil || e.kind != entryChanges {
			return errMalformed
		}
		f = func() {
			if g.leader == g.opt.ID && (e.x > g.grantIndex || e.x == g.grantIndex && e.y > g.lockState.lastSeq) {
				g.propose(body)
			}
		}
	default:
		return errMalformed
	}
	if g.inbox.reserve(len(body)) {
		g.enqueue(f)
	}
	return nil
}

// reserve accounts for a frame and reports whether it fits into the inbox. A frame of any size fits
// if no other frame is waiting.
func (i *inbox) reserve(size int) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.frameBytes > 0 && i.frameBytes+size > maxInboxBytes {
		return false
	}
	i.frameBytes += size
	return true
}

// handleStatus records the status that a peer has sent.
func (g *Group) handleStatus(id uint64, s peerStatus) {
	p := g.peers[id]
	if p == nil || p.sender == nil {
		return
	}
	if s.wantsLock && !p.wantsLock {
		p.requestedAt = time.Now()
	}
	p.peerStatus = s
	g.noteEcho(p)
	if p.lagging && s.applied >= g.appliedAtTick {
		p.lagging, p.caughtUpAt = false, time.Now()
	}
}

// updateOwnStatus refreshes this node's entry in peers.
func (g *Group) updateOwnStatus() {
	p := g.peers[g.opt.ID]
	wants := len(g.lockRequests) > 0 && !g.holdsLock() && g.err == nil
	if wants && !p.wantsLock {
		p.requestedAt = time.Now()
	}
	p.peerStatus = peerStatus{applied: g.applied, releasedIndex: g.releasedIndex, wantsLock: wants,
		waitsForApply: len(g.waiters) > 0 && g.holder != g.opt.ID}
}

// sendStatusChanges sends this node's status to the peers for which it has changed. A new applied
// index counts as a change only for peers that may be waiting for it: the lock holder and those in
// WaitApplied. It also tells the state machine when this node starts or stops lagging.
func (g *Group) sendStatusChanges() {
	g.updateOwnStatus()
	lagging := g.opt.LagsWithoutLease && !g.HasLease()
	for id, p := range g.peers {
		lagging = lagging || p.sender != nil && p.receiverLags
		s := g.peers[g.opt.ID].peerStatus
		s.receiverLags = p.lagging
		if id != g.holder && !p.waitsForApply {
			s.applied = p.lastSent.applied
		}
		s.clock, s.echo, s.reached = p.lastSent.clock, p.lastSent.echo, p.lastSent.reached
		needsLease := p.clock-s.echo > leaseDuration/2 || s.echo == 0 && p.clock != 0
		if s != p.lastSent || needsLease {
			g.sendStatus(p)
		}
	}
	if lagging != g.lagging {
		g.lagging = lagging
		g.opt.StateMachine.SetLagging(lagging)
	}
}

func (g *Group) sendStatus(p *peer) {
	if p.sender == nil {
		return
	}
	p.lastSent = g.peers[g.opt.ID].peerStatus
	p.lastSent.receiverLags, p.lastSent.clock, p.lastSent.echo = p.lagging, g.clock(), p.clock
	p.lastSent.reached = g.reachedPeers(p)
	_ = framing.SendUrgent(p.sender, KindStatus, p.lastSent.append) // repeated at the next tick
}

// broadcastStatus runs at every Raft tick. It resends the status to all peers, because frames may
// be lost, and times out snapshots in flight.
func (g *Group) broadcastStatus() {
	g.appliedAtTick = g.applied
	for id, p := range g.peers {
		g.sendStatus(p)
		if !p.snapshotDueAt.IsZero() && time.Since(p.snapshotDueAt) >= snapshotTimeout {
			g.reportUndelivered(id, pb.MsgSnap)
		}
	}
}

// flushOutbox sends the queued Raft messages. They are held until the event loop is idle so that
// they travel with the status frames: every frame that arrives alone wakes three goroutines.
func (g *Group) flushOutbox() {
	out := g.outbox
	g.outbox = g.outbox[:0]
	for i, m := range out {
		g.send(m)
		out[i] = nil
	}
}

// send sends one Raft message. All messages except snapshots overtake queue traffic, so that large
// messages on a slow connection neither cause an election nor block declarations.
func (g *Group) send(m *pb.Message) {
	id := m.GetTo()
	p := g.peers[id]
	send := framing.SendUrgent
	if m.GetType() == pb.MsgSnap {
		send = Sender.Send
		g.addForks(m)
	}
	if p == nil || p.sender == nil || send(p.sender, KindRaft, func(dst []byte) []byte {
		b, err := proto.MarshalOptions{}.MarshalAppend(dst, m)
		if err != nil {
			return dst // cannot happen for a message that Raft created
		}
		return b
	}) != nil {
		g.reportUndelivered(id, m.GetType())
	} else if m.GetType() == pb.MsgSnap {
		p.snapshotDueAt = time.Now().Add(time.Duration(len(m.GetSnapshot().GetData())) * snapshotByteTime)
	}
}

// reportUndelivered tells Raft that a message did not arrive. Without this, Raft would wait forever
// for the response to a snapshot, and the follower would never catch up.
func (g *Group) reportUndelivered(id uint64, kind pb.MessageType) {
	g.guard(func() {
		g.node.ReportUnreachable(id)
		if kind == pb.MsgSnap {
			g.node.ReportSnapshot(id, raft.SnapshotFailure)
		}
	})
	if p := g.peers[id]; p != nil {
		p.snapshotDueAt = time.Time{}
	}
}

// maybeCampaignEarly starts an election as soon as the leader is unreachable, without waiting for
// Raft's election timeout. It calls ForgetLeader repeatedly, because any delayed message from the
// old leader undoes that call. The delay before each campaign is random, to avoid split votes.
func (g *Group) maybeCampaignEarly() {
	switch {
	case g.leader != 0 && !g.isReachable(g.leader):
		g.guard(func() { _ = g.node.ForgetLeader() })
		if g.campaignTick == 0 {
			g.campaignTick = g.fastTicks + 1 + rand.IntN(3)
		}
	case g.leader != 0 || time.Since(g.leaderChangedAt) >= leaderlessTimeout:
		g.campaignTick = 0
	case g.campaignTick != 0 && g.fastTicks >= g.campaignTick && g.isVoter():
		g.guard(func() { _ = g.node.Campaign() })
		g.campaignTick = g.fastTicks + 2 + rand.IntN(6)
	}
}
