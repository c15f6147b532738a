package broker

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/queue"
)

// This file reports the policy keys and queue arguments that do not do what they ask for. They are
// accepted nevertheless, because applications and definitions files that work with RabbitMQ use them.

// UnprotectedQueues describes the queues of a virtual host that lack one protection.
type UnprotectedQueues struct {
	queue.MissingProtection
	VHost string
	First string // the first of the queues by name
	Count int
}

// UnprotectedQueues returns the protections that are missing from the queues that this node
// hosts or leads, sorted by virtual host and key.
func (pc *Policies) UnprotectedQueues() []UnprotectedQueues {
	found := map[[2]string]UnprotectedQueues{}
	add := func(vhost, name string, missing queue.MissingProtection) {
		key := [2]string{vhost, missing.Key}
		u, ok := found[key]
		if !ok || name < u.First {
			u.MissingProtection, u.VHost, u.First = missing, vhost, name
		}
		u.Count++
		found[key] = u
	}
	skipped := map[*policy][]string{}
	pc.mu.RLock()
	for _, v := range pc.vhosts {
		atLeastOnce := slices.DeleteFunc(slices.Clone(v.policies.ordinary), func(p *policy) bool {
			return p.values[classicStrategy.Key] != "at-least-once"
		})
		for name, q := range v.queues {
			all, policies := pc.missingProtections(q), q.skippedStrategies(atLeastOnce)
			if len(all)+len(policies) == 0 || !pc.hostsQueue(exchange.Dest{ID: q.def.ID}) {
				continue
			}
			for _, missing := range all {
				add(q.def.VHost, name, missing)
			}
			for _, p := range policies {
				skipped[p] = append(skipped[p], name)
			}
		}
	}
	pc.mu.RUnlock()
	counted := map[[2]string]bool{}
	for p, names := range skipped { // without mu, because patterns may be slow
		for _, name := range names {
			matches, timedOut := p.pattern.Try(name)
			if timedOut {
				break
			}
			if key := [2]string{p.def.VHost, name}; matches && !counted[key] {
				counted[key] = true
				add(p.def.VHost, name, classicStrategy)
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(x, y UnprotectedQueues) int {
		return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Key, y.Key))
	})
}

var classicStrategy = queue.MissingProtection{Key: "dead-letter-strategy",
	Problem: "classic queues ignore the whole policy that has this key, as in RabbitMQ",
	Fix:     "replace the key by " + queue.KeepDeadLettersKey + ": true, or apply the policy only to quorum_queues"}

// skippedStrategies returns the policies with at-least-once that a classic queue ignores although they rank above its
// own. It checks only the prefixes of their patterns. Broker.mu must be held.
func (q *queueRef) skippedStrategies(atLeastOnce []*policy) (all []*policy) {
	for _, p := range atLeastOnce {
		if !strings.HasPrefix(q.def.Name, p.prefix) {
			continue
		}
		if a := q.applied; q.def.Exclusive || a != nil && a.policy != nil && comparePolicies(a.policy, p) <= 0 {
			break
		}
		if t := q.target(); t.types() == queue.Classic && t.isCoveredBy(p.def.ApplyTo) {
			all = append(all, p)
		}
	}
	return all
}

// missingProtections returns the protections that a queue lacks. mu must be held.
func (pc *Policies) missingProtections(q *queueRef) []queue.MissingProtection {
	args := q.Arguments()
	return args.MissingProtections(q.applied.settings(), len(pc.meta.Nodes) > 1)
}

// logMissingProtections logs each missing protection of a queue, unless it has logged the same
// problem in that virtual host before. mu must be held for writing.
func (pc *Policies) logMissingProtections(q *queueRef) {
	for _, missing := range pc.missingProtections(q) {
		if !slices.Contains(q.vhost.loggedProtections, missing.Key) {
			q.vhost.loggedProtections = append(q.vhost.loggedProtections, missing.Key)
			pc.opt.Logger.Error(missing.Key+" has no effect: "+missing.Problem+"; "+missing.Fix+
				"; `leveret doctor` counts the affected queues", "vhost", q.def.VHost, "queue", q.def.Name)
		}
	}
}
