package state

import (
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

// A cluster node that owns records sends their leader a heartbeat, whose answer is a digest of those records. If it
// differs from the node's own, the node fetches the list, and closes the connections that have lost their records. A
// node without records sends each leader one heartbeat, which tells it of a restart.

const heartbeatInterval = time.Second

// holdings are this node's handles in one virtual host. Store.ownersMu guards them.
type holdings struct {
	handles map[takeover.Stamp]*Handle // from Open until it is refused, or End is answered
	digest  uint64                     // of those that own their records; see record.Set.Digest
	beating bool                       // a heartbeat waits for its answer
	greeted string                     // the leader that has last agreed that there are no records
}

func (st *Store) holdingsLocked(vhost string) *holdings {
	if st.owners[vhost] == nil {
		st.owners[vhost] = &holdings{handles: map[takeover.Stamp]*Handle{}}
	}
	return st.owners[vhost]
}

func (st *Store) addHandle(h *Handle) {
	st.ownersMu.Lock()
	defer st.ownersMu.Unlock()
	all := st.holdingsLocked(h.vhost)
	all.handles[h.epoch], all.greeted = h, ""
}

func (st *Store) hasHandle(h *Handle) bool {
	st.ownersMu.Lock()
	defer st.ownersMu.Unlock()
	all := st.owners[h.vhost]
	return all != nil && all.handles[h.epoch] == h
}

func (st *Store) setOwner(h *Handle) {
	st.ownersMu.Lock()
	defer st.ownersMu.Unlock()
	if all := st.owners[h.vhost]; all != nil && all.handles[h.epoch] == h {
		h.owns = true
		all.digest += h.epoch.Time
	}
}

func (st *Store) removeHandle(h *Handle) {
	st.ownersMu.Lock()
	defer st.ownersMu.Unlock()
	all := st.holdingsLocked(h.vhost)
	if delete(all.handles, h.epoch); h.owns {
		h.owns = false
		all.digest -= h.epoch.Time
	}
	if len(all.handles) == 0 && !all.beating {
		delete(st.owners, h.vhost)
	}
}

// sendHeartbeats runs until Close.
func (st *Store) sendHeartbeats() {
	for clocks.Sleep(heartbeatInterval, st.ctx.Done()) {
		for vhost, leader := range st.dueHeartbeats() {
			st.heartbeat(vhost, leader, false)
		}
	}
}

// dueHeartbeats returns the leaders, by virtual host, that need a heartbeat now.
func (st *Store) dueHeartbeats() map[string]string {
	leaders := map[string]string{}
	for _, t := range st.b.StateQueues.Tables(broker.WillTable) {
		leaders[t.VHost] = t.Leader
	}
	st.ownersMu.Lock()
	defer st.ownersMu.Unlock()
	for vhost := range leaders {
		st.holdingsLocked(vhost)
	}
	due := map[string]string{}
	for vhost, own := range st.owners {
		switch leader, exists := leaders[vhost]; {
		case own.beating:
		case len(own.handles) > 0 || exists && own.greeted != leader:
			own.beating, due[vhost] = true, leader
		case !exists:
			delete(st.owners, vhost)
		}
	}
	return due
}

// heartbeat sends a heartbeat. The lane handles its answer in order with those of the handles.
func (st *Store) heartbeat(vhost, leader string, list bool) {
	o := &op{call: &call{Heartbeat: &heartbeatCall{Owner: st.self, List: list}}, unlimited: true}
	o.done = func(err error) {
		if err == nil && list {
			st.compare(vhost, o.answer.Connections)
		}
		st.ownersMu.Lock()
		own := st.owners[vhost]
		differs := err == nil && !list && own.digest != o.answer.Digest
		if own.beating = differs; err == nil && o.answer.Digest == 0 && len(own.handles) == 0 {
			own.greeted = leader
		}
		st.ownersMu.Unlock()
		if differs {
			st.heartbeat(vhost, leader, true)
		}
	}
	st.submit(tableID{vhost, broker.WillTable}, o)
}

// compare closes the connections that the leader has not listed. It also ends the listed ones that do not exist, which
// a delayed copy of an Open leaves behind.
func (st *Store) compare(vhost string, listed []record.Connection) {
	st.ownersMu.Lock()
	missing := maps.Clone(st.owners[vhost].handles)
	unknown := slices.DeleteFunc(listed, func(c record.Connection) bool {
		defer delete(missing, c.Epoch)
		return missing[c.Epoch] != nil
	})
	maps.DeleteFunc(missing, func(_ takeover.Stamp, h *Handle) bool { return !h.owns || h.ending })
	st.ownersMu.Unlock()
	for _, h := range missing {
		h.conn.Fail(ErrFenced)
	}
	for _, c := range unknown {
		st.submit(tableID{vhost, broker.WillTable}, &op{call: &call{Record: &record.Call{Verb: record.End,
			ClientID: c.ClientID, Epoch: c.Epoch, Expiry: c.Expiry}}})
	}
}
