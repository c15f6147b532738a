package broker

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/pcre"
	"github.com/leveretmq/leveret/queue"
)

// policy is an immutable policy with its pattern compiled and its definition decoded.
type policy struct {
	def       *meta.Policy
	pattern   *pcre.Pattern
	prefix    string // of every name that pattern matches
	values    map[string]any
	types     int                  // bit set of the queue types that accept all of its keys
	onTimeout func(t policyTarget) // called when the pattern times out on a name
	author    *policyAuthor        // nil unless the permissions of its author limit it
	retired   bool                 // it was replaced or deleted; guarded by appliedCache.mu
}

// policySet holds the policies of a virtual host. Both lists are sorted in matching order: by
// descending priority, then by name. The lists are immutable, so a change creates a new set.
type policySet struct {
	ordinary, operator []*policy
	applied            *appliedCache // shared with the set's predecessors and successors

	mu         sync.Mutex                        // guards prematched
	prematched map[policyTarget]*appliedPolicies // results of prematch, for the next find
}

func newPolicySet() *policySet {
	return &policySet{applied: &appliedCache{byPolicy: map[*policy]map[*policy]*appliedPolicies{}},
		prematched: map[policyTarget]*appliedPolicies{}}
}

// appliedCache holds the appliedPolicies of a virtual host.
type appliedCache struct {
	mu sync.Mutex // guards byPolicy
	// byPolicy has each value under both orders of its pair, so that either policy finds it. One key may be nil.
	byPolicy map[*policy]map[*policy]*appliedPolicies
}

func (c *appliedCache) get(pair [2]*policy) *appliedPolicies {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a := c.byPolicy[pair[0]][pair[1]]; a != nil {
		return a
	}
	a := &appliedPolicies{pair[0], pair[1], mergePolicies(pair)}
	if slices.ContainsFunc(pair[:], func(p *policy) bool { return p != nil && p.retired }) {
		return a // for a prematch that a change has overtaken; nothing would remove the entry
	}
	for i, p := range pair {
		if c.byPolicy[p] == nil {
			c.byPolicy[p] = map[*policy]*appliedPolicies{}
		}
		c.byPolicy[p][pair[1-i]] = a
	}
	return a
}

// retire removes the values of a policy that was replaced or deleted.
func (c *appliedCache) retire(p *policy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for other := range c.byPolicy[p] {
		delete(c.byPolicy[other], p)
	}
	delete(c.byPolicy, p)
	p.retired = true
}

// appliedPolicies is the merged policy and operator policy of a queue or exchange. All queues and
// exchanges with the same pair share one value.
type appliedPolicies struct {
	policy, operator *policy // one of them may be nil
	values           map[string]any
}

// compilePolicy prepares a stored policy. A pattern that does not compile is
// logged and matches nothing.
func (pc *Policies) compilePolicy(def *meta.Policy) *policy {
	p := &policy{def: def, types: queue.AllTypes, onTimeout: func(t policyTarget) {
		pc.opt.Logger.Error("policy not applied because its pattern timed out on this name; simplify the pattern",
			"vhost", def.VHost, "policy", def.Name, "name", t.name)
	}}
	p.values, _ = decodeObject(def.Definition)
	for name := range p.values {
		switch k := queue.FindPolicyKey(name); {
		case k != nil && def.Operator && !k.Operator:
			delete(p.values, name) // an import keeps such keys; they have no effect
		case k != nil:
			p.types &= pc.compat.queueTypesFor(k, p.values)
		}
	}
	var err error
	if p.pattern, err = pcre.Compile(def.Pattern); err != nil {
		pc.opt.Logger.Error("policy pattern is invalid and matches nothing",
			"vhost", def.VHost, "policy", def.Name, "err", err)
	}
	p.prefix = p.pattern.Prefix()
	return p
}

