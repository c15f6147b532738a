package quorum

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// This file gives the operations simulation (package quorum_test) a view of the replicas. That
// simulation runs whole nodes, whose packages import this one.

// Seeds returns the range of seeds that the flags -seed and -seeds select.
func Seeds() (from, count uint64) { return *firstSeed, testkit.Seeds(*seeds, 10, 2) }

// KeepEntries lowers Options.RetainedEntries, so that replicas often need a snapshot. It must be
// called before RestoreReplicas.
func (n *Node) KeepEntries(entries uint64) { n.opts.RetainedEntries = entries }

// Inspection is the state of one replica.
type Inspection struct {
	Queue, Replica       uint64
	Applied, Last        uint64
	Voters, Learners     []uint64 // sorted
	Watermarks           string   // the next sequence number and the deduplication table
	IsLeader, CatchingUp bool
	Stopped              bool  // it takes no part in Raft
	Corrupt              bool  // it waits to be replaced
	Fault                error // why it stopped, unless its node lost data or its queue was deleted
	LogBytes             int   // of the Raft entries in memory
}

// Inspect returns the state of all replicas of this node.
func (n *Node) Inspect() (all []Inspection) {
	for _, r := range n.allReplicas() {
		r.mu.Lock()
		in := Inspection{Queue: r.id, Replica: r.self, Applied: r.applied, Last: r.last.index,
			Watermarks: fmt.Sprint(r.state.nextSeq, r.state.lastBatches),
			Voters:     slices.Sorted(slices.Values(r.conf.GetVoters())),
			Learners:   slices.Sorted(slices.Values(r.conf.GetLearners())),
			IsLeader:   r.isLeader, CatchingUp: r.catchingUp, Stopped: r.stopErr != nil, LogBytes: r.bytesInMemory()}
		in.Corrupt = r.corruptErr != nil
		if !errors.Is(r.stopErr, errLost) && !errors.Is(r.stopErr, errDeleted) {
			in.Fault = r.stopErr
		}
		r.mu.Unlock()
		all = append(all, in)
	}
	return all
}

// bytesInMemory measures the entries without relying on the replica's own count. r.mu must be held.
func (r *replica) bytesInMemory() (bytes int) {
	if r.storage == nil {
		return 0
	}
	from, _ := r.storage.FirstIndex() // MemoryStorage returns no error here
	to, _ := r.storage.LastIndex()
	es, _ := r.storage.Entries(from, to+1, math.MaxUint64) // an error means that there are none
	for _, e := range es {
		bytes += len(e.GetData())
	}
	return bytes
}

// IsChangingMembers reports whether some replica has a membership change that it has not applied.
func (n *Node) IsChangingMembers() bool {
	return slices.ContainsFunc(n.allReplicas(), func(r *replica) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.raw != nil && r.stopErr == nil && slices.ContainsFunc(r.unapplied(), func(e *pb.Entry) bool {
			return e.GetType() != pb.EntryNormal
		})
	})
}

// MissedChange compares another node's replica with the Raft log that this node has in memory. It
// returns the index of the last membership change up to the other's applied index if the other's
// members do not include it, else 0.
func (n *Node) MissedChange(other Inspection) uint64 {
	r := n.replica(other.Queue)
	if r == nil {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil || r.applied < other.Applied {
		return 0
	}
	from, _ := r.storage.FirstIndex() // MemoryStorage returns no error here
	if from > other.Applied {
		return 0
	}
	es, _ := r.storage.Entries(from, other.Applied+1, math.MaxUint64)
	conf := &pb.ConfState{Voters: other.Voters, Learners: other.Learners}
	for _, e := range slices.Backward(es) {
		if c, err := parseMemberChange(e); err == nil {
			if sameMembers(c.apply(conf), conf) {
				break
			}
			return c.index
		}
	}
	return 0
}

// Contents reads all messages of a replica from the message store, and describes them with their
// delivery state.
func (n *Node) Contents(queue uint64) (string, error) {
	r := n.replica(queue)
	if r == nil {
		return "", errDeleted
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var text strings.Builder
	var errs []error
	r.state.each(func(seq uint64, at record) {
		c, err := n.readContent(at.pos, at.size)
		errs = append(errs, err)
		fmt.Fprintf(&text, "%d:%x%v ", seq, crc32.ChecksumIEEE(slices.Concat(c.route, c.props, c.body)),
			r.state.delivery(seq))
		if attr := r.state.attr(seq); len(attr) > 0 {
			fmt.Fprintf(&text, "%q ", attr)
		}
	})
	return text.String(), errors.Join(errs...)
}

// StreamRecords returns how many records of a stream's messages the replica keeps in the message
// store. It fails if the first message that is not in the segment files has none.
func (n *Node) StreamRecords(id uint64) (count int, err error) {
	r := n.replica(id)
	if r == nil {
		return 0, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.raw == nil || r.stopErr != nil || r.corruptErr != nil {
		return 0, nil
	}
	status := r.stream.store.Status()
	if offset := max(status.Flushed, status.LocalStart); offset+1 < r.state.nextSeq && r.state.find(offset+1).pos == 0 {
		err = fmt.Errorf("offset %d is neither in a segment file nor in the message store: %+v", offset, status)
	}
	for _, b := range r.state.blocks {
		count += b.live
	}
	return count, err
}

// LeaderQueue returns the queue with this ID if the node leads it, and otherwise nil.
func (n *Node) LeaderQueue(id uint64) *queue.Queue {
	if l := n.activeLeadership(id); l != nil {
		return l.q
	}
	return nil
}

// BeforeContents makes a catch-up call f before it fetches records. No catch-up may be running.
func (n *Node) BeforeContents(f func()) {
	fetch := n.opts.Fetch
	n.opts.Fetch = func(node uint64, request []byte) ([]byte, error) {
		if request[0] == fetchContents {
			f()
		}
		return fetch(node, request)
	}
}
