package broker

import (
	"fmt"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/pcre"
	"github.com/leveretmq/leveret/message"
)

// The matching time of a backtracking pattern can double with each character of a name. A policy is
// therefore timed against all existing names before it is set, and again at each startup.

// maxPatternTime limits the total time that a pattern may take for all names. A typical pattern
// with a lookahead takes a third of a second for 100,000 names.
const maxPatternTime = 3 * time.Second

// policyCostChecker times the policies of one operation: a put, an import or a startup.
type policyCostChecker struct {
	pc           *Policies
	names        map[string][]policyTarget         // by virtual host
	extraTargets func(vhost string) []policyTarget // returns the names that an import adds; may be nil
	spent        map[string]time.Duration          // by pattern, because hundreds of virtual hosts may use the same one
}

func (pc *Policies) newPolicyCostChecker() *policyCostChecker {
	return &policyCostChecker{pc: pc, names: map[string][]policyTarget{}, spent: map[string]time.Duration{}}
}

// check refuses a policy whose pattern takes too long to match the names of the queues and
// exchanges. mu must not be held.
func (c *policyCostChecker) check(def *meta.Policy) error {
	p, err := pcre.Compile(def.Pattern)
	if err != nil || !p.Backtracks() { // validation reports compile errors
		return nil
	}
	names, known := c.names[def.VHost]
	if !known {
		names = c.pc.policyTargets(def.VHost)
		if c.extraTargets != nil {
			names = append(names, c.extraTargets(def.VHost)...)
		}
		c.names[def.VHost] = names
	}
	start := c.pc.opt.Clock.Now().Add(-c.spent[def.Pattern])
	defer func() { c.spent[def.Pattern] = c.pc.opt.Clock.Now().Sub(start) }()
	for _, name := range names {
		if !name.isCoveredBy(def.ApplyTo) {
			continue
		}
		if _, timedOut := p.Try(name.name); timedOut || c.pc.opt.Clock.Now().Sub(start) > maxPatternTime {
			return invalidf("Validation failed\n\npattern takes too long to match the name of %s; "+
				"avoid nested quantifiers such as (a+)+\n", name)
		}
	}
	return nil
}

// String describes the target for error messages.
func (t policyTarget) String() string {
	if t.kind == "exchanges" {
		return fmt.Sprintf("exchange '%s'", t.name)
	}
	return fmt.Sprintf("queue '%s'", t.name)
}

// policyTargets returns the queues and exchanges of a virtual host, which need not exist.
func (top *topology) policyTargets(vhost string) (list []policyTarget) {
	top.mu.RLock()
	defer top.mu.RUnlock()
	v := top.vhosts[vhost]
	if v == nil {
		return nil
	}
	list = make([]policyTarget, 0, len(v.queues)+len(v.exchanges))
	for _, q := range v.queues {
		list = append(list, q.target())
	}
	for _, x := range v.exchanges {
		list = append(list, x.target())
	}
	return list
}

// queueTarget returns the policy target of a queue with the given arguments.
func queueTarget(name string, args message.Table) policyTarget {
	kind, _ := args.Get("x-queue-type")
	switch kind {
	case "quorum":
		return policyTarget{name, "quorum_queues"}
	case "stream":
		return policyTarget{name, "streams"}
	}
	return policyTarget{name, "classic_queues"}
}

// loadPolicies compiles the stored policies at startup. A policy whose pattern is too slow is
// disabled, because it would delay every startup.
func (pc *Policies) loadPolicies() {
	checker := pc.newPolicyCostChecker()
	for n := range pc.meta.VHosts {
		checker.names[n] = nil
	}
	for n, q := range pc.meta.Queues {
		checker.names[n.VHost] = append(checker.names[n.VHost], queueTarget(n.Name, q.Arguments))
	}
	for n := range pc.meta.Exchanges {
		checker.names[n.VHost] = append(checker.names[n.VHost], policyTarget{n.Name, "exchanges"})
	}
	for n, def := range pc.meta.Policies {
		p := pc.compilePolicy(def)
		if err := checker.check(def); err != nil {
			_, why, _ := strings.Cut(strings.TrimSpace(err.Error()), "\n\n")
			pc.opt.Logger.Error("policy disabled: "+why, "vhost", n.VHost, "policy", n.Name)
			p.pattern = nil
		}
		pc.vhosts[n.VHost].policies, _ = pc.vhosts[n.VHost].policies.withPolicy(n, p)
	}
}