// withPolicy returns a copy of ps in which the policy n is replaced by p, or removed if p is nil.
// old is the previous policy of that name.
func (ps *policySet) withPolicy(n meta.PolicyName, p *policy) (next *policySet, old *policy) {
	next = &policySet{ordinary: ps.ordinary, operator: ps.operator, applied: ps.applied,
		prematched: map[policyTarget]*appliedPolicies{}}
	list := &next.ordinary
	if n.Operator {
		list = &next.operator
	}
	*list = append(make([]*policy, 0, len(*list)+1), *list...)
	if i := slices.IndexFunc(*list, func(have *policy) bool { return have.def.Name == n.Name }); i >= 0 {
		old = (*list)[i]
		*list = slices.Delete(*list, i, i+1)
	}
	if p != nil {
		at, _ := slices.BinarySearchFunc(*list, p, comparePolicies)
		*list = slices.Insert(*list, at, p)
	}
	return next, old
}

// comparePolicies defines the matching order.
func comparePolicies(x, y *policy) int {
	return cmp.Or(cmp.Compare(y.def.Priority, x.def.Priority), strings.Compare(x.def.Name, y.def.Name))
}

// policyTarget is a queue or exchange that policies may apply to.
type policyTarget struct {
	name string
	kind string // "exchanges", or the apply-to value for the queue's type
}

// types returns the bit for a queue's type. It returns 0 for an exchange, which accepts every key.
func (t policyTarget) types() int {
	switch t.kind {
	case "classic_queues":
		return queue.Classic
	case "quorum_queues":
		return queue.Quorum
	case "streams":
		return queue.Stream
	}
	return 0
}

// matches reports whether the policy applies to t, given its apply-to, its pattern, the keys
// that it sets and its author.
func (p *policy) matches(t policyTarget) bool {
	if !strings.HasPrefix(t.name, p.prefix) || !t.isCoveredBy(p.def.ApplyTo) || p.types&t.types() != t.types() {
		return false
	}
	found, timedOut := p.pattern.Try(t.name)
	if timedOut {
		p.onTimeout(t)
	}
	return found && p.authorMayRead(t)
}

// isCoveredBy reports whether a policy with this apply-to value can apply to t.
func (t policyTarget) isCoveredBy(applyTo string) bool {
	return applyTo == "all" || applyTo == t.kind || applyTo == "queues" && t.kind != "exchanges"
}

// find returns the policies that apply to t, or nil if there are none.
func (ps *policySet) find(t policyTarget) *appliedPolicies {
	ps.mu.Lock()
	a, known := ps.prematched[t]
	delete(ps.prematched, t)
	ps.mu.Unlock()
	if known {
		return a
	}
	pair := [2]*policy{firstMatch(ps.ordinary, t), firstMatch(ps.operator, t)}
	if pair == [2]*policy{} {
		return nil
	}
	return ps.applied.get(pair)
}

// maxPrematched limits the cached results of prematch, because some of them are never used.
const maxPrematched = 4096

// prematch computes and caches the result of the next find for t. Patterns may be slow to match,
// and find is called with Broker.mu held, so callers run prematch before they take the lock.
func (ps *policySet) prematch(t policyTarget) *appliedPolicies {
	a := ps.find(t)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if len(ps.prematched) >= maxPrematched {
		clear(ps.prematched)
	}
	ps.prematched[t] = a
	return a
}

// prematch calls policySet.prematch for a queue or exchange that is about to be created. It does
// nothing if the target already exists, or if the virtual host does not.
func (top *topology) prematch(vhost string, t policyTarget) {
	top.mu.RLock()
	var ps *policySet
	if v := top.vhosts[vhost]; v != nil && !v.hasTarget(t) {
		ps = v.policies
	}
	top.mu.RUnlock()
	if ps != nil {
		ps.prematch(t)
	}
}

// firstMatch returns the first policy that matches t. RabbitMQ applies only one ordinary policy and
// one operator policy.
func firstMatch(list []*policy, t policyTarget) *policy {
	for _, p := range list {
		if p.matches(t) {
			return p
		}
	}
	return nil
}

// mergePolicies merges the definitions of a policy and an operator policy. As in RabbitMQ, the
// lower value applies if both set a number, and otherwise the operator's value.
func mergePolicies(pair [2]*policy) map[string]any {
	values := map[string]any{}
	for _, p := range pair {
		if p == nil {
			continue
		}
		for k, v := range p.values {
			if old, ok := values[k]; ok {
				v = mergeValue(old, v)
			}
			values[k] = v
		}
	}
	if pair[0] != nil && pair[1] != nil {
		mergeRates(values, pair[0].values, pair[1].values)
	}
	return values
}

