package compaction

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// State summarizes the compaction of a stream on its leader. The values are part of the HTTP API.
type State string

// The states.
const (
	Idle     State = "idle"
	Running  State = "running"
	Failed   State = "failed"
	Archived State = "archived" // the stream is not compacted, because it has an archive
	Inactive State = "inactive" // nor is it without Options.Enabled
)

// Status describes the compaction of a stream that this node leads.
type Status struct {
	stream.Name
	stream.Progress
	State             State
	Bytes, DirtyBytes int64           // of all segments, and of those that are not wholly compacted
	Followers         []stream.Report // read-only
}

// Stream returns the status of the stream with a queue ID, or false unless this node leads its compaction.
func (n *Node) Stream(id uint64) (s Status, ok bool) {
	n.mu.Lock()
	l := n.led[id]
	if l != nil {
		s.Name, s.Followers = l.name, l.followers
	}
	n.mu.Unlock()
	if l == nil {
		return s, false
	}
	state, ok := l.leader.Compaction()
	s.Progress = l.store.Progress()
	segments, _ := l.store.Layout()
	for _, g := range segments {
		if s.Bytes += g.Bytes; g.End > s.Cleaned {
			s.DirtyBytes += g.Bytes
		}
	}
	switch {
	case state.Archived:
		s.State, s.Failure, s.Followers = Archived, "", nil
	case !n.opt.Enabled():
		s.State = Inactive
	case s.Failure != "":
		s.State = Failed
	case hasWork(l.store):
		s.State = Running
	default:
		s.State = Idle
	}
	return s, ok
}

// Streams returns the status of all compacted streams that this node leads, by ascending queue ID.
func (n *Node) Streams() (all []Status) {
	n.mu.Lock()
	ids := slices.Sorted(maps.Keys(n.led))
	n.mu.Unlock()
	for _, id := range ids {
		if s, ok := n.Stream(id); ok {
			all = append(all, s)
		}
	}
	return all
}
