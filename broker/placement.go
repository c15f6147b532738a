package broker

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
)

// Placer decides how many replicas a queue should have, and chooses the nodes of new queues.
type Placer struct {
	*topology
	opt   *Options
	nodes *Nodes
	drift leaderDrift // guarded by mu
}

// Placement describes on which cluster nodes a queue should be.
type Placement struct {
	// Locator selects the queue's initial node. It is client-local (the default) or random; any
	// other value selects the node with the fewest queues.
	Locator string
	// Replicas is the target number of replicas. 0 means that the queue exists only on its home
	// node and does not fail over.
	Replicas int
	// Awaited is the default number of replicas of a queue that still has a single copy. Replicas is 0 then, so that
	// only Replicas.AddAwaited copies the queue.
	Awaited int
	// Nodes lists the names of the allowed nodes. Nil allows all nodes.
	Nodes []string
	// Zones has the zones across which the replicas are spread, or is nil.
	Zones meta.Zones
	// If Exact is set, surplus replicas and replicas outside Nodes are removed.
	Exact bool
	// TargetSize is the size that an argument or policy sets for the membership reconciliation of a
	// quorum queue, or 0.
	TargetSize int
	// Stream holds the segment limits of a stream, and is nil for other queues.
	Stream *stream.Limits
	// NeedsMetadata reports that the queue has a work setting from a policy, or a Kafka configuration. Only
	// Cluster.UpdateReplicatedQueue receives it.
	NeedsMetadata bool
	// ReplicaLoad is Placer.ReplicaLoad for Cluster.Place, which runs with the topology locked.
	ReplicaLoad func() map[uint64]int
}

// PlacementDefaults applies to queues whose arguments and policies do not specify a placement.
type PlacementDefaults struct {
	LeaderLocator string // for all queue types; empty means client-local
	MasterLocator string // for classic queues; takes precedence over LeaderLocator
	Replicas      int    // for quorum queues; 0 means 3
	// ClassicReplicas is the number of replicas of a durable classic queue without an ha-mode policy, in a cluster of
	// at least three nodes. 0 and 2 mean 3, and 1 turns the replication off.
	ClassicReplicas int
	// MemberPlacementTag names the node tag whose values are the zones; empty means no zones.
	MemberPlacementTag string
}

// defaultReplicas is the number of replicas of every queue type, unless the user chooses another. It is the smallest
// that tolerates a failure.
const defaultReplicas = 3

// placement returns the placement of a queue under the policies a, which may be nil. mu must be held.
func (pl *Placer) placement(def *meta.Queue, a *appliedPolicies) Placement {
	o, policy := &pl.opt.Placement, a.settings()
	zones := pl.meta.Zones(pl.placementTag(def, a))
	argument := func(name string) string {
		v, _ := def.Arguments.Get(name)
		text, _ := v.(string)
		return text
	}
	byPolicy := func(name string) string {
		text, _ := policy[name].(string)
		return text
	}
	if kind := queueTarget(def.Name, def.Arguments).kind; kind != "classic_queues" {
		// The order of precedence is RabbitMQ's.
		p := Placement{Locator: cmp.Or(byPolicy("queue-leader-locator"), argument(leaderLocatorArg), o.LeaderLocator),
			Zones: zones}
		if kind == "quorum_queues" {
			p.Replicas, p.TargetSize = pl.groupSize(def.Arguments, policy)
		} else {
			p.placeStream(def, policy)
		}
		if p.Replicas > 0 && isSetByOperator(def.Replicas) {
			p.Replicas = len(remainingReplicas(def.Replicas))
		}
		return p
	}
	p := Placement{Locator: cmp.Or(argument("x-queue-master-locator"), argument(leaderLocatorArg),
		byPolicy("queue-master-locator"), o.MasterLocator, o.LeaderLocator), Zones: zones}
	if !def.Exclusive {
		p.placeClassic(def, policy, o.ClassicReplicas)
	}
	return p
}

// placeClassic completes the placement of a classic queue that is not exclusive. setting is
// PlacementDefaults.ClassicReplicas.
func (p *Placement) placeClassic(def *meta.Queue, policy map[string]any, setting int) {
	if p.applyMirrorPolicy(policy); p.Replicas == 0 && isShared(def) {
		p.Replicas = defaultReplicas
	}
	switch p.Exact = p.Replicas > 0; {
	case p.Replicas == 1 && p.Nodes == nil && len(def.Replicas) == 0: // a Raft group would only cost time
		p.Replicas = 0
	case p.Exact, !def.Durable, def.AutoDelete:
	case !def.SingleCopy(): // not Exact, so that nodes with different settings cannot undo each other's changes
		p.Replicas = max(setting, defaultReplicas)
	case setting != 1:
		p.Awaited = max(setting, defaultReplicas)
	}
}

// isShared reports whether a classic queue gets replicas in any cluster. Otherwise the failure of one
// node would stop a link or all members of a shared subscription, and fail every publish that is routed to them.
func isShared(def *meta.Queue) bool {
	return def.Durable && belongsToLink(def.Arguments) || isMQTTClassicGroup(def)
}

