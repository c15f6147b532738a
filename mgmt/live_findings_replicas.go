package mgmt

import "github.com/leveretmq/leveret/mgmt/diagnose"

// replicationFindings returns the members that delay the cluster version, and this node's queues that await their
// default replicas. Both are notes while they are an ordinary phase of an upgrade.
func (d *diagnosis) replicationFindings() (all []diagnose.Finding) {
	if old := d.broker.Version.OlderNodes(); len(old) > 0 {
		all = append(all, diagnose.New("upgrade_pending", "nodes", old))
	}
	if p := d.broker.Replicas.Progress(); p.Left > 0 {
		f := diagnose.New("awaiting_replicas", "count", p.Left, "reason", p.Obstacle, "fix", p.Fix,
			"vhost", p.Next.VHost, "queue", p.Next.Name)
		if p.Fix != "" {
			f = f.As("blocked")
		}
		all = append(all, f)
	}
	return all
}