// mergeValue returns the lower limit if both values are numbers, and y otherwise.
func mergeValue(x, y any) any {
	a, okA := x.(int64)
	b, okB := y.(int64)
	if !okA || !okB {
		return y
	}
	return queue.LowerLimit(a, b)
}

// has reports whether p is one of the two policies.
func (a *appliedPolicies) has(p *policy) bool {
	return a != nil && p != nil && (a.policy == p || a.operator == p)
}

func (q *queueRef) target() policyTarget {
	return policyTarget{q.def.Name, queueKind(q.Options().Arguments.Type)}
}

// queueKind returns the apply-to value for a queue type.
func queueKind(queueType string) string {
	switch queueType {
	case "classic":
		return "classic_queues"
	case "quorum":
		return "quorum_queues"
	case "stream":
		return "streams"
	}
	return queueType + "_queues"
}

// findPolicies updates q.applied and reports whether it changed, in which case the caller must
// reconfigure the queue. mu must be held, and notifyMu too once other goroutines can reach the
// queue.
func (q *queueRef) findPolicies() bool {
	before := q.applied
	q.applied = q.vhost.policies.find(q.target())
	return q.applied != before
}

// configure applies a queue's arguments and policies to it. It does nothing if another node hosts
// the queue, because that node configures it.
func (q *queueRef) configure(a *appliedPolicies) {
	if s := q.localQueue(); s != nil {
		args := q.Arguments()
		s.Configure(args.WithPolicy(a.settings()))
	}
}

func (x *exchangeRef) target() policyTarget { return policyTarget{x.def.Name, "exchanges"} }

// applyPolicies updates the policies of an exchange and its alternate exchange. mu must be held.
func (x *exchangeRef) applyPolicies() {
	x.applied = x.vhost.policies.find(x.target())
	x.alternate = ""
	if v, ok := x.def.Arguments.Get("alternate-exchange"); ok { // the argument overrides the policy
		x.alternate, _ = v.(string)
	} else if x.applied != nil {
		x.alternate, _ = x.applied.values["alternate-exchange"].(string)
	}
}

// setPolicy replaces the policy n by p in the topology, or removes it if p is nil. The caller must
// hold mu and have made the same change in the metadata.
//
// The change takes effect only at the commit, because a lower length limit drops messages. The
// queues and exchanges are updated after mu is released. If the policy has changed again by the
// time of the commit, the newer one applies.
func (pc *Policies) setPolicy(v *vhost, n meta.PolicyName, p *policy) {
	pc.updates.onCommit(func() {
		if now := pc.meta.Policies[n]; p == nil && now != nil || p != nil && p.def != now {
			return
		}
		pc.installPolicy(v, n, p)
	})
}

// installPolicy is the part of setPolicy that follows the commit. mu must be held.
func (pc *Policies) installPolicy(v *vhost, n meta.PolicyName, p *policy) {
	if p != nil {
		p.author = pc.authorOf(p)
	}
	next, old := v.policies.withPolicy(n, p)
	v.policies = next
	v.noteEventPolicies(old, p)
	if old != nil {
		next.applied.retire(old)
	}
	if len(v.changedPolicies) == 0 {
		pc.updates.afterUnlock = append(pc.updates.afterUnlock, func() { pc.applyChangedPolicies(v) })
	}
	v.changedPolicies = append(v.changedPolicies, [2]*policy{old, p})
}

// applyChangedPolicies updates the queues and exchanges that a changed policy matches now or
// matched before.
func (pc *Policies) applyChangedPolicies(v *vhost) {
	pc.mu.Lock()
	changed := v.changedPolicies
	v.changedPolicies = nil
	prefix := commonPrefix(changed)
	queues, exchanges := withPrefix(v.queues, &v.queueNames, prefix), withPrefix(v.exchanges, &v.exchangeNames, prefix)
	pc.mu.Unlock()
	concerns := func(a *appliedPolicies, t policyTarget) bool {
		return slices.ContainsFunc(changed, func(c [2]*policy) bool {
			return a.has(c[0]) || c[1] != nil && c[1].matches(t)
		})
	}
	queues = slices.DeleteFunc(queues, func(q *queueRef) bool { return !concerns(q.applied, q.target()) })
	exchanges = slices.DeleteFunc(exchanges, func(x *exchangeRef) bool { return !concerns(x.applied, x.target()) })
	for chunk := range slices.Chunk(queues, chunkSize) {
		pc.applyToQueues(v, chunk)
	}
	for chunk := range slices.Chunk(exchanges, chunkSize) {
		pc.applyToExchanges(v, chunk)
	}
	pc.links.topologyChanged() // the policies that apply decide what is federated
}

