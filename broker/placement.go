package broker

import (
	"cmp"
	"math"
	"slices"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/stream"
)

// Placer decides how many replicas a queue should have, and chooses the nodes of new queues.
type Placer struct {
	*topology
	opt      *Options
	features *feature.Set
	nodes    *Nodes
	drift    leaderDrift // guarded by mu
}

// Placement describes on which cluster nodes a queue should be.
type Placement struct {
	// Locator selects the queue's initial node. It is client-local (the default) or random; any
	// other value selects the node with the fewest queues.
	Locator string
	// Replicas is the target number of replicas. 0 means that the queue exists only on its home
	// node and does not fail over.
	Replicas int
	// Nodes lists the names of the allowed nodes. Nil allows all nodes.
	Nodes []string
	// If Exact is set, surplus replicas and replicas outside Nodes are removed.
	Exact bool
	// TargetSize is the size that an argument or policy sets for the membership reconciliation of a
	// quorum queue, or 0.
	TargetSize int
	// Stream holds the segment limits of a stream, and is nil for other queues.
	Stream *stream.Limits
	// WorkPolicy reports that a policy gives the queue a work setting. Only
	// Cluster.UpdateReplicatedQueue receives it.
	WorkPolicy bool
	// ReplicaLoad is Placer.ReplicaLoad for Cluster.Place, which runs with the topology locked.
	ReplicaLoad func() map[uint64]int
}

// PlacementDefaults applies to queues whose arguments and policies do not specify a placement.
type PlacementDefaults struct {
	LeaderLocator string // for all queue types; empty means client-local
	MasterLocator string // for classic queues; takes precedence over LeaderLocator
	Replicas      int    // for quorum queues; 0 means 3
}

// defaultQuorumReplicas is RabbitMQ's default number of replicas for a quorum queue.
const defaultQuorumReplicas = 3

// placement returns the placement of a queue under the policies a, which may be nil.
func (pl *Placer) placement(def *meta.Queue, a *appliedPolicies) Placement {
	o, policy := &pl.opt.Placement, a.settings()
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
		p := Placement{Locator: cmp.Or(byPolicy("queue-leader-locator"), argument(leaderLocatorArg), o.LeaderLocator)}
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
		byPolicy("queue-master-locator"), o.MasterLocator, o.LeaderLocator)}
	if !def.Exclusive {
		p.applyMirrorPolicy(policy)
		// Otherwise the failure of one node would stop the link, and fail every publish to the link's exchange.
		if p.Replicas == 0 && def.Durable && belongsToLink(def.Arguments) {
			p.Replicas = defaultQuorumReplicas
		}
		p.Exact = p.Replicas > 0
	}
	return p
}

// defaultStreamReplicas is the number of replicas of a new stream in a cluster that is large enough.
const defaultStreamReplicas = 3

// placeStream completes the placement of a stream. An unreplicated stream stays so until an operator
// adds a replica, because copying it may take hours. A group stream is small, and is converted like a
// quorum queue.
func (p *Placement) placeStream(def *meta.Queue, policy map[string]any) {
	if args, err := argumentsOf(def); err == nil { // otherwise the queue is about to be refused
		settings := args.WithPolicy(policy)
		p.Stream = new(settings.StreamLimits())
	}
	if len(def.Replicas) > 0 || IsGroupStream(def) {
		p.Replicas = streamReplicas(def.Arguments, policy)
	}
}

// streamReplicas returns the number of replicas that a stream's policy or else its arguments ask for.
func streamReplicas(args message.Table, policy map[string]any) int {
	initial, _ := args.Get("x-initial-cluster-size")
	return cmp.Or(replicaCount(policy["initial-cluster-size"]), replicaCount(initial), defaultStreamReplicas)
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
	return max(cmp.Or(replicaCount(initial), pl.opt.Placement.Replicas, defaultQuorumReplicas), targetSize),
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
	if p.Stream != nil {
		n := streamReplicas(def.Arguments, a.settings())
		if len(pl.features.OutdatedLocked(feature.ReplicatedStreams)) == 0 {
			p.Replicas = n
		} else if n > 1 {
			pl.opt.Logger.Warn("new stream is not replicated, because a cluster node runs an older release or has never "+
				"been connected to this node; when all nodes are upgraded and running, use `leveret streams add_replica`",
				"vhost", def.VHost, "stream", def.Name)
		}
	}
	pl.opt.Cluster.Place(def, p, leaders)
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
