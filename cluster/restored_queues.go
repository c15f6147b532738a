package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/persistence"
)

// The backups of different nodes can lie on both sides of a change of a queue's replicas. The newest definitions may
// then list only replicas that no backup has, and the restored replicas may disagree on who votes.
//
// When all nodes are restored, no replica therefore runs until its node has the definitions of the new metadata log.
// The node that starts this log first asks all members for their copies. A queue whose copies do not match its
// definition keeps only the newest, and its other replicas are rebuilt; see quorum.Node.FinishRestore.

const (
	// copiesPath is the endpoint that lists the copies which a restored node has found.
	copiesPath = "/copies"
	// verifyPath is the endpoint that reads one copy, and returns its quorum.Condition.
	verifyPath = "/copies/verify"
	// copiesPerPage keeps a response below 1 MiB.
	copiesPerPage = 1000
)

var errNotRestored = notReady("the node is still starting, or was not restored")

// restoredQueues compares the copies of all members.
type restoredQueues struct {
	node *Node
	own  atomic.Pointer[[]quorum.Copy] // from publishCopies until the node has the new definitions
}

// publishCopies records this node's copies for handleCopies. The replicas must be restored, and not started.
func (rq *restoredQueues) publishCopies() error {
	n := rq.node
	stored, err := loadState(n.opt.Store)
	if err != nil {
		return err
	}
	all := n.replicas.Copies()
	for _, q := range stored.definitions.Queues {
		if len(q.Replicas) == 0 && q.Home == n.self.nodeID && q.SurvivesRestart() {
			all = append(all, quorum.Copy{Queue: q.ID, Node: q.Home, Replica: q.ID})
		}
	}
	slices.SortFunc(all, func(x, y quorum.Copy) int { return cmp.Compare(x.Queue, y.Queue) })
	rq.own.Store(&all)
	return nil
}

func (rq *restoredQueues) handleCopies(r *http.Request) ([]quorum.Copy, error) {
	all := rq.own.Load()
	from, err := strconv.Atoi(r.URL.Query().Get("from"))
	if all == nil || err != nil || from < 0 || from > len(*all) || rq.node.checkSameCluster(r) != nil {
		return nil, errNotRestored
	}
	return (*all)[from:min(from+copiesPerPage, len(*all))], nil
}

func (rq *restoredQueues) handleVerify(r *http.Request) (quorum.Condition, error) {
	id, err := queryNumber(r, "queue")
	if rq.own.Load() == nil || err != nil || rq.node.checkSameCluster(r) != nil {
		return quorum.Unusable, errNotRestored
	}
	found := rq.node.replicas.VerifyCopy(r.Context(), id)
	return found, r.Context().Err()
}

// chooseCopy returns the first of copiesToAdopt that is in the best condition, or nil if there is none. All other
// copies are about to be discarded, so a later read could not fall back on them.
func (rq *restoredQueues) chooseCopy(ctx context.Context, q *meta.Queue, copies []quorum.Copy) (*quorum.Copy, error) {
	n := rq.node
	newest := copiesToAdopt(q, copies)
	if len(newest) == 0 {
		return nil, nil
	}
	best, condition := newest[0], quorum.Unusable
	if len(copies) < 2 || best.Index == 0 {
		return &best, nil
	}
	for _, c := range newest {
		var found quorum.Condition
		err := n.awaitRestored(ctx, func() (err error) {
			for _, p := range n.Peers() {
				if p.ID == c.Node { // without a timeout, because the copy may be large
					found, err = callMember[quorum.Condition](ctx, n.transport, p.Address,
						fmt.Sprint(verifyPath, n.self.query(), "&queue=", c.Queue))
					return err
				}
			}
			found = n.replicas.VerifyCopy(ctx, c.Queue)
			return ctx.Err()
		})
		if found == quorum.Intact || err != nil {
			return &c, err
		}
		if found > condition {
			best, condition = c, found
		}
	}
	n.opt.Logger.Error("the newest copy of a queue is corrupt; to recover its unreadable messages, restore another "+
		"node's backup as a new cluster, and republish them",
		"vhost", q.VHost, "queue", q.Name, "node", cmp.Or(n.nodeName(best.Node), n.opt.Name))
	return &best, nil // an older copy would hide the loss of the newest messages
}

// queryCopies returns the copies of all members, by queue ID.
func (rq *restoredQueues) queryCopies(ctx context.Context) (map[uint64][]quorum.Copy, error) {
	n := rq.node
	all := slices.Clone(*rq.own.Load())
	for _, p := range n.Peers() {
		for from, more := 0, true; more; from += copiesPerPage {
			queryCtx, cancel := context.WithTimeout(ctx, peerQueryTimeout)
			page, err := callMember[[]quorum.Copy](queryCtx, n.transport, p.Address,
				copiesPath+n.self.query()+"&from="+strconv.Itoa(from))
			if cancel(); err != nil {
				return nil, fmt.Errorf("%s: %w", p.Name, err)
			}
			all, more = append(all, page...), len(page) == copiesPerPage
		}
	}
	byQueue := map[uint64][]quorum.Copy{}
	for _, c := range all {
		byQueue[c.Queue] = append(byQueue[c.Queue], c)
	}
	return byQueue, nil
}

