package mgmt

// ConfigProblem is a setting that is not in effect although the operator may rely on it.
type ConfigProblem struct {
	Origin string // where the setting is, such as "rabbitmq.conf:12"
	Text   string // names the setting and the consequence
	Fix    string // the next step
}

// configFindings returns the problems of the configuration with which the node started. The text
// names the node, because the findings of all nodes are listed together.
func (d *diagnosis) configFindings() (all []finding) {
	for _, p := range d.node.ConfigProblems {
		f := nodeFinding("configuration_error", "node "+d.broker.NodeName()+": "+p.Origin+": "+p.Text,
			p.Fix+"; then restart the node", object{{"origin", p.Origin}})
		f.key, f.severity, f.access = p.Origin+p.Text, severityWarn, accessMonitor
		all = append(all, f)
	}
	return all
}
