package broker

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// In a cluster, a stateful exchange stores its state in a state queue: a quorum queue that clients
// cannot see or use. Every node publishes to the state queue, and its leader runs the logic of the
// exchange (see stateful_leader.go). Membership changes, maintenance and the shutdown checks treat
// a state queue like any other replicated queue.
//
// An exchange without a state queue keeps its state on the node. That is the case on a standalone node,
// and just after it has formed a cluster. This file creates and deletes state queues, and moves
// node-local state into them.

// StateQueues creates, finds and deletes the state queues: those of exchanges, the tables and the group streams.
type StateQueues struct {
	*topology
	opt     *Options
	updates *updater
	nodes   *Nodes
	placer  *Placer
	queues  queueOwner

	wanted        atomic.Bool                     // an exchange now delays messages, and may lack its state queue
	tableWatchers map[stateKey]func(vhost string) // guarded by mu; see OnTableChange
}

// queueOwner starts and stops the queues of definitions. Broker implements it.
type queueOwner interface {
	addQueue(def *meta.Queue, owner *Session) (*queueRef, error)
	removeQueue(*queueRef) ([]*meta.Binding, []meta.Change)
	deleteQueueContents([]*queueRef) (_ []queue.Deletion, pos uint64)
	asStream(*queueRef) *Stream
}

// stateKind identifies what a state queue stores. An exchange has at most one state queue of each
// kind.
type stateKind string

const (
	delayedState       stateKind = "delayed"
	dedupState         stateKind = "deduplication"
	recentHistoryState stateKind = "history"
)

var stateKinds = [...]stateKind{delayedState, dedupState, recentHistoryState}

const (
	// statePrefix is the prefix of a state queue's name, which is amq.state.KIND.EXCHANGE.
	statePrefix = "amq.state."
	// stateArgument is the queue argument that holds the id of the exchange.
	stateArgument = "x-exchange-id"
)

// stateKey identifies a state queue within its virtual host.
type stateKey struct {
	exchange uint64
	kind     stateKind
}

// stateKeyOf returns the key of a state queue, or false for any other queue.
func stateKeyOf(def *meta.Queue) (stateKey, bool) {
	rest, ok := strings.CutPrefix(def.Name, statePrefix)
	if !ok {
		return stateKey{}, false
	}
	kind, _, _ := strings.Cut(rest, ".")
	arg, _ := def.Arguments.Get(stateArgument)
	id, ok := arg.(int64)
	return stateKey{uint64(id), stateKind(kind)}, ok
}

func isStateQueue(def *meta.Queue) bool {
	_, ok := stateKeyOf(def)
	return ok
}

// queueOf returns the ordinary queue with def's name, or the state queue with def's key, or nil. mu
// must be held.
func (v *vhost) queueOf(def *meta.Queue) *queueRef {
	if key, ok := stateKeyOf(def); ok {
		return v.states[key]
	}
	return v.queues[def.Name]
}

// putQueue adds an ordinary queue or a state queue. mu must be held.
func (v *vhost) putQueue(q *queueRef) {
	key, ok := stateKeyOf(q.def)
	if !ok {
		v.queues[q.def.Name] = q
		v.queueNames.add(q.def.Name)
		v.sorted.Store(nil)
		return
	}
	if v.states == nil {
		v.states = map[stateKey]*queueRef{}
	}
	v.states[key] = q
}

// deleteQueue undoes putQueue. mu must be held.
func (v *vhost) deleteQueue(q *queueRef) {
	if key, ok := stateKeyOf(q.def); ok {
		delete(v.states, key)
		return
	}
	delete(v.queues, q.def.Name)
	v.queueNames.remove(q.def.Name)
	v.sorted.Store(nil)
}

// stateQueue returns a state queue of the exchange, or nil if that state is node-local. mu must be
// held.
func (x *exchangeRef) stateQueue(kind stateKind) *queueRef {
	return x.vhost.states[stateKey{x.def.ID, kind}]
}

// migrationTarget returns the proxy of a state queue whose creation is committed, or nil.
// Node-local state must not move earlier, because a rollback would delete it with the queue. mu
// must be held.
func (x *exchangeRef) migrationTarget(kind stateKind) *queue.Queue {
	if q := x.stateQueue(kind); q != nil && q.replicated != nil && q.replicated.announced {
		return q.clientQueue
	}
	return nil
}

// define returns the definition of a new state queue, and the changes that reserve its ids. exchange is 0 if the queue
// belongs to none. mu must be held.
func (sq *StateQueues) define(
	n meta.Name, queueType string, exchange uint64, args ...message.Field,
) (*meta.Queue, []meta.Change) {
	id, cs := sq.meta.NextID()
	def := &meta.Queue{ID: id, VHost: n.VHost, Name: n.Name, Durable: true, User: internalUser,
		Arguments: append(message.Table{{Name: "x-queue-type", Value: queueType},
			{Name: stateArgument, Value: int64(exchange)}}, args...)}
	if sq.opt.Cluster != nil {
		sq.placer.place(def, nil)
	}
	return def, append(cs, sq.assignReplicaIDs(def.Replicas)...)
}

