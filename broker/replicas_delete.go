package broker

import "github.com/leveretmq/leveret/queue"

// deleteAll deletes the messages and consumers of queues, which must be sorted by id. list has the
// results in the same order. The log must be durable up to pos before the queues are removed from
// the metadata store.
func (rp *Replicas) deleteAll(qs []*queueRef, ifUnused, ifEmpty bool) (list []queue.Deletion, pos uint64) {
	list = make([]queue.Deletion, len(qs))
	for i, q := range qs {
		list[i].Queue = q.Queue
	}
	pos = queue.DeleteAll(list, ifUnused, ifEmpty)
	for i, q := range qs {
		if q.replicated != nil {
			pos = max(pos, rp.deleteReplicated(q, &list[i], ifUnused, ifEmpty))
		} else if q.def.ConversionPending() && rp.opt.Cluster != nil && !rp.hasReplicas(q.def.ID) {
			// Its conversion may have started.
			pos = max(pos, rp.opt.Cluster.RemoveReplicatedQueue(q.def.ID))
		}
	}
	return list, pos
}

// deleteReplicated is deleteAll for a replicated queue. It deletes this node's replica, whichever
// node is the leader.
func (rp *Replicas) deleteReplicated(q *queueRef, d *queue.Deletion, ifUnused, ifEmpty bool) (pos uint64) {
	r := q.replicated
	led := r.leaderQueue.Load()
	if led == nil {
		if d.Err = nil; ifUnused { // the queue expired under a leadership that has ended since
			d.Err = queueNotOnNode()
			return 0
		}
	} else {
		one := []queue.Deletion{{Queue: led}}
		queue.DeleteAll(one, ifUnused, ifEmpty)
		if *d = one[0]; d.Err != nil {
			return 0
		}
		r.leaderQueue.CompareAndSwap(led, nil)
		leaderSchedulerOf(led).end(led)
	}
	rp.mu.Lock()
	announced := r.announced
	r.announced = false
	rp.mu.Unlock()
	if !announced {
		return 0
	}
	return rp.opt.Cluster.RemoveReplicatedQueue(q.def.ID)
}
