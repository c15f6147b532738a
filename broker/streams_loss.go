package broker

import (
	"context"
	"encoding/json"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue"
)

// DataLoss describes what a starting node may have lost.
type DataLoss struct {
	// Records is set if a salvage has skipped parts of the message store, and Definitions if one has rebuilt the
	// metadata.
	Records, Definitions bool
	// Stale is set if the node's data is an older copy, and Replicas if the other replicas may be lost or as old.
	Stale, Replicas bool
	Truncated       []uint64 // the streams whose newest files a salvage has cut
}

// Losses remembers which streams must repair a stream.Loss. The evidence of a loss is gone after one start, but a
// stream may get its leader only after the next one.
//
// A loss is pending until the node has current definitions, and meanwhile applies to every stream of its kind. Assign
// then lists those streams, so that the loss does not apply to later ones.
type Losses struct {
	*topology
	opt          *Options
	transactions *Switch

	replayed atomic.Bool // FinishRestore has been called

	recordMu sync.Mutex // guards record; no other lock is taken under it
	record   lossRecord
}

// lossRecord is the JSON of Options.LossRecord.
type lossRecord struct {
	Own     stream.Loss            `json:"own"`    // pending for the streams whose only copy is on this node
	Shared  stream.Loss            `json:"shared"` // pending for all replicated streams
	Streams map[uint64]stream.Loss `json:"streams"`
	Uniform bool                   `json:"uniform"` // see mayJumpLocked
}

func later(x, y stream.Loss) stream.Loss {
	return stream.Loss{Offsets: max(x.Offsets, y.Offsets), Outcomes: max(x.Outcomes, y.Outcomes)}
}

// redate replaces the times from a clock that was ahead, which would hide a new loss.
func (r *lossRecord) redate(now time.Time, withOutcomes bool) {
	redated := func(l stream.Loss) stream.Loss {
		if stream.IsAhead(l.Offsets, now) {
			l.Offsets = uint64(now.UnixMicro())
		}
		if withOutcomes && stream.IsAhead(l.Outcomes, now) {
			l.Outcomes = uint64(now.UnixMicro())
		}
		return l
	}
	r.Own, r.Shared = redated(r.Own), redated(r.Shared)
	for id, l := range r.Streams {
		r.Streams[id] = redated(l)
	}
}

// load reads the stored record. If that is corrupt, the losses that it listed may not be repaired yet.
func (ls *Losses) load() {
	if len(ls.opt.LossRecord) > 0 && json.Unmarshal(ls.opt.LossRecord, &ls.record) != nil {
		ls.record = lossRecord{}
		ls.Note(DataLoss{Records: true})
	}
}

// Note records a loss. It must precede FinishRestore.
func (ls *Losses) Note(d DataLoss) {
	now := uint64(ls.opt.Clock.Now().UnixMicro())
	var own, shared stream.Loss
	if d.Records || d.Stale {
		own.Offsets = now
	}
	if d.Records && (d.Definitions || ls.transactions.IsOn()) {
		own.Outcomes = now
	}
	if d.Replicas {
		shared.Offsets = now
	}
	if own.Offsets == 0 && shared.Offsets == 0 && len(d.Truncated) == 0 {
		return
	}
	ls.edit(func(r *lossRecord) {
		r.redate(ls.opt.Clock.Now(), own.Outcomes != 0)
		if r.Own, r.Shared = later(r.Own, own), later(r.Shared, shared); r.Streams == nil {
			r.Streams = map[uint64]stream.Loss{}
		}
		r.Uniform = r.Uniform || d.Replicas
		for _, id := range d.Truncated {
			r.Streams[id] = later(r.Streams[id], stream.Loss{Offsets: now})
		}
	})
}

// edit changes and stores the record. Only the goroutine that starts the node calls it.
func (ls *Losses) edit(change func(*lossRecord)) {
	ls.recordMu.Lock()
	change(&ls.record)
	data := mustJSON(ls.record)
	ls.recordMu.Unlock()
	if err := ls.opt.SaveLossRecord(data); err != nil { // the node must start on a full disk
		ls.opt.Logger.Warn("cannot record that this node has lost data; do not restart it until all its streams "+
			"have a leader", "err", err)
	}
}

// of returns the loss of a stream. isOwn says that its only copy is on this node.
func (ls *Losses) of(def *meta.Queue, isOwn bool) stream.Loss {
	ls.recordMu.Lock()
	defer ls.recordMu.Unlock()
	loss := ls.record.Streams[def.ID]
	if isOwn {
		loss = later(loss, ls.record.Own)
	}
	if !ls.mayJumpLocked() {
		loss.Offsets = 0
	}
	if !def.Unreplicated() {
		loss = later(loss, ls.record.Shared)
	}
	return loss
}