// createFor creates the state queues that an exchange lacks. It must be called within a
// topology change, with mu held.
func (sq *StateQueues) createFor(x *exchangeRef) (cs []meta.Change) {
	if !x.isStateful() || sq.opt.Cluster == nil {
		return nil
	}
	for _, s := range x.stateful() {
		name := meta.Name{VHost: x.def.VHost, Name: statePrefix + string(s.kind()) + "." + x.def.Name}
		if sq.meta.Queues[name] != nil {
			continue
		}
		def, reserved := sq.define(name, "quorum", x.def.ID)
		cs = append(cs, reserved...)
		if def.Unreplicated() { // this kind of cluster replicates no queues
			continue
		}
		if _, err := sq.queues.addQueue(def, nil); err != nil {
			sq.opt.Logger.Error("cannot replicate the state of an exchange; each node keeps its own",
				"vhost", def.VHost, "exchange", x.def.Name, "err", err)
			continue
		}
		cs = append(cs, sq.meta.PutQueue(def)...)
	}
	return cs
}

// deleteFor deletes the state queues of an exchange. It must be called within a topology
// change, with mu held.
func (sq *StateQueues) deleteFor(x *exchangeRef) (cs []meta.Change) {
	for _, kind := range stateKinds {
		if q := x.stateQueue(kind); q != nil {
			cs = append(cs, sq.drop(q)...)
		}
	}
	return cs
}

// drop removes a state queue from the topology, and deletes its replicas when that is
// committed. It needs no leader. mu must be held.
func (sq *StateQueues) drop(q *queueRef) []meta.Change {
	_, cs := sq.queues.removeQueue(q)
	sq.updates.onCommit(func() {
		sq.updates.afterUnlock = append(sq.updates.afterUnlock, func() {
			if _, pos := sq.queues.deleteQueueContents([]*queueRef{q}); pos > 0 {
				sq.updates.commits.await(pos, func(error) {}) // the log records the deletion before the metadata does
			}
		})
	})
	return cs
}

// replaceAt replaces the state queues whose only copy is on a node with empty ones, so
// that their exchanges keep working when that node is forgotten. It must be called within a
// topology change, with mu held.
func (sq *StateQueues) replaceAt(node uint64) (cs []meta.Change) {
	for _, q := range sq.stateQueues() {
		if on, others := sq.meta.UsableReplicas(q.def, node); !on || len(others) > 0 {
			continue
		}
		cs = append(cs, sq.drop(q)...)
		if key, _ := stateKeyOf(q.def); sq.exchangesByID[key.exchange] != nil &&
			!sq.exchangesByID[key.exchange].deleted.Load() {
			cs = append(cs, sq.createFor(sq.exchangesByID[key.exchange])...)
		}
	}
	return cs
}

// List returns the definitions of the hidden quorum queues that store the state of exchanges,
// of the group streams and of the tables.
func (sq *StateQueues) List() (all []meta.Queue) {
	sq.mu.RLock()
	defer sq.mu.RUnlock()
	for _, q := range sq.stateQueues() {
		all = append(all, *q.def)
	}
	return all
}

// lacking returns up to chunkSize exchanges that lack a state queue. mu must be held.
func (sq *StateQueues) lacking() (lacking []*exchangeRef) {
	for _, x := range sq.exchangesByID {
		for _, s := range x.stateful() {
			if len(lacking) < chunkSize && !x.deleted.Load() && x.stateQueue(s.kind()) == nil {
				lacking = append(lacking, x)
				break
			}
		}
	}
	return lacking
}

// reconcile creates missing state queues.
func (sq *StateQueues) reconcile(ctx context.Context) error {
	for more := sq.opt.Cluster != nil; more; {
		sq.mu.RLock()
		lacking := sq.lacking()
		sq.mu.RUnlock()
		if len(lacking) == 0 {
			break
		}
		progress := make(chan bool, 1)
		err := sq.updates.applyChange(ctx, func() (cs []meta.Change, _ error) {
			before := len(sq.replicas)
			for _, x := range sq.lacking() { // another node may have been faster
				cs = append(cs, sq.createFor(x)...)
			}
			progress <- len(sq.replicas) > before
			return cs, nil
		})
		if err != nil {
			return err
		}
		more = <-progress
	}
	return nil
}

// createWanted creates the state queues of the exchanges that a policy has just made delay messages.
func (sq *StateQueues) createWanted(ctx context.Context) {
	if !sq.wanted.Swap(false) {
		return
	}
	if err := sq.reconcile(ctx); err != nil {
		sq.opt.Logger.Warn("delayed messages are not replicated yet; retrying every second", "err", err)
	}
}

// ReplicateExchangeState gives stateful exchanges their state queues, and moves this node's local
// state into them. The cluster calls it about once a second, so a failed
// attempt is repeated. It waits for the metadata store for at most timeout.
func (b *Broker) ReplicateExchangeState(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := b.StateQueues.reconcile(ctx)
	type migration struct {
		from statefulExchange
		to   *queue.Queue
	}
	var all []migration
	b.mu.RLock()
	for _, x := range b.exchangesByID {
		for _, s := range x.stateful() {
			if to := x.migrationTarget(s.kind()); to != nil {
				all = append(all, migration{s, to})
			}
		}
	}
	b.mu.RUnlock()
	for _, m := range all {
		m.from.migrate(b, m.to)
	}
	return err
}

// storeState publishes records to a state queue. It calls done, on any goroutine, with true if a
// majority of the replicas has synced all of them. storeState waits only for mutexes, and done must not
// block.
func (c *committer) storeState(to *queue.Queue, records []queue.Message, done func(stored bool)) {
	batch := queue.NewBatch()
	for _, m := range records {
		batch.Publish(m, []*queue.Queue{to})
	}
	r := c.newReceipt()
	r.commitRouted(batch)
	r.OnDone(func() { done(r.StoredIn(to)) })
}