// placeStream completes the placement of a stream. One that began without a Raft group awaits its replicas, because
// copying it may take hours. A group stream is small, and is converted like a quorum queue.
func (p *Placement) placeStream(def *meta.Queue, policy map[string]any) {
	if args, err := argumentsOf(def); err == nil { // otherwise the queue is about to be refused
		settings := args.WithPolicy(policy)
		p.Stream = new(settings.StreamLimits())
	}
	n := streamReplicas(def.Arguments, policy)
	switch rs := def.Replicas; {
	case IsGroupStream(def), len(rs) > 1, len(rs) == 1 && (rs[0].ID != def.ID || rs[0].SetByOperator):
		p.Replicas = n
	case n > 1:
		p.Awaited = n
	}
}

// streamReplicas returns the number of replicas that a stream's policy or else its arguments ask for.
func streamReplicas(args message.Table, policy map[string]any) int {
	initial, _ := args.Get("x-initial-cluster-size")
	return cmp.Or(replicaCount(policy["initial-cluster-size"]), replicaCount(initial), defaultReplicas)
}

// replicaCount returns the value of an argument or policy key, or 0 if it is not a positive number.
func replicaCount(v any) int {
	n, _ := message.Int(v)
	return int(min(max(n, 0), math.MaxInt32))
}

// groupSize returns the number of replicas for a quorum queue, and its Placement.TargetSize.
func (pl *Placer) groupSize(args message.Table, policy map[string]any) (replicas, targetSize int) {
	initial, _ := args.Get("x-quorum-initial-group-size")
	target, _ := args.Get("x-quorum-target-group-size")
	targetSize = max(replicaCount(target), replicaCount(policy["target-group-size"]))
	return max(cmp.Or(replicaCount(initial), pl.opt.Placement.Replicas, defaultReplicas), targetSize),
		targetSize
}

// place sets the nodes of a new queue under the policies a. mu must be held.
func (pl *Placer) place(def *meta.Queue, a *appliedPolicies) {
	pl.placeByLoad(def, a, pl.queuesPerNode, pl.replicaLoad)
}

// placeByLoad is place with the given loads of the nodes, for choosing the leader and the replicas.
func (pl *Placer) placeByLoad(def *meta.Queue, a *appliedPolicies, leaders, replicas func() map[uint64]int) {
	p := pl.placement(def, a)
	p.ReplicaLoad = replicas
	switch {
	case p.Stream != nil:
		p.Replicas = streamReplicas(def.Arguments, a.settings())
	case p.Awaited > 0 && pl.members() >= defaultReplicas && !pl.version.MixedCluster():
		p.Replicas = p.Awaited
	}
	pl.opt.Cluster.Place(def, p, leaders)
}

// members returns the number of nodes in the cluster, running or not. mu must be held.
func (pl *Placer) members() (n int) {
	for _, node := range pl.meta.Nodes {
		if !node.Forgotten {
			n++
		}
	}
	return n
}

// applyMirrorPolicy converts the ha-* keys of a policy to a placement. RabbitMQ 3.10 mirrors such
// classic queues; Leveret replicates them like quorum queues.
func (p *Placement) applyMirrorPolicy(policy map[string]any) {
	switch policy["ha-mode"] {
	case "all":
		p.Replicas = math.MaxInt32
	case "exactly":
		n, _ := policy["ha-params"].(int64)
		p.Replicas = int(min(max(n, 0), math.MaxInt32))
		if n == 2 { // two mirrors tolerate one failure in RabbitMQ, but Raft needs three replicas for that
			p.Replicas = 3
		}
	case "nodes":
		names, _ := policy["ha-params"].([]any)
		for _, v := range names {
			if name, ok := v.(string); ok && !slices.Contains(p.Nodes, name) {
				p.Nodes = append(p.Nodes, name)
			}
		}
		p.Replicas = len(p.Nodes)
	}
}

// placeQueue chooses the nodes of a new queue. mu must be held.
func (pl *Placer) placeQueue(def *meta.Queue) []meta.Change {
	if pl.opt.Cluster == nil {
		return nil
	}
	applied := pl.vhosts[def.VHost].policies.prematch(queueTarget(def.Name, def.Arguments))
	pl.place(def, applied)
	return pl.assignReplicaIDs(def.Replicas)
}

// leaderDrift is how far the number of queues that each node leads differs from the number of queues
// whose home it is. Measuring it visits all queues, so a series of declares shares one measurement.
type leaderDrift struct {
	byNode     map[uint64]int
	measuredAt time.Time
	uses       int // since measuredAt
}

// A measurement of leaderDrift serves one declare for every queuesPerDriftUse queues, and expires after
// maxDriftAge. A cluster with fewer queues therefore measures for each declare.
const (
	queuesPerDriftUse = 100
	maxDriftAge       = time.Second
)

