package quorum

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// The leader of a compacted stream tells its followers how far to compact, and asks for their progress, outside the
// Raft log; see package compaction.
// An order is safe at any time, because a Store compacts only as far as it knows the outcomes; see mixedUntil.

// compactionReport is the response to fetchCompaction.
type compactionReport struct {
	replica, cleaned, copiedClean uint64
	failure                       string
}

var errMembersChanged = errors.New("the stream's leader or members have changed")

// CompactFollowers implements stream.Replicated.
func (s *streamReplica) CompactFollowers(below uint64) (reports []stream.Report, err error) {
	n := s.r.n
	members, before := s.followers()
	for _, id := range slices.Sorted(maps.Keys(members)) {
		got, err := s.orderFollower(id, members[id], below)
		report := stream.Report{Node: fmt.Sprint(members[id]), Cleaned: got.cleaned, Failure: got.failure}
		if n.opts.NodeName != nil {
			report.Node = n.opts.NodeName(members[id])
		}
		if err != nil {
			report.Cleaned, report.Failure = 0, err.Error()
		}
		reports = append(reports, report)
	}
	// A replica that was added meanwhile may have copied messages that the others have compacted since.
	if now, after := s.followers(); after == 0 || after != before || !maps.Equal(now, members) {
		return nil, errMembersChanged
	}
	return reports, nil
}

// followers returns the node of every other replica, and the term. They are zero unless this replica leads.
func (s *streamReplica) followers() (nodes map[uint64]uint64, term uint64) {
	r := s.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil || r.lead == nil {
		return nil, 0
	}
	nodes = map[uint64]uint64{}
	for _, id := range slices.Concat(r.conf.GetVoters(), r.conf.GetLearners(), r.wanted) {
		nodes[id] = r.nodeOf[id]
	}
	delete(nodes, r.self)
	status := r.raw.BasicStatus()
	return nodes, status.GetTerm()
}

func (s *streamReplica) orderFollower(id, node, below uint64) (got compactionReport, err error) {
	if !s.r.n.isReachable(node) {
		return got, errors.New("the node is unreachable")
	}
	if got, err = s.fetchReport(node, below); err == nil && got.replica != id {
		err = errors.New("the replica is being replaced")
	}
	return got, err
}

// fetchReport also orders the replica to compact below an offset, which may be 0.
func (s *streamReplica) fetchReport(node, below uint64) (got compactionReport, _ error) {
	response, err := s.r.n.opts.Fetch(node, appendNumbers([]byte{fetchCompaction}, s.r.id, below))
	if err != nil || len(response) == 0 {
		return got, cmp.Or(err, errors.New("the replica is not running"))
	}
	in := newReader(response)
	got = compactionReport{in.Uvarint(), in.Uvarint(), in.Uvarint(), string(in.Rest())}
	if in.Failed() {
		return got, errMalformed
	}
	return got, nil
}

func appendNumbers(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// serveOrder responds to fetchCompaction.
func (s *streamReplica) serveOrder(below uint64) []byte {
	r := s.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil || r.raw == nil || s.store == nil {
		return nil
	}
	s.store.Compact(below) // also repeats a purge that has failed
	p := s.store.Progress()
	return append(appendNumbers(nil, r.self, p.Cleaned, s.copiedClean), p.Failure...)
}

// noteCopiedClean sets copiedClean before an empty Store copies the files of the node from. A later leader may have
// compacted less, but not less than a stream.Purge.Clean for which this replica was not asked.
func (s *streamReplica) noteCopiedClean(from uint64, store *stream.Store) error {
	if segments, _ := store.Layout(); len(segments) > 0 {
		return nil
	}
	leader, err := s.fetchReport(from, 0)
	if err != nil {
		return err
	}
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	s.copiedClean = max(s.copiedClean, leader.cleaned, leader.copiedClean)
	return nil
}

// applyClean applies a committed stream.Purge.Clean. That waits for every replica, so one that has compacted less was
// restored from an older backup than the leader. Its files can have aborted batches and deleted values of which nothing
// else remains, so it is replaced. r.mu must be held.
func (s *streamReplica) applyClean(below uint64) {
	switch have := max(s.store.Progress().Cleaned, s.copiedClean); {
	case have >= below:
		s.store.ForgetAborts(below)
	case slices.Equal(s.r.conf.GetVoters(), []uint64{s.r.self}): // no better copy exists
		s.copiedClean = below
	default:
		s.store.StopCompaction("the replica is being replaced") // a pass would also hide the fault from the next start
		s.markCorrupt(fmt.Errorf("%w: they are compacted up to offset %d, not %d", stream.ErrDiverged, have, below))
	}
}
