package bootstrap

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	gracePeriod         = 10 * time.Second // how long unreachable seeds get to respond
	unresolvedTimeout   = 60 * time.Second // how long all other seeds must fail to resolve
	maxUnreachableSeeds = 1                // tolerated when an empty node bootstraps
)

const (
	// minReliableSeeds is the shortest seed list from which a node that lost its disk reliably
	// learns of its cluster.
	minReliableSeeds = 3
	// memberDialWait is how long a node with a shorter list waits to be dialed. Members redial a
	// lost node every second, and need up to 2 s to notice that its old connection is dead.
	memberDialWait = 3 * time.Second
)

// Decision is the result of discovery.
type Decision struct {
	Bootstrap bool   // the node bootstraps a new cluster
	Cluster   string // otherwise, the ID of the cluster to join
	Node      string // the member to join through; empty if this node is already a member
	Address   string // of Node
}

// result is the outcome of applying the rules: a decision, an error, or a reason to keep waiting.
type result struct {
	Decision
	err        error
	waitingFor string
}

func waitFor(format string, args ...any) result {
	return result{waitingFor: fmt.Sprintf(format, args...)}
}

func failWith(format string, args ...any) result { return result{err: fmt.Errorf(format, args...)} }

// decide applies the rules to the view. A decision to bootstrap is final: it advances this node to
// stageBootstrapping.
func (v *view) decide(now time.Time) result {
	res := v.evaluate(now)
	if res.Bootstrap && v.self.Stage < stageForced && now.Sub(v.started) < v.dialWait {
		return waitFor("members of an existing cluster to connect, at most %v", v.dialWait)
	}
	if res.Bootstrap {
		v.self.Stage = stageBootstrapping
	}
	return res
}

// evaluate selects the rule that applies. Unlike decide, it does not change the view.
func (v *view) evaluate(now time.Time) result {
	if v.self.Stage == stageMember {
		return v.decideAsMember()
	}
	observed := v.observations()
	bootstrapper := slices.IndexFunc(observed, func(o observation) bool { return o.Stage >= stageBootstrapping })
	members := slices.DeleteFunc(slices.Clone(observed), func(o observation) bool { return o.Stage != stageMember })
	clusters := slices.CompactFunc(slices.Clone(members), func(a, b observation) bool { return a.Cluster == b.Cluster })
	switch {
	case v.self.Stage == stageBootstrapping:
		return result{Decision: Decision{Bootstrap: true}}
	case v.hasData && bootstrapper >= 0:
		return failWith("this node has data of its own, so it cannot join %s: "+
			"reset this node, which deletes its data, or remove the seeds from its configuration", &observed[bootstrapper])
	case len(clusters) > 1:
		return waitFor("an operator: the seeds belong to several clusters, and only one may remain: %s",
			describeNodes(members))
	case len(clusters) == 1:
		return v.decideJoin(members)
	case bootstrapper >= 0:
		return waitFor("%s", &observed[bootstrapper])
	case v.self.Stage == stageForced:
		return v.decideForced(observed)
	case v.dialingMember.Cluster != "" && v.hasData:
		return failWith("this node has data of its own, but %s of cluster %q expects a member at its address: "+
			"mount the member's data directory, or reset this node, which deletes its data",
			v.dialingMember.Node, v.dialingMember.Cluster)
	case v.dialingMember.Cluster != "":
		return result{Decision: v.dialingMember}
	case v.hasData:
		return v.decideWithData(observed, now)
	}
	return v.decideEmpty(observed, now)
}

func describeNodes(observed []observation) string {
	var all []string
	for _, o := range observed {
		all = append(all, o.String())
	}
	return strings.Join(all, "; ")
}

// decideAsMember handles a node that already belongs to a cluster. The node needs no seed to be up,
// but it fails if the seeds belong to another cluster and none to its own.
func (v *view) decideAsMember() result {
	other := slices.IndexFunc(v.seeds, func(c seedStatus) bool { return c.outcome == outcomeOtherCluster })
	own := slices.ContainsFunc(v.observations(), func(o observation) bool { return o.Cluster == v.self.Cluster })
	switch {
	case !own && !v.triedAllSeeds():
		return waitFor("the seeds to respond")
	case !own && other >= 0:
		return failWith("%s belongs to a different cluster than its seeds: "+
			"reset it, which deletes its data, or correct its seed list: %w", v.self.Node, v.seeds[other].err)
	}
	return result{Decision: Decision{Cluster: v.self.Cluster}}
}

