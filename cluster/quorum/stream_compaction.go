package quorum

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/leveretmq/leveret/stream"
)

// The leader of a compacted stream tells its followers how far to compact, and asks for their progress, outside the
// Raft log; see package compaction.
//
// A follower must know every aborted transaction before it compacts. After a snapshot it lacks the state records that
// the leader has replaced during the transfer, until it has applied their successors. An order therefore takes effect
// at the leader's applied index, and a token proves that the leader has read that index after the last snapshot.

// compactionOrder is the argument of fetchCompaction. The zero value only asks for a compactionReport.
type compactionOrder struct{ below, index, term, token uint64 }

// compactionReport is the response to fetchCompaction.
type compactionReport struct {
	replica, token, cleaned, purge, applied uint64
	failure                                 string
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
	if now, after := s.followers(); after.term == 0 || after.term != before.term || !maps.Equal(now, members) {
		return nil, errMembersChanged
	}
	return reports, nil
}

// followers returns the node of every other replica, and the index and term for an order. They are zero unless this
// replica leads.
func (s *streamReplica) followers() (nodes map[uint64]uint64, at compactionOrder) {
	r := s.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil || r.lead == nil {
		return nil, at
	}
	nodes = map[uint64]uint64{}
	for _, id := range slices.Concat(r.conf.GetVoters(), r.conf.GetLearners(), r.wanted) {
		nodes[id] = r.nodeOf[id]
	}
	delete(nodes, r.self)
	return nodes, compactionOrder{index: r.applied, term: s.term()}
}

// term returns the current term of a running replica. r.mu must be held.
func (s *streamReplica) term() uint64 {
	status := s.r.raw.BasicStatus()
	return status.GetTerm()
}

func (s *streamReplica) orderFollower(id, node, below uint64) (got compactionReport, err error) {
	if !s.r.n.isReachable(node) {
		return got, errors.New("the node is unreachable")
	}
	if got, err = s.fetchReport(node, compactionOrder{}); err == nil && got.replica != id {
		err = errors.New("the replica is being replaced")
	}
	if err == nil && got.cleaned < below {
		_, order := s.followers()
		order.below, order.token = below, got.token
		_, err = s.fetchReport(node, order)
	}
	return got, err
}

// hasReports reports whether all nodes serve fetchCompaction. Until then no stream has transactions or compaction.
func (s *streamReplica) hasReports() bool { return s.r.n.opts.Upgraded == nil || s.r.n.opts.Upgraded() }

func (s *streamReplica) fetchReport(node uint64, o compactionOrder) (got compactionReport, _ error) {
	response, err := s.r.n.opts.Fetch(node,
		appendNumbers([]byte{fetchCompaction}, s.r.id, o.below, o.index, o.term, o.token))
	if err != nil || len(response) == 0 {
		return got, cmp.Or(err, errors.New("the replica is not running"))
	}
	in := newReader(response)
	got = compactionReport{in.Uvarint(), in.Uvarint(), in.Uvarint(), in.Uvarint(), in.Uvarint(), string(in.Rest())}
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
func (s *streamReplica) serveOrder(o compactionOrder) []byte {
	r := s.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil || r.raw == nil || s.store == nil {
		return nil
	}
	// A follower that always lags would never reach the index of the latest order, so it keeps the older one.
	if o.token == s.token && o.term == s.term() && s.order.below == 0 {
		s.order = o
	}
	s.obey()
	s.store.Compact(0) // repeats a purge that has failed
	p := s.store.Progress()
	return append(appendNumbers(nil, r.self, s.token, p.Cleaned, p.Purge, r.applied), p.Failure...)
}

// obey passes the waiting order to the Store if it is due. r.mu must be held.
func (s *streamReplica) obey() {
	if s.order.below > 0 && s.r.applied >= s.order.index {
		s.store.Compact(s.order.below)
		s.order = compactionOrder{}
	}
}

// voidOrders is called before the Store gets outcomes that may be incomplete. r.mu must be held.
func (s *streamReplica) voidOrders() {
	s.order, s.token = compactionOrder{}, rand.Uint64()
	s.store.CancelCompaction()
}

// checkPurged fails, and has the replica replaced, if it would copy a gap from the node from in place of a tombstone
// that it has never seen. Tombstones wait for every replica, so that happens only after force_boot with an old disk.
func (s *streamReplica) checkPurged(from uint64, have stream.Status) error {
	r := s.r
	r.mu.Lock()
	isNew := len(r.conf.GetVoters()) == 0 // it has only what it has copied since it became a member
	r.mu.Unlock()
	if isNew || have.Segments == 0 || !s.hasReports() {
		return nil
	}
	leader, err := s.fetchReport(from, compactionOrder{})
	if err == nil && have.End < leader.purge {
		err = fmt.Errorf("%w: they end at offset %d, and the tombstones below %d are removed",
			stream.ErrDiverged, have.End, leader.purge)
		r.withRaft(func() { s.markCorrupt(err) })
	}
	return err
}
