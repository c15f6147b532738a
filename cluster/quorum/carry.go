package quorum

import (
	"github.com/leveretmq/leveret/queue"
)

// Consumer acknowledgements alone do not start a round, or a consumer that acknowledges each message would cost as
// much as its publisher. They do not even get an entry: the queue applies them immediately, and the leader adds their
// settlements to the end of its next entry. No sequence number is reused, so the order makes no difference. If there is
// no next entry, a beat makes one.
//
// An entry names only one batch, so the group does not learn the IDs of the carried ones. The next leader may apply
// such a batch again, which has no effect on messages that are already settled.

// maxCarriedRanges is the number of settlements at which they get an entry of their own.
const maxCarriedRanges = 256

// carriedSettlements are the settlements that wait for the next entry. replica.mu guards them.
//
// Invariant: while there are any, the replica has a leadership, whose lastIndex is that of the next entry, and that
// entry is made by replica.stage.
type carriedSettlements struct {
	carried    [][2]uint64 // first and last sequence number
	foundEntry bool        // settlements have joined an entry since the last flushDeferred
}

// carry keeps the settlements of an append for the next entry. r.mu must be held.
func (r *replica) carry(settled [][2]uint64) {
	for _, s := range settled {
		if n := len(r.carried); n > 0 && r.carried[n-1][1]+1 == s[0] {
			r.carried[n-1][1] = s[1]
		} else {
			r.carried = append(r.carried, s)
		}
	}
	r.lead.lastIndex = r.last.index + 1
	if r.flushOnBeat(); len(r.carried) >= maxCarriedRanges {
		r.stageCarried()
	}
}

// addSettlements adds a control record for each range.
func (a *leaderAppend) addSettlements(settled [][2]uint64) {
	for _, s := range settled {
		a.add(&op{kind: queue.ControlSettle, x: s[0], y: s[1]})
	}
}

// stageCarried gives the carried settlements, if any, an entry of their own. r.mu must be held.
func (r *replica) stageCarried() {
	if len(r.carried) > 0 && r.hard.term == r.lead.epoch.term {
		r.stage(&leaderAppend{leaderLog: leaderLog{lead: r.lead, deferrable: true}})
		r.carried, r.foundEntry = nil, false
	}
}

// flushOnBeat schedules flushDeferred for the next beat. r.mu must be held.
func (r *replica) flushOnBeat() {
	if !r.deferred {
		r.deferred = true
		r.n.deferProposal(r)
	}
}

// flushDeferred replicates what no client waits for. The settlements of a busy queue wait for one more beat, because
// they will probably find an entry too. r.mu must be held.
func (r *replica) flushDeferred() {
	if !r.foundEntry {
		r.stageCarried()
	}
	if r.deferred, r.foundEntry = false, false; len(r.carried) > 0 {
		r.flushOnBeat()
	}
	r.urgent = r.urgent || len(r.staged) > 0
	r.processReady()
	r.sendHeldEntries()
}