// mayJumpLocked reports whether every node can read a jump. A cluster whose nodes were all restored or removed has one
// version, but may not have committed it yet. recordMu must be held.
func (ls *Losses) mayJumpLocked() bool {
	return ls.record.Uniform || !ls.version.MixedCluster()
}

// hasOnlyCopy reports whether no other node has the messages of a queue. mu must be held.
func (ls *Losses) hasOnlyCopy(def *meta.Queue) bool {
	return ls.opt.Cluster == nil || def.SingleCopy() && def.Host() == ls.opt.Cluster.NodeID()
}

// Assign ends a pending loss. The node calls it once it has the cluster's definitions.
func (ls *Losses) Assign() {
	if later(ls.record.Own, ls.record.Shared) == (stream.Loss{}) { // only this goroutine writes the record
		return
	}
	if !ls.record.Uniform && ls.version.MixedCluster() {
		ls.opt.Logger.Warn("this node has lost data during a rolling upgrade, so its unreplicated streams reuse " +
			"offsets; reset the positions that their consumers store outside the broker")
	}
	streams, running := map[uint64]stream.Loss{}, []*queue.Queue(nil)
	ls.mu.RLock()
	for id, st := range ls.streams {
		q := st.ref.Load()
		if loss := ls.of(q.def, ls.hasOnlyCopy(q.def)); loss != (stream.Loss{}) && !isStateQueue(q.def) {
			if streams[id] = loss; q.localQueue() != nil {
				running = append(running, q.localQueue())
			}
		}
	}
	ls.mu.RUnlock()
	ls.edit(func(r *lossRecord) { *r = lossRecord{Streams: streams, Uniform: r.Uniform} })
	for _, q := range running { // they have started with definitions that may have been outdated
		q.Loss().Repair()
	}
}

// repairNew repairs an unreplicated stream whose definition has arrived after the replay. It may have had messages
// that are newer than the node's data.
func (ls *Losses) repairNew(q *queue.Queue) {
	if q.IsStream() && ls.replayed.Load() {
		if keeper := q.Options().Retention.Losses; keeper != nil && keeper.Loss() != (stream.Loss{}) {
			q.Loss().Repair()
		}
	}
}

// keeperOf returns the queue.LossKeeper of a stream. mu must be held.
func (ls *Losses) keeperOf(def *meta.Queue) queue.LossKeeper {
	if isStateQueue(def) { // it has no messages
		return nil
	}
	return &lossKeeper{ls, def, ls.hasOnlyCopy(def)}
}

type lossKeeper struct {
	ls    *Losses
	def   *meta.Queue
	isOwn bool
}

func (k *lossKeeper) Loss() stream.Loss { return k.ls.of(k.def, k.isOwn) }

func (k *lossKeeper) MayJump() bool { return !k.ls.version.MixedCluster() }

func (k *lossKeeper) Jumped(j stream.Range) {
	k.ls.opt.Logger.Info("stream may have lost its newest messages, and continues after a gap so that no offset is "+
		"used twice", "vhost", k.def.VHost, "stream", k.def.Name, "old_end_offset", j.First, "next_offset", j.End)
}

func (k *lossKeeper) OutcomesLost(offset uint64, producers int) {
	k.ls.opt.Logger.Error("consumers and compaction of a stream wait, because its recovery may have lost the aborts of "+
		"Kafka transactions; run `leveret streams list_kafka_transactions`, and commit or abort each hanging one",
		"vhost", k.def.VHost, "stream", k.def.Name, "offset", offset, "producers", producers)
}

// Jumps returns the jumps of a stream that ends at end. It asks the leader if there can be any, and this node has no
// replica.
func (st *Stream) Jumps(ctx context.Context, end uint64) (all stream.Jumps, _ error) {
	if store := st.LocalStore(); store != nil {
		return store.Jumps(), nil
	}
	for offset := uint64(0); offset < end && end >= stream.MinJump; {
		a, err := st.Query(ctx, stream.Query{Kind: stream.QueryJump, Name: strconv.FormatUint(offset, 10)})
		if err != nil || !a.Found {
			return all, err
		}
		all, offset = append(all, stream.Range{First: a.Start, End: a.End}), a.End
	}
	return all, nil
}

// LocalLag returns how many retained messages follow offset, or false if this node has no replica.
func (st *Stream) LocalLag(offset uint64) (uint64, bool) {
	start, end, ok := st.LocalBounds()
	store := st.LocalStore()
	if !ok || store == nil {
		return 0, false
	}
	return store.Jumps().Messages(max(offset, start), end), true
}
