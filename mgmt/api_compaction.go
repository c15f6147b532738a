package mgmt

import (
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/compaction"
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
// leads. They name streams of all virtual hosts, so only users with the tag monitoring see them.
func compactedStreamFindings(node string, led []compaction.Status) (all []finding) {
	for _, s := range led {
		add := func(code, replica, problem, fix string) {
			if !slices.ContainsFunc(all, func(f finding) bool { return f.code == code && f.key == replica }) {
				f := nodeFinding(code, fmt.Sprintf("stream %q in virtual host %q %s", s.Stream, s.VHost, problem), fix,
					object{{"replica", replica}})
				f.key, f.severity, f.access = replica, severityWarn, accessMonitor
				all = append(all, f)
			}
		}
		stuck := func(node, failure string) {
			add("compaction_stuck", node,
				fmt.Sprintf("cannot be compacted on node %s, so all replicas keep their tombstones: %s", node, failure),
				"start that node, or free 8 MiB more than one segment on its disk, and compaction continues; "+
					"if the only replica is corrupt, restore a backup, or remove the corrupt messages "+
					"with retention, which also deletes all older messages")
		}
		switch s.State {
		case compaction.Archived:
			add("compaction_archived", node, "is not compacted, because it has an archive",
				"turn off compaction, or replace the policy key archive by export and let the archived messages expire; "+
					"that deletes them permanently, even the latest of a key, and starts compaction")
		case compaction.Inactive:
			add("compaction_inactive", node, "is not compacted, because an earlier build has stored the setting",
				"upgrade all nodes, then set stream-compaction in a policy; "+
					"compaction then permanently deletes all but the latest message of each key")
		case compaction.Failed:
			stuck(node, s.Failure)
		}
		for _, r := range s.Followers {
			if r.Failure != "" && s.Target > 0 {
				stuck(r.Node, r.Failure)
			}
		}
	}
	return all
}
