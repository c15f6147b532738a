package broker

import (
	"encoding/json"
	"sync"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/stream"
)

// DataLoss describes what a starting node may have lost.
type DataLoss struct {
	// Records is set if a salvage has skipped parts of the message store, and Definitions if one has rebuilt the
	// metadata.
	Records, Definitions bool
}

// Losses remembers which streams must repair a stream.Loss. The evidence of a loss is gone after one start, but a
// stream may get its leader only after the next one.
//
// A loss is pending until the node has current definitions, and meanwhile applies to every stream of its kind. Assign
// then lists those streams, so that the loss does not apply to later ones.
type Losses struct {
	*topology
	opt      *Options
	features *feature.Set

	recordMu sync.Mutex // guards record; no other lock is taken under it
	record   lossRecord
}

// lossRecord is the JSON of Options.LossRecord.
type lossRecord struct {
	Own     stream.Loss            `json:"own"` // pending for the streams whose only copy is on this node
	Streams map[uint64]stream.Loss `json:"streams"`
}

func later(x, y stream.Loss) stream.Loss {
	return stream.Loss{Outcomes: max(x.Outcomes, y.Outcomes)}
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
	var own stream.Loss
	if d.Records && (d.Definitions || ls.features.InUse(feature.Transactions)) {
		own.Outcomes = now
	}
	if own != (stream.Loss{}) {
		ls.edit(func(r *lossRecord) { r.Own = later(r.Own, own) })
	}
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
	return loss
}

// hasOnlyCopy reports whether no other node has the messages of a queue. mu must be held.
func (ls *Losses) hasOnlyCopy(def *meta.Queue) bool {
	return ls.opt.Cluster == nil || def.SingleCopy() && def.Host() == ls.opt.Cluster.NodeID()
}

// Assign ends a pending loss. The node calls it once it has the cluster's definitions.
func (ls *Losses) Assign() {
	if ls.record.Own == (stream.Loss{}) { // only this goroutine writes the record
		return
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
	ls.edit(func(r *lossRecord) { *r = lossRecord{Streams: streams} })
	for _, q := range running { // they have started with definitions that may have been outdated
		q.RepairLoss()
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

func (k *lossKeeper) OutcomesLost(offset uint64, producers int) {
	k.ls.opt.Logger.Error("consumers and compaction of a stream wait, because its recovery may have lost the aborts of "+
		"Kafka transactions; run `leveret streams list_kafka_transactions`, and commit or abort each hanging one",
		"vhost", k.def.VHost, "stream", k.def.Name, "offset", offset, "producers", producers)
}
