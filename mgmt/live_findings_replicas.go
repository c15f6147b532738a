package mgmt

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// replicationFindings returns the members that delay the cluster version, and this node's queues that await their
// default replicas. Both are notes while they are an ordinary phase of an upgrade.
func (d *diagnosis) replicationFindings() (all []finding) {
	if old := d.broker.Version.OlderNodes(); len(old) > 0 {
		f := nodeFinding("upgrade_pending", "the cluster version waits for "+strings.Join(old, ", ")+
			"; until then, durable classic queues have one copy",
			"upgrade and start each of these nodes. "+diagnose.ForgetNodeAdvice, object{{"nodes", old}})
		f.severity, f.access = severityNote, accessMonitor
		all = append(all, f)
	}
	if p := d.broker.Replicas.Progress(); p.Left > 0 {
		f := nodeFinding("awaiting_replicas",
			fmt.Sprintf("durable queues with one copy on node %s: %d, such as %q in virtual host %q; %s", d.broker.NodeName(),
				p.Left, p.Next.Name, p.Next.VHost, cmp.Or(p.Obstacle, "they are being replicated")),
			cmp.Or(p.Fix, "keep all nodes running"), object{{"count", p.Left}, {"reason", p.Obstacle}})
		if f.severity, f.access = severityNote, accessMonitor; p.Fix != "" {
			f.severity = severityWarn
		}
		all = append(all, f)
	}
	return all
}
