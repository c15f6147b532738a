package mgmt

import (
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/queue/compaction"
)

// compactionStatus returns the field "compaction", which only a compacted stream has.
func (q *queueRow) compactionStatus() any {
	if !q.is(stream) {
		return absent{}
	}
	b := q.cache.c.broker()
	s, ok := b.Compaction.Stream(q.ID)
	if !ok {
		return absent{}
	}
	replicas := list{object{{"node", b.NodeName()}, {"compacted_offset", s.Cleaned}, {"error", orNull(s.Failure)}}}
	for _, r := range s.Followers {
		replicas = append(replicas, object{{"node", r.Node}, {"compacted_offset", r.Cleaned},
			{"error", orNull(r.Failure)}})
	}
	return object{{"state", string(s.State)}, {"compacted_offset", s.Cleaned}, {"target_offset", s.Target},
		{"tombstone_offset", s.Purge}, {"bytes", s.Bytes}, {"dirty_bytes", s.DirtyBytes}, {"replicas", replicas}}
}

// compactedStreamFindings returns a finding for each kind of problem on each node, among the streams that this node
// leads.
func compactedStreamFindings(node string, led []compaction.Status) (all []diagnose.Finding) {
	for _, s := range led {
		add := func(code, replica, failure string) {
			f := diagnose.New(code, "vhost", s.VHost, "stream", s.Stream, "replica", replica, "error", failure)
			if indexOfFinding(all, &f) < 0 {
				all = append(all, f)
			}
		}
		switch s.State {
		case compaction.Archived:
			add("compaction_archived", node, "")
		case compaction.Inactive:
			add("compaction_inactive", node, "")
		case compaction.Failed:
			add("compaction_stuck", node, s.Failure)
		}
		for _, r := range s.Followers {
			if r.Failure != "" && s.Target > 0 {
				add("compaction_stuck", r.Node, r.Failure)
			}
		}
	}
	return all
}
