package mgmt

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// Findings are reported for the cluster as a whole. Each node diagnoses its own queues. The node
// that collects the findings adds those for the peers that did not respond to it, and for the queues
// that have no leader.

// outageFindings returns the findings that no node can report about itself.
func (c *request) outageFindings(unreachable []string, vhost string) list {
	all := c.unreachableNodesFinding(unreachable, vhost)
	since := cmp.Or(c.srv.feed.unreachableSince(len(unreachable) > 0), c.broker().Now())
	var down []*finding
	for _, ref := range c.downQueues(unreachable) {
		h := ref.Health()
		if h.Replicas == 0 || h.Availability != broker.Down {
			continue // the finding about the nodes counts the queue
		}
		in, name, _ := ref.Identity()
		found := diagnose.Health(&h)
		f := &finding{findingKey: findingKey{code: found.Code, queue: resourceName{in, name}},
			severity: severityByCode[found.Code], messages: -1, text: found.Text, fix: found.Fix, since: since}
		for _, x := range found.Evidence {
			f.evidence = append(f.evidence, field{x.Name, x.Value})
		}
		down = append(down, f)
	}
	slices.SortFunc(down, compareFindings)
	visible, _ := c.visibleFindings(down, vhost)
	for _, o := range visible {
		all = append(all, materialize(o))
	}
	return all
}

// unreachableSince records whether any peer is unreachable, and returns when requests first noticed
// the current outage. It returns the zero time if there is no outage.
func (f *liveFeed) unreachableSince(anyUnreachable bool) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !anyUnreachable:
		f.unreachableAt = time.Time{}
	case f.unreachableAt.IsZero():
		f.unreachableAt = f.broker.Now()
	}
	return f.unreachableAt
}

// unreachableNodesFinding returns the finding for unreachable nodes, with the number of queues that
// are unavailable. It returns nil if all nodes responded, or if the user lacks the monitoring and
// administrator tags.
func (c *request) unreachableNodesFinding(unreachable []string, vhost string) list {
	since := c.srv.feed.unreachableSince(len(unreachable) > 0)
	if len(unreachable) == 0 || !c.isMonitor() {
		return nil
	}
	all, queues, canSee := len(c.srv.peerNames())+1, 0, c.vhostFilter()
	selected := func(in string) bool { return canSee(in) && (vhost == "" || in == vhost) }
	for _, ref := range c.broker().Views.QueueRefs(selected) {
		if h := ref.Health(); h.Availability == broker.Down || slices.Contains(unreachable, h.Leader) {
			queues++
		}
	}
	hasMajority := c.srv.hasMajorityWithout(unreachable)
	f := nodeFinding("nodes_away",
		fmt.Sprintf("%d of %d cluster nodes are unreachable: %s", len(unreachable), all, strings.Join(unreachable, ", ")),
		"start each unreachable node. If it is running, check both nodes' logs for connection errors. "+
			diagnose.ForgetNodeAdvice,
		object{{"nodes", unreachable}, {"of", all}, {"queues", queues}, {"has_majority", hasMajority}})
	f.since = since
	if queues > 0 {
		f.severity = severityBad
		f.text += fmt.Sprintf("; unavailable queues: %d", queues)
	}
	if !hasMajority {
		f.severity = severityBad
		f.text += ". Without a majority of nodes, declarations fail and replicated queues are unavailable"
		if c.broker().Nodes.MayMissDefinitions() {
			f.text += ". This node refuses messages for exchanges, because it may lack bindings"
		}
	}
	return list{materialize(append(f.object(0, f.evidence), field{"node", c.srv.nodeName()}))}
}

// groupFindings sorts the findings of several nodes, worst first. It reports many queues with one
// cause as one finding, whichever nodes host them.
func groupFindings(all list) list {
	queues := map[string]int64{}
	for _, f := range all {
		if n, _ := member(f, "queues").(int64); stringMember(f, "queue") != "" {
			queues[stringMember(f, "code")] += n
		}
	}
	slices.SortStableFunc(all, compareFindingObjects)
	reported := map[string]bool{}
	return slices.DeleteFunc(all, func(f any) bool {
		code := stringMember(f, "code")
		grouped := stringMember(f, "queue") != "" && queues[code] >= minGroupedFindings
		switch {
		case strings.HasPrefix(code, "kafka_"), strings.HasPrefix(code, "link_"), strings.HasPrefix(code, "partition_"),
			code == "federation_policy", code == "schedule_blocked", code == "upgrade_pending":
			// Several nodes report the same problem.
			code += stringMember(f, "text")
		case strings.HasPrefix(code, "zone_"), code == "too_few_zones": // the counts of two nodes can differ for a moment
			evidence := member(f, "evidence")
			code += stringMember(evidence, "tag") + "\x00" + stringMember(evidence, "zone")
		case !grouped && code != "guest": // every node reports the same guest user
			return false
		}
		if again := reported[code]; again {
			return true
		}
		reported[code] = true
		if o, ok := f.(object); ok && grouped {
			text := stringMember(f, "text")
			if member(f, "queues") != int64(1) { // its node has already grouped several queues
				_, text, _ = strings.Cut(text, groupSeparator)
			}
			o.set("queues", queues[code])
			o.set("text", fmt.Sprint(queues[code], groupSeparator, text))
		}
		return false
	})
}

// compareFindingObjects is compareFindings for findings that were decoded from JSON.
func compareFindingObjects(x, y any) int {
	messages := func(f any) (n int64) {
		for _, name := range []string{"ready", "unacked", "count"} {
			count, _ := member(member(f, "evidence"), name).(int64)
			n += count
		}
		return n
	}
	order := cmp.Or(cmp.Compare(severityRank[stringMember(x, "severity")], severityRank[stringMember(y, "severity")]),
		-cmp.Compare(scopeRank[stringMember(x, "code")], scopeRank[stringMember(y, "code")]),
		-cmp.Compare(messages(x), messages(y)))
	for _, name := range []string{"code", "vhost", "queue", "exchange", "node"} {
		order = cmp.Or(order, strings.Compare(stringMember(x, name), stringMember(y, name)))
	}
	return order
}

// countProblems counts the findings that are more severe than a note.
func countProblems(all list) (n int64) {
	for _, f := range all {
		if stringMember(f, "severity") != severityNote {
			n++
		}
	}
	return n
}

// clusterFindings merges this node's findings with those in c.peerResponses.
func (c *request) clusterFindings(own []object) any {
	all, _ := parseJSON(appendJSON(nil, own)) // cannot fail on our own output
	found, _ := all.(list)
	missing := c.srv.peerNames()
	for _, t := range c.peerResponses {
		remote, _ := t.body.(list)
		found = append(found, remote...)
		missing = slices.DeleteFunc(missing, func(node string) bool { return node == t.node })
	}
	return groupFindings(append(found, c.outageFindings(missing, "")...))
}