// commonPrefix returns a text with which every name begins that one of the changed policies matches.
func commonPrefix(changed [][2]*policy) (prefix string) {
	first := true
	for _, pair := range changed {
		for _, p := range pair {
			if p != nil && first {
				prefix, first = p.prefix, false
			}
			for p != nil && !strings.HasPrefix(p.prefix, prefix) {
				prefix = prefix[:len(prefix)-1]
			}
		}
	}
	return prefix
}

// prematchAll calls policySet.prematch for existing queues or exchanges.
func prematchAll[T interface{ target() policyTarget }](mu *sync.RWMutex, v *vhost, all []T) {
	mu.RLock()
	ps := v.policies
	mu.RUnlock()
	for _, x := range all {
		ps.prematch(x.target())
	}
}

func (pc *Policies) applyToQueues(v *vhost, qs []*queueRef) {
	prematchAll(&pc.mu, v, qs)
	pc.mu.Lock()
	qs = slices.DeleteFunc(qs, func(q *queueRef) bool { return !q.findPolicies() })
	for _, q := range qs {
		pc.logMissingProtections(q)
		pc.replication.noteConversion(q)
	}
	pc.mu.Unlock()
	for _, q := range qs {
		q.configure(q.applied)
		pc.replication.announce(q.def.ID)
	}
}

func (pc *Policies) applyToExchanges(v *vhost, xs []*exchangeRef) {
	prematchAll(&pc.mu, v, xs)
	pc.mu.Lock()
	defer pc.mu.Unlock()
	for _, x := range xs {
		if !x.deleted.Load() {
			x.applyPolicies()
			pc.parking.RouteAdded(queue.RouteOf(v.name, x.def.Name, "")) // it may have a new alternate exchange
			pc.delayByPolicy(x)
		}
	}
}

// hasTarget reports whether the queue or exchange exists. mu must be held.
func (v *vhost) hasTarget(t policyTarget) bool {
	if t.kind == "exchanges" {
		return v.exchanges[t.name] != nil
	}
	return v.queues[t.name] != nil
}

// Matcher compiles a regular expression in the syntax of policies and returns its match function.
func Matcher(expr string) (func(s string) bool, error) {
	p, err := pcre.Compile(expr)
	return p.Match, err
}

// settings returns the merged policy definition. a may be nil.
func (a *appliedPolicies) settings() map[string]any {
	if a == nil {
		return nil
	}
	return a.values
}

// rateKeys holds the policy keys that together describe one rate limit.
type rateKeys struct{ count, period, burst string }

var allRateKeys = [...]rateKeys{
	{"delivery-rate", "delivery-rate-period", "delivery-burst"},
	{"group-rate", "group-rate-period", "group-burst"},
}

func (k *rateKeys) read(definition map[string]any) (r queue.Rate) {
	r.Count, _ = definition[k.count].(int64)
	r.Burst, _ = definition[k.burst].(int64)
	ms, _ := definition[k.period].(int64)
	if ms <= 0 {
		ms = 1000
	}
	r.Period = queue.Milliseconds(ms)
	return r
}

// mergeRates corrects the rate limits in merged, which has the lower number of each key of two
// definitions, so that the limits of both hold. A count has a meaning only with its own period, and
// the default burst of one definition also limits the burst of the other.
func mergeRates(merged, policy, operator map[string]any) {
	for _, k := range allRateKeys {
		slower, faster := operator, policy
		if k.read(policy).Slower(k.read(operator)) {
			slower, faster = policy, operator
		}
		for _, key := range []string{k.count, k.period} {
			if delete(merged, key); slower[key] != nil {
				merged[key] = slower[key]
			}
		}
		for _, r := range []queue.Rate{k.read(slower), k.read(faster)} {
			if r.Count > 0 && r.BucketSize() < k.read(merged).Burst {
				delete(merged, k.burst)
			}
		}
	}
}
