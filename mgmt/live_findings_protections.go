package mgmt

import "fmt"

// missingProtectionFindings returns one finding for each virtual host and each protection that
// queues in it ask for but do not have.
func (d *diagnosis) missingProtectionFindings() (all []finding) {
	for _, u := range d.broker.UnprotectedQueues() {
		queues := fmt.Sprintf("queue %q", u.First)
		if u.Count > 1 {
			queues += fmt.Sprintf(" and %d more", u.Count-1)
		}
		f := nodeFinding("missing_protection",
			fmt.Sprintf("%s has no effect on %s in virtual host %q: %s", u.Key, queues, u.VHost, u.Problem), u.Fix,
			object{{"key", u.Key}, {"queue", u.First}, {"queues", u.Count}})
		f.severity, f.queue.vhost, f.key = severityWarn, u.VHost, u.Key
		all = append(all, f)
	}
	return all
}