// decideJoin picks a member to join through. It waits until every seed has been polled, because
// another seed might know a second cluster.
func (v *view) decideJoin(members []observation) result {
	if !v.triedAllSeeds() {
		return waitFor("the remaining seeds to respond before joining the cluster that was found")
	}
	for _, c := range v.seeds {
		if o := v.observed[c.node]; c.outcome == outcomeResponded && o.Stage == stageMember {
			return result{Decision: Decision{Cluster: o.Cluster, Node: o.Node, Address: c.address}}
		}
	}
	return waitFor("%s, which is no longer responding", describeNodes(members))
}

// decideForced handles a forced bootstrap. If two nodes are forced at the same time, the one with
// the lower name bootstraps. The other node has either seen that it was forced, or has already
// announced its own bootstrap.
func (v *view) decideForced(observed []observation) result {
	for _, o := range observed {
		if o.Stage == stageForced && o.Node < v.self.Node {
			return waitFor("%s", &o)
		}
	}
	if !v.triedAllSeeds() {
		return waitFor("the seeds to respond before this node bootstraps a cluster")
	}
	return result{Decision: Decision{Bootstrap: true}}
}

// decideWithData handles a node that has data. If several nodes have data, none bootstraps
// automatically, because all the others would have to be reset. The operator decides whose data to
// keep.
func (v *view) decideWithData(observed []observation, now time.Time) result {
	nonEmpty := slices.DeleteFunc(observed, func(o observation) bool { return o.Stage == stageEmpty })
	others := v.otherSeeds()
	all := !slices.ContainsFunc(others, func(c seedStatus) bool { return c.outcome != outcomeResponded })
	switch {
	case len(nonEmpty) > 0:
		return waitFor("an operator: this node has data, and so does %s. "+
			"Reset all but one of these nodes, or force one to bootstrap the cluster", describeNodes(nonEmpty))
	case !all && (!v.triedAllSeeds() || now.Sub(v.started) < gracePeriod):
		return waitFor("the seeds to respond")
	case len(others) == len(v.seeds):
		return waitFor("an operator: this node is not in its own seed list, so other nodes would not find its cluster: %s",
			formatSeeds(v.self.Seeds))
	}
	return result{Decision: Decision{Bootstrap: true}}
}

// decideEmpty handles an empty node that knows of no cluster. Only the first seed may bootstrap.
func (v *view) decideEmpty(observed []observation, now time.Time) result {
	for _, o := range observed {
		switch {
		case o.Stage != stageEmpty:
			return waitFor("%s", &o)
		case seedListsConflict(v.self.Seeds, o.Seeds):
			return waitFor("an operator: %s has different seeds and might bootstrap a second cluster: %s; this node has %s",
				o.Node, formatSeeds(o.Seeds), formatSeeds(v.self.Seeds))
		}
	}
	if v.seeds[0].outcome != outcomeSelf {
		return waitFor("%s, the first seed, to bootstrap the cluster", v.seeds[0].address)
	}
	alone := !slices.ContainsFunc(v.otherSeeds(), func(c seedStatus) bool {
		return c.outcome != outcomeNoSuchHost || now.Sub(c.since) < unresolvedTimeout
	})
	if alone || v.hasMajority(now) {
		return result{Decision: Decision{Bootstrap: true}}
	}
	res := waitFor("a majority of the seeds to have no data and the same seed list, and for all but %d to respond",
		maxUnreachableSeeds)
	if len(observed) == 0 {
		res.waitingFor += aloneAdvice
	}
	return res
}

// aloneAdvice is added to the reason for waiting if the first seed has seen no other node.
const aloneAdvice = " (this node starts alone if no other seed's name resolves for 60 s; for a single " +
	"Kubernetes pod, set cluster_formation.target_cluster_size_hint = 1)"

// hasMajority reports whether a majority of the seeds have responded with the same seed list, and
// any unreachable seed has had gracePeriod to respond. Two seeds that lead to the same node count
// once.
func (v *view) hasMajority(now time.Time) bool {
	nodes, agree, missing, last := map[string]bool{v.self.Node: true}, 1, 0, v.started
	for _, c := range v.otherSeeds() {
		switch {
		case c.outcome != outcomeResponded:
			missing++
		case !nodes[c.node]:
			nodes[c.node] = true
			if slices.Equal(v.observed[c.node].Seeds, v.self.Seeds) {
				agree++
				last = later(last, c.since)
			}
		}
	}
	return 2*agree > len(nodes)+missing && missing <= maxUnreachableSeeds &&
		(missing == 0 || now.Sub(last) >= gracePeriod)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
