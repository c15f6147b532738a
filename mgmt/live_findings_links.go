package mgmt

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/link"
)

// Each node reports the links that it runs. Every node reports the links that none runs, and the federation policies
// without effect. They word these identically, so that groupFindings lists each of them once.

// linkBlockedThreshold is how long a link may be blocked before that is a finding.
const linkBlockedThreshold = 30 * time.Second

// linkProblems describes the states of a link that are findings. The code of a finding is "link_" and the state.
var linkProblems = map[link.State]struct{ predicate, fix string }{
	link.Failed: {"failing",
		"fix the cause on the source or the destination, or correct the definition; the link retries by itself"},
	link.Blocked: {"blocked",
		"make the destination accept messages again; the link then resumes by itself"},
	link.Stopped: {"stopped", "fix the cause, then set or restart the link"},
	link.Waiting: {"not running on any node",
		"start the nodes that are down; the link then starts by itself"},
	link.Paused: {"paused",
		"messages wait at the source until you run `leveret ctl resume_shovel` or `resume_federation_upstream`"},
}

func (d *diagnosis) linkFindings() []finding {
	if d.links == nil {
		return nil
	}
	all := d.links.Complete(d.links.Local())
	return slices.Concat(linkStateFindings(all, time.Now()), suspendedLinkFindings(all),
		d.federationPolicyFindings(all))
}

// suspendedLinkFindings returns one finding for all suspended links.
func suspendedLinkFindings(links []link.Status) []finding {
	i := slices.IndexFunc(pointers(links), (*link.Status).IsSuspended)
	if i < 0 {
		return nil
	}
	f := nodeFinding("links_suspended", links[i].Reason, "run `leveret ctl resume_links`, unless this is a copy whose "+
		"original node or cluster still runs", object{})
	f.access = accessMonitor
	return []finding{f}
}

// linkStateFindings returns the findings for the links that move no messages. One unreachable broker can affect many
// links, so a finding covers all links of an upstream, or all shovels of a virtual host that have the same reason.
func linkStateFindings(links []link.Status, now time.Time) (all []finding) {
	type cause struct {
		state                   link.State
		vhost, upstream, reason string
	}
	groups := map[cause][]*link.Status{}
	for _, s := range pointers(links) {
		if _, isProblem := linkProblems[s.State]; !isProblem || s.IsFinished() || s.IsSuspended() ||
			s.State == link.Blocked && s.Held == 0 && now.Sub(s.Since) < linkBlockedThreshold {
			continue
		}
		c := cause{state: s.State, vhost: s.VHost, upstream: s.Upstream}
		if s.Kind.IsShovel() {
			c.reason = s.Reason
		}
		groups[c] = append(groups[c], s)
	}
	for _, group := range groups {
		all = append(all, linkFinding(group))
	}
	return all
}

// linkFinding returns the finding for links that have the same state and virtual host.
func linkFinding(group []*link.Status) finding {
	s := group[0]
	problem, subject := linkProblems[s.State], describeLink(s)+" is "
	if len(group) > 1 {
		subject = fmt.Sprintf("%s and %d more are ", describeLink(s), len(group)-1)
	}
	text := strings.TrimRight(subject+problem.predicate+": "+s.Reason, ":. ")
	f := nodeFinding("link_"+string(s.State), text, problem.fix,
		object{{"type", string(s.Kind)}, {"name", s.Name}, {"upstream", s.Upstream}, {"links", len(group)},
			{"reason", s.Reason}})
	f.key, f.queue.vhost, f.since, f.access = s.ID(), s.VHost, s.Since, accessMonitor
	if s.Kind == link.StaticShovel {
		f.access = accessAdmin
	}
	if rest, isDisabled := strings.CutPrefix(s.Reason, "plugin "); isDisabled && s.State == link.Waiting {
		plugin, _, _ := strings.Cut(rest, " ")
		f.fix = enablePluginAdvice(plugin) + ", or delete the link's definition"
	} else if s.Held > 0 {
		f.fix = "bind a queue to the exchange, or correct the shovel's destination; to discard such messages instead, " +
			"set its dest-unroutable to drop"
	} else if s.State == link.Waiting {
		f.immediate = false // a link also waits for a moment during a leader election
	}
	return f
}