// queuesPerNode returns how many queues each node hosts or leads. It may miss the leader changes of the
// last maxDriftAge. mu must be held for writing.
func (pl *Placer) queuesPerNode() map[uint64]int {
	d, now := &pl.drift, pl.opt.Clock.Now()
	if d.uses++; d.uses*queuesPerDriftUse >= len(pl.meta.Queues) || now.Sub(d.measuredAt).Abs() >= maxDriftAge {
		*d = leaderDrift{byNode: map[uint64]int{}, measuredAt: now}
		for _, q := range pl.meta.Queues {
			if !pl.nodes.isReplicated(q) {
				continue
			}
			if leader, ok := pl.opt.Cluster.Leader(q); ok && leader != q.Home {
				d.byNode[q.Home]--
				d.byNode[leader]++
			}
		}
	}
	counts := pl.meta.QueuesByHome()
	for node, n := range d.byNode {
		counts[node] += n
	}
	return counts
}

// ReplicaLoad returns a number for each node that orders the nodes for new replicas, lowest first.
func (pl *Placer) ReplicaLoad() map[uint64]int {
	pl.mu.RLock()
	defer pl.mu.RUnlock()
	return pl.replicaLoad()
}

// EmptiedLoad ranks a node after all nodes that are in use.
const EmptiedLoad = 1 << 30

// replicaLoad implements ReplicaLoad. The load of a node is the number of queues that it stores,
// unless an operator has emptied it with shrink. mu must be held.
func (pl *Placer) replicaLoad() map[uint64]int {
	load := pl.meta.CopiesByNode()
	for node := range pl.shrunkNodes() {
		if !pl.meta.HasRemovableReplicas(node) {
			load[node] += EmptiedLoad
		}
	}
	return load
}

// shrunkNodesParameter is the global parameter that lists the IDs of the nodes from which an operator
// has removed a replica, and to which none has been added since. Users can neither see nor change it.
const shrunkNodesParameter = "shrunk_cluster_nodes"

// wantsMirrors reports whether a policy gives a classic queue more than one replica. mu must be
// held.
func (pl *Placer) wantsMirrors(q *queueRef) bool {
	p := pl.placement(q.def, q.applied)
	return p.Exact && p.Replicas > 1
}

// ShrunkNodes returns the IDs of the nodes to which automatic rebalancing must not move replicas.
func (pl *Placer) ShrunkNodes() map[uint64]bool {
	pl.mu.RLock()
	defer pl.mu.RUnlock()
	return pl.shrunkNodes()
}

// shrunkNodes implements ShrunkNodes. mu must be held.
func (pl *Placer) shrunkNodes() map[uint64]bool {
	nodes := map[uint64]bool{}
	for _, id := range pl.shrunkNodeIDs() {
		nodes[id] = true
	}
	return nodes
}

// shrunkNodeIDs decodes shrunkNodesParameter. An invalid value counts as an empty list. mu must be held.
func (pl *Placer) shrunkNodeIDs() (ids []uint64) {
	if p := pl.meta.GlobalParameters[shrunkNodesParameter]; p == nil || json.Unmarshal(p.Value, &ids) != nil {
		return nil
	}
	return ids
}

// markShrunk adds a node to shrunkNodesParameter, or removes it. mu must be held.
func (pl *Placer) markShrunk(node uint64, shrunk bool) []meta.Change {
	ids := pl.shrunkNodeIDs()
	switch {
	case slices.Contains(ids, node) == shrunk:
		return nil
	case shrunk:
		ids = append(ids, node)
	default:
		ids = slices.DeleteFunc(ids, func(id uint64) bool { return id == node })
	}
	if len(ids) == 0 {
		return pl.meta.DeleteGlobalParameter(shrunkNodesParameter)
	}
	value, _ := json.Marshal(ids) // a list of numbers always marshals
	return pl.meta.PutGlobalParameter(&meta.GlobalParameter{Name: shrunkNodesParameter, Value: value})
}

// shouldReplicate reports whether an unreplicated queue should get replicas.
func (pl *Placer) shouldReplicate(def *meta.Queue, a *appliedPolicies) bool {
	return len(def.Replicas) == 0 && !def.Exclusive && pl.placement(def, a).Replicas > 0
}

// partitionPlacer returns a replacement of placeQueue for the partitions of one super stream. With
// placeQueue, the balanced locator would put all partitions on a node that has far fewer queues
// than the others. Here the nodes take turns, and their other queues only break ties. mu must be
// held.
func (pl *Placer) partitionPlacer(v *vhost) func(*meta.Queue) []meta.Change {
	if pl.opt.Cluster == nil {
		return pl.placeQueue
	}
	leaders, replicas := pl.queuesPerNode(), pl.replicaLoad()
	return func(def *meta.Queue) []meta.Change {
		pl.placeByLoad(def, v.policies.prematch(queueTarget(def.Name, def.Arguments)),
			func() map[uint64]int { return leaders }, func() map[uint64]int { return replicas })
		leaders[def.Home] += partitionWeight
		for _, r := range def.Replicas {
			replicas[r.Node]++
		}
		return pl.assignReplicaIDs(def.Replicas)
	}
}
