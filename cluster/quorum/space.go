package quorum

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/persistence"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A follower without disk space drops entries with messages, as a lossy network would. Its message store thus stays
// writable for votes, and for the queues that the node leads. The leader repeats the entries until they fit. Once it
// has compacted them, it sends a snapshot, whose settlements free space first.

// spacePause is how long a follower ignores MsgApps after it has dropped entries. Any response would make the leader
// send them all again immediately.
const spacePause = 2 * time.Second

// droppedEntries describes the last entries that found no space. replica.mu guards it.
type droppedEntries struct {
	at    time.Time
	bytes int
}

// fitToDisk removes the entries from a MsgApp for which the disk has no space. It returns false if Raft must not get
// the message at all. r.mu must be held.
func (r *replica) fitToDisk(m *pb.Message) bool {
	log, size := r.n.log, 0
	if d := r.dropped; d != nil && time.Since(d.at) < spacePause && log.Room(d.bytes) != persistence.EnoughRoom {
		return false
	}
	for _, e := range m.GetEntries() {
		size += len(e.GetData())
	}
	if size == 0 || m.GetIndex() > r.last.index { // Raft rejects a MsgApp after a gap
		return true
	}
	room := log.Room(size)
	if room == persistence.EnoughRoom {
		r.dropped = nil
		return true
	}
	first, committed := slices.IndexFunc(m.GetEntries(), storesMessage), lastIndexOf(m) <= m.GetCommit()
	if first < 0 {
		return true
	}
	log.Demand(size)
	switch {
	case committed && size <= idleRetainedBytes: // the leader may never compact them, and settlements may follow
		return true
	case !committed && r.dropped != nil && room == persistence.ScarceRoom: // the other replicas have no space either
		return true
	}
	r.dropped, m.Entries = &droppedEntries{time.Now(), size}, m.Entries[:first]
	return first > 0
}

// storesMessage is false for the state records of a stream, which its retention needs.
func storesMessage(e *pb.Entry) (yes bool) {
	if e.GetType() == pb.EntryNormal {
		_, _ = eachOp(e.GetData(), func(o *op) { yes = yes || o.kind == opStore && o.x < keyBase })
	}
	return yes
}

// fitsInline reports whether the last chunk of a snapshot may travel inside it, where nothing reserves space for it.
func (r *replica) fitsInline(size int) bool {
	if size == 0 || size >= maxInlineBytes {
		return size == 0
	}
	room := r.n.log.Room(size)
	return room == persistence.EnoughRoom || room == persistence.ScarceRoom && r.stream != nil
}

// HasDiskSpace implements remote.DiskBackend. Local publishers have waited for space already. A leadership that has
// ended stores nothing, so it discards its waiting batches, which their node resends to the next leader.
func (s *peerClients) HasDiskSpace(bytes int) bool {
	r := s.lead.r
	if s.node == r.n.opts.NodeID || r.n.log.Admit(bytes) {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lead != s.lead
}