func describeLink(s *link.Status) string {
	switch {
	case s.Kind == link.StaticShovel && s.Node != "":
		return fmt.Sprintf("static shovel %q on node %s", s.Name, s.Node)
	case s.Kind == link.StaticShovel:
		return fmt.Sprintf("static shovel %q", s.Name)
	case s.Kind == link.DynamicShovel:
		return fmt.Sprintf("shovel %q in virtual host %q", s.Name, s.VHost)
	}
	return fmt.Sprintf("the federation link from upstream %q to %s %q in virtual host %q",
		s.Upstream, s.Kind, s.Name, s.VHost)
}

// federationPolicy holds the federation keys of a policy's definition.
type federationPolicy struct {
	Upstream *string `json:"federation-upstream"`
	Set      *string `json:"federation-upstream-set"`
	Pattern  *string `json:"federation-upstream-pattern"`
}

// federationPolicyFindings reports the policies whose federation keys have no effect, unless a link's finding gives
// the same cause.
func (d *diagnosis) federationPolicyFindings(links []link.Status) (all []finding) {
	plugin := broker.LinkPlugin(broker.ComponentUpstream)
	upstreams := d.broker.Parameters.List(broker.ComponentUpstream)
	for _, p := range d.broker.Policies.List(false) {
		var keys federationPolicy
		if json.Unmarshal(p.Definition, &keys) != nil || keys == (federationPolicy{}) {
			continue
		}
		var cause, fix string
		hasUpstream := slices.ContainsFunc(upstreams, d.upstreamFilter(p, keys))
		switch {
		case hasUpstream && slices.ContainsFunc(links, func(s link.Status) bool {
			return !s.Kind.IsShovel() && s.VHost == p.VHost
		}):
			continue
		case !d.isFederationEnabled():
			cause, fix = "plugin "+plugin+" is not enabled", enablePluginAdvice(plugin)
		case !hasUpstream:
			cause, fix = "it names no existing upstream", "create the upstream in that virtual host"
		default:
			continue
		}
		f := nodeFinding("federation_policy", fmt.Sprintf("policy %q in virtual host %q federates nothing, because %s",
			p.Name, p.VHost, cause), fix+", or remove the federation key from the policy", object{{"policy", p.Name}})
		f.key, f.queue.vhost = p.Name, p.VHost
		all = append(all, f)
	}
	return all
}

// isFederationEnabled reports whether any node has the federation plugin enabled.
func (d *diagnosis) isFederationEnabled() bool {
	return d.links.Plugins().Federation || slices.ContainsFunc(d.broker.Links.Nodes(),
		func(n broker.LinkNode) bool { return n.Federation })
}

// upstreamFilter returns a function that reports whether a policy names an upstream.
func (d *diagnosis) upstreamFilter(p meta.Policy, keys federationPolicy) func(meta.Parameter) bool {
	matches := func(string) bool { return true }
	switch {
	case keys.Upstream != nil:
		matches = func(name string) bool { return name == *keys.Upstream }
	case keys.Set == nil:
		matches, _ = broker.Matcher(*keys.Pattern) // an invalid pattern matches nothing
	case *keys.Set != "all":
		type member struct{ Upstream string }
		var members []member
		set, _ := d.broker.Parameters.Get(
			meta.ParameterName{Component: broker.ComponentUpstreamSet, VHost: p.VHost, Name: *keys.Set})
		_ = json.Unmarshal(set.Value, &members) // a missing or invalid set has no members
		matches = func(name string) bool { return slices.Contains(members, member{name}) }
	}
	return func(u meta.Parameter) bool { return u.VHost == p.VHost && matches != nil && matches(u.Name) }
}
