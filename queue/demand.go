package queue

import "slices"

// A queue has demand while a consumer of priority 0 or more could receive a message, and no message is ready outside
// blocked groups. A federated queue pulls from its upstreams only then. Links consume with priority -1, so they cause
// no demand.

// demandWatch holds the watchers of a queue's demand. Queue.mu guards it.
type demandWatch struct {
	last     bool // the value that the watchers know
	watchers []*func(demand bool)
}

// WatchDemand calls f with the current demand, and again whenever it changes, until stop is called. f runs with the
// queue's mutex held, so it must not block or call the queue. A proxy never has demand.
func (q *Queue) WatchDemand(f func(demand bool)) (stop func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.demand == nil {
		q.demand = &demandWatch{last: q.hasDemand()}
	}
	d := q.demand
	d.watchers = append(d.watchers, &f)
	f(d.last)
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		d.watchers = slices.DeleteFunc(d.watchers, func(w *func(bool)) bool { return w == &f })
		if len(d.watchers) == 0 && q.demand == d {
			q.demand = nil
		}
	}
}

func (q *Queue) hasDemand() bool {
	return !q.closed && (q.state.ready == 0 || q.state.lacksOtherGroups()) && q.state.hasWaitingConsumer()
}

// reportDemand notifies the watchers if the pass has changed the demand.
func (q *Queue) reportDemand() {
	if d := q.demand; d.last != q.hasDemand() {
		d.last = !d.last
		for _, f := range d.watchers {
			(*f)(d.last)
		}
	}
}