// adoptCopies corrects the definitions from which this node is about to start the metadata log. After a crash it
// chooses the same copies again.
func (rq *restoredQueues) adoptCopies(ctx context.Context, b *broker.Broker) error {
	n := rq.node
	var copies map[uint64][]quorum.Copy
	if err := n.awaitRestored(ctx, func() (err error) { copies, err = rq.queryCopies(ctx); return err }); err != nil {
		return err
	}
	stored, err := loadState(n.opt.Store)
	if err != nil {
		return err
	}
	var cs []meta.Change
	for _, q := range stored.definitions.Queues {
		newest, err := rq.chooseCopy(ctx, q, copies[q.ID])
		if err != nil {
			return err
		}
		if newest == nil {
			continue
		}
		cs = append(cs, stored.definitions.ReplicateQueue(q, replicasAround(q, *newest))...)
		n.opt.Logger.Warn("the backups disagree on the replicas of a queue; it continues from its newest copy, "+
			"so check its nodes and repeat a move or add_replica if necessary",
			"vhost", q.VHost, "queue", q.Name, "node", cmp.Or(n.nodeName(newest.Node), n.opt.Name))
	}
	if err := n.opt.Store.Commit(storeChanges(cs)); err != nil {
		return err
	}
	return b.ApplyChanges(cs)
}

func storeChanges(cs []meta.Change) (all []persistence.Change) {
	for _, c := range cs {
		all = append(all, persistence.Change{Key: c.Key, Value: c.Value})
	}
	return all
}

// copiesToAdopt returns the copies from which q can be rebuilt: the newest, in order of preference.
// It returns none if an election finds the newest copy, or if all copies are damaged.
func copiesToAdopt(q *meta.Queue, copies []quorum.Copy) []quorum.Copy {
	if q.Unreplicated() {
		return nil
	}
	var ids []uint64
	for _, r := range q.Replicas {
		if !r.Lost {
			ids = append(ids, r.ID)
		}
		if len(copies) == 0 && r.Added && !r.Lost { // all replicas would wait for a snapshot
			return []quorum.Copy{{Node: r.Node, Replica: r.ID}}
		}
	}
	slices.Sort(ids)
	copies = slices.DeleteFunc(slices.Clone(copies), func(c quorum.Copy) bool { return c.Damaged })
	disagrees := func(c quorum.Copy) bool { return !slices.Contains(ids, c.Replica) || !slices.Equal(c.Voters, ids) }
	if !slices.ContainsFunc(copies, disagrees) {
		return nil
	}
	slices.SortFunc(copies, func(x, y quorum.Copy) int { // in Raft's order, the newest log has every commit
		return cmp.Or(cmp.Compare(y.Term, x.Term), cmp.Compare(y.Index, x.Index), trueFirst(!x.Mixed, !y.Mixed),
			trueFirst(slices.Contains(ids, x.Replica), slices.Contains(ids, y.Replica)),
			trueFirst(x.Node == q.Host(), y.Node == q.Host()), cmp.Compare(x.Node, y.Node))
	})
	newest := copies[0]
	return slices.DeleteFunc(copies, func(c quorum.Copy) bool {
		return c.Term != newest.Term || c.Index != newest.Index || c.Mixed != newest.Mixed
	})
}

// replicasAround returns the replica list in which only c is not lost. It keeps the number of replicas, unless c is
// from before the queue was replicated: only a single replica can take over such messages, and reconcile then adds
// those that a policy asks for.
func replicasAround(q *meta.Queue, c quorum.Copy) []meta.Replica {
	staying := slices.DeleteFunc(slices.Clone(q.Replicas), func(r meta.Replica) bool { return r.Leaving && !r.Replace })
	all := []meta.Replica{{Node: c.Node, ID: c.Replica, Added: c.Replica != q.ID}}
	if c.Replica == q.ID && c.Index == 0 && !q.SingleCopy() {
		return all
	}
	all[0].SetByOperator = slices.ContainsFunc(q.Replicas, func(r meta.Replica) bool { return r.SetByOperator })
	for _, r := range staying {
		if r.Node != c.Node && len(all) < len(staying) && !q.SingleCopy() {
			r.Lost, r.Leaving, r.Replace = true, true, true
			all = append(all, r)
		}
	}
	return all
}

// trueFirst orders true before false.
func trueFirst(x, y bool) int {
	switch {
	case x == y:
		return 0
	case x:
		return -1
	}
	return 1
}
