package mgmt

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/service/link"
)

// Each node reports the links that it runs. Every node reports the links that none runs, and the federation policies
// without effect.

// linkBlockedThreshold is how long a link may be blocked before that is a finding.
const linkBlockedThreshold = 30 * time.Second

// linkCodes gives the code of the finding for the states in which a link moves no messages.
var linkCodes = map[link.State]string{
	link.Failed:  "link_failed",
	link.Blocked: "link_blocked",
	link.Stopped: "link_stopped",
	link.Waiting: "link_waiting",
	link.Paused:  "link_paused",
}

func (d *diagnosis) linkFindings() []diagnose.Finding {
	if d.links == nil {
		return nil
	}
	all := d.links.Complete(d.links.Local())
	return slices.Concat(linkStateFindings(all, time.Now()), suspendedLinkFindings(all),
		d.federationPolicyFindings(all))
}

// suspendedLinkFindings returns one finding for all suspended links.
func suspendedLinkFindings(links []link.Status) []diagnose.Finding {
	i := slices.IndexFunc(pointers(links), (*link.Status).IsSuspended)
	if i < 0 {
		return nil
	}
	return []diagnose.Finding{diagnose.New("links_suspended", "reason", links[i].Reason)}
}

// linkStateFindings returns the findings for the links that move no messages. One unreachable broker can affect many
// links, so a finding covers all links of an upstream, or all shovels of a virtual host that have the same reason.
func linkStateFindings(links []link.Status, now time.Time) (all []diagnose.Finding) {
	type cause struct {
		state                   link.State
		vhost, upstream, reason string
	}
	groups := map[cause][]*link.Status{}
	for _, s := range pointers(links) {
		if linkCodes[s.State] == "" || s.IsFinished() || s.IsSuspended() ||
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
func linkFinding(group []*link.Status) diagnose.Finding {
	s := group[0]
	evidence := []any{"type", s.Kind, "name", s.Name, "upstream", s.Upstream, "link", describeLink(s),
		"links", len(group), "reason", s.Reason}
	if s.Kind == link.StaticShovel { // each node has its own
		evidence = append(evidence, "node", s.Node)
	}
	f := diagnose.New(linkCodes[s.State], evidence...).In(s.VHost).StartedAt(s.Since)
	if s.Kind == link.StaticShovel {
		f.Audience = diagnose.Administrators
	}
	if rest, isDisabled := strings.CutPrefix(s.Reason, "plugin "); isDisabled && s.State == link.Waiting {
		plugin, _, _ := strings.Cut(rest, " ")
		f.Evidence["fix"] = enablePluginAdvice(plugin)
		return f.As("plugin")
	} else if s.Held > 0 {
		return f.As("held")
	}
	f.Delayed = s.State == link.Waiting // a link also waits for a moment during a leader election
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
func (d *diagnosis) federationPolicyFindings(links []link.Status) (all []diagnose.Finding) {
	plugin := broker.LinkPlugin(broker.ComponentUpstream)
	upstreams := d.broker.Parameters.List(broker.ComponentUpstream)
	for _, p := range d.broker.Policies.List(false) {
		var keys federationPolicy
		if json.Unmarshal(p.Definition, &keys) != nil || keys == (federationPolicy{}) {
			continue
		}
		f := diagnose.New("federation_policy", "policy", p.Name).In(p.VHost)
		hasUpstream := slices.ContainsFunc(upstreams, d.upstreamFilter(p, keys))
		switch {
		case hasUpstream && slices.ContainsFunc(links, func(s link.Status) bool {
			return !s.Kind.IsShovel() && s.VHost == p.VHost
		}):
			continue
		case !d.isFederationEnabled():
			f.Evidence["plugin"], f.Evidence["fix"] = plugin, enablePluginAdvice(plugin)
			all = append(all, f.As("plugin"))
		case !hasUpstream:
			all = append(all, f)
		}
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
