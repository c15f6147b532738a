package quorum

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// This file implements catch-up by snapshot, for a follower that needs entries that the leader has
// compacted. The package comment lists the steps.
//
// The follower does not download the whole queue. It compares its applied state with the leader's
// manifest, removes the messages that the leader no longer has, which frees disk space, and then
// fetches only the messages that it lacks, in chunks. Each change goes into its applied state
// immediately, ahead of its applied index. That is safe because the manifest describes committed
// state, which never reverts. After a broken connection or a leader change, the next attempt skips
// the stored chunks. After a crash, it fetches the chunks again that were not fsynced. The applied
// index advances only in the last step, installSnapshot.

// snapshotManifest describes the applied state at a Raft index, without message contents and
// without positions in the message store.
type snapshotManifest struct {
	// index and term identify the last applied entry, and conf is the encoded raftpb.ConfState at
	// that entry.
	index, term uint64
	conf        []byte
	ranges      []seqRange // the live messages, ascending
	deliveries  map[uint64]deliveryState
	watermarks
}

// seqRange is the range of sequence numbers from from to to, inclusive.
type seqRange struct{ from, to uint64 }

// manifest returns the manifest of the replica's current applied state. r.mu must not be held.
func (r *replica) manifest() (sm snapshotManifest, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopErr != nil || r.stream != nil && r.stream.store == nil {
		return sm, errCannotServeSnapshot
	}
	sm = snapshotManifest{index: r.applied, conf: r.confBytes, deliveries: r.state.deliveries(),
		watermarks: r.state.watermarks}
	sm.term, _ = r.storage.Term(r.applied) // compaction keeps this term available
	sm.ranges = r.state.ranges()
	if r.stream != nil { // the messages are copied by offset; see stream_catchup.go
		sm.nextSeq = max(sm.nextSeq, r.stream.store.Status().Committed+1) // see streamReplica.restoreLeader
		sm.ranges = slices.DeleteFunc(sm.ranges, func(s seqRange) bool { return s.from < queue.StreamStateBase })
		r.n.retaining.extend(r.id)
	}
	return sm, nil
}

// has reports whether the message seq is live in the manifest.
func (sm *snapshotManifest) has(seq uint64) bool {
	i := sort.Search(len(sm.ranges), func(i int) bool { return sm.ranges[i].to >= seq })
	return i < len(sm.ranges) && sm.ranges[i].from <= seq
}

// isOlder reports whether the number seq was in use before the manifest's index. The newest state
// record of a stream is always live.
func (sm *snapshotManifest) isOlder(seq uint64) bool {
	if seq >= queue.StreamStateBase {
		return len(sm.ranges) > 0 && seq < sm.ranges[len(sm.ranges)-1].to
	}
	return seq&^keyBase < sm.nextSeq
}

// append appends the encoded manifest to b.
func (sm *snapshotManifest) append(b []byte) []byte {
	b = codec.AppendBytes(binary.AppendUvarint(binary.AppendUvarint(b, sm.index), sm.term), sm.conf)
	b = binary.AppendUvarint(sm.watermarks.append(b), uint64(len(sm.ranges)))
	for _, s := range sm.ranges {
		b = binary.AppendUvarint(binary.AppendUvarint(b, s.from), s.to)
	}
	b = binary.AppendUvarint(b, uint64(len(sm.deliveries)))
	for seq, d := range sm.deliveries {
		b = d.append(binary.AppendUvarint(b, seq))
	}
	return b
}

// manifest decodes a manifest. It fails unless the ranges are ascending, disjoint and below
// seqLimit.
func (r *reader) manifest() (sm snapshotManifest) {
	sm = snapshotManifest{index: r.Uvarint(), term: r.Uvarint(), conf: r.Bytes(),
		watermarks: r.watermarks(), deliveries: map[uint64]deliveryState{}}
	for n, last := r.Uvarint(), uint64(0); n > 0 && !r.Failed(); n-- {
		s := seqRange{r.Uvarint(), r.Uvarint()}
		if s.from <= last || s.to < s.from || s.to >= seqLimit {
			r.Fail()
		}
		sm.ranges, last = append(sm.ranges, s), s.to
	}
	for n := r.Uvarint(); n > 0 && !r.Failed(); n-- {
		seq := r.Uvarint()
		sm.deliveries[seq] = r.deliveryState()
	}
	return sm
}

// Kinds of requests to HandleFetch. A request consists of the kind (one byte), the queue ID, and
// the arguments of that kind.
const (
	// fetchManifest has no arguments. The response is a snapshotManifest.
	fetchManifest = iota
	// fetchContents has the index of a manifest and a list of sequence numbers. The response is the
	// count of sequence numbers that were processed, followed by one opStore for each of those
	// messages that is still live.
	fetchContents
	// fetchPage has an offset of a stream; see replica.servePage.
	fetchPage
	// fetchCompaction has the offset below which to compact.
	fetchCompaction
)

const (
	// maxChunkBytes ends a fetchContents response. The last message may exceed the limit.
	maxChunkBytes = 1 << 20
	// maxInlineBytes limits a final chunk that is written together with the snapshot trailer. It is
	// small because installSnapshot does not reserve disk space.
	maxInlineBytes = 64 << 10
)

// HandleFetch serves a request that another node sent through Options.Fetch. An empty response
// means that this node has no replica of the queue.
func (n *Node) HandleFetch(request []byte) ([]byte, error) {
	in := newReader(request)
	kind, id := in.Byte(), in.Uvarint()
	r := n.replica(id)
	switch {
	case in.Failed() || kind > fetchCompaction:
		return nil, errMalformed
	case r == nil:
		return nil, nil
	case kind == fetchManifest:
		sm, err := r.manifest()
		return sm.append(nil), cmp.Or(err, in.err())
	case kind == fetchCompaction:
		below := in.Uvarint()
		if in.err() != nil || r.stream == nil {
			return nil, errMalformed
		}
		return r.stream.serveOrder(below), nil
	case kind == fetchPage:
		if offset := in.Uvarint(); in.err() == nil {
			return r.servePage(offset)
		}
		return nil, errMalformed
	}
	index, done, data := in.Uvarint(), uint64(0), []byte(nil)
	for in.More() && len(data) < maxChunkBytes {
		var err error
		if data, err = r.appendMessage(in.Uvarint(), index, data); err != nil {
			return nil, err
		}
		done++
	}
	if in.Failed() {
		return nil, errMalformed
	}
	return append(binary.AppendUvarint(nil, done), data...), nil
}

// errCannotServeSnapshot means that a replica cannot tell which messages of a manifest are still
// live, because it has stopped, restarted with a lower applied index, or been replaced.
var errCannotServeSnapshot = errors.New("the source replica has stopped or is behind the requested snapshot index")

// appendMessage appends the message seq from the manifest at index to data, as an opStore. It omits
// the message only if it has been settled since, because the follower treats every omitted message
// as settled. If a read fails and the cleaner has moved the record, appendMessage retries at the
// new position.
func (r *replica) appendMessage(seq, index uint64, data []byte) ([]byte, error) {
	for failedPos := uint64(0); ; {
		r.mu.Lock()
		rec, attr, unavailable := r.state.find(seq), r.state.copiedAttr(seq), r.stopErr != nil || r.applied < index
		r.mu.Unlock()
		if unavailable {
			return nil, errCannotServeSnapshot
		}
		if rec.pos == 0 {
			return data, nil
		}
		c, err := r.n.readContent(rec.pos, rec.size)
		if err == nil {
			c.flags, c.attr = rec.flags, attr
			return (&op{kind: opStore, x: seq, content: c}).append(data), nil
		}
		if rec.pos == failedPos {
			return nil, fmt.Errorf("read message %d: %w", seq, r.checkReadError(err))
		}
		failedPos = rec.pos
	}
}

// readContent reads the route, properties and body of a message from the message store.
func (n *Node) readContent(pos uint64, size uint32) (content, error) {
	payload, err := n.log.Read(pos, size, nil)
	if err != nil {
		return content{}, err
	}
	route, props, body := queue.SplitPayload(payload)
	return content{route: route, props: props, body: body}, nil
}

// handleSnapshot handles a MsgSnap from the leader on node from. The message carries no data; it
// only signals that the leader has compacted entries that this replica needs. handleSnapshot queues
// a catchUp, or reports failure if the replica cannot run one now.
func (r *replica) handleSnapshot(from uint64, m *pb.Message) {
	r.mu.Lock()
	// A replica that has not started may still have to delete the records of its predecessor.
	busy := r.catchingUp || r.stopErr != nil || r.raw == nil
	r.catchingUp = r.catchingUp || !busy
	if !busy && r.stream != nil {
		r.stream.behind = true
		r.stream.updateServing()
	}
	r.mu.Unlock()
	if busy { // the leader will retry
		r.n.sendSnapshotResult(from, r.id, r.self, false)
		return
	}
	pool := &r.n.catchups
	if r.stream != nil {
		pool = &r.n.streamCatchups
	}
	pool.add(func() { r.catchUp(from, m) })
}

// catchUp fetches a snapshot from the leader, puts it into the MsgSnap m, steps m, and reports the
// result to the leader. It blocks, and runs on a goroutine of Node.catchups or Node.streamCatchups.
func (r *replica) catchUp(from uint64, m *pb.Message) {
	snapshot, err := r.fetchSnapshot(from)
	if err == nil {
		m.Snapshot = snapshot
		r.withRaft(func() { _ = r.raw.Step(m) })
	} else if !r.n.isClosed() {
		r.warnCatchUp(err)
	}
	r.mu.Lock()
	r.catchingUp = false
	r.mu.Unlock()
	r.n.sendSnapshotResult(from, r.id, r.self, err == nil)
}

// warnCatchUp logs a failed catch-up at most once a minute, because the leader retries twice a
// second.
func (r *replica) warnCatchUp(err error) {
	r.mu.Lock()
	due := r.stopErr == nil && time.Since(r.lastCatchUpWarning) >= time.Minute
	if due {
		r.lastCatchUpWarning = time.Now()
	}
	r.mu.Unlock()
	r.n.mu.Lock()
	q := r.n.queues[r.id]
	r.n.mu.Unlock()
	if due && q != nil {
		r.n.opts.Logger.Warn("queue replica cannot catch up with its leader; retrying",
			"queue", q.Name, "vhost", q.VHost, "err", err)
	}
}

// sendSnapshotResult tells the node leader whether a replica of queue id has received its snapshot.
func (n *Node) sendSnapshotResult(leader, id, replica uint64, ok bool) {
	if to := n.sender(leader); to != nil {
		_ = to.Send(KindSnapshotResult, func(dst []byte) []byte {
			return binary.AppendUvarint(append(binary.AppendUvarint(dst, id), boolByte(ok)), replica)
		})
	}
}

// handleSnapshotResult passes the result of a snapshot for replica id to Raft. Without it, the
// leader would pause replication to that follower forever.
func (r *replica) handleSnapshotResult(id uint64, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	r.withRaft(func() { r.raw.ReportSnapshot(id, status) })
}

// fetchSnapshot brings the applied state up to date with the manifest of the node from, and returns
// the Raft snapshot for installSnapshot. The snapshot's data is the encoded manifest, followed by
// the last chunk if that is smaller than maxInlineBytes. If the replica reaches the manifest's
// index by other means during the transfer, fetchSnapshot starts over with a new manifest.
func (r *replica) fetchSnapshot(from uint64) (*pb.Snapshot, error) {
	for {
		sm, encoded, err := r.requestManifest(from)
		if err != nil {
			return nil, err
		}
		conf, err := parseConf(sm.conf)
		if err != nil {
			return nil, err
		}
		if r.stream != nil {
			if copied, err := r.copyMessages(from, sm.nextSeq-1); err != nil {
				return nil, err
			} else if copied > maxFinalCopy {
				continue
			}
		}
		missing := r.reconcileManifest(&sm)
		for len(missing) > 0 {
			if r.n.isClosed() {
				return nil, errUndeliverable
			}
			seqs := firstOf(missing, maxContentsRequest)
			done, data, err := r.fetchChunk(from, sm.index, seqs)
			if err != nil {
				return nil, err
			}
			// A small last chunk travels inside the snapshot.
			if missing = dropThrough(missing, seqs[done-1]); len(missing) == 0 && r.fitsInline(len(data)) {
				encoded = append(encoded, data...)
				break
			}
			if stored, err := r.storeChunk(sm.index, data); err != nil {
				return nil, err
			} else if !stored {
				break
			}
		}
		if len(missing) == 0 {
			s := snapshotAt(sm.index, sm.term, conf)
			s.Data = encoded
			return s, nil
		}
	}
}

func (r *replica) requestManifest(from uint64) (sm snapshotManifest, encoded []byte, err error) {
	if encoded, err = r.n.opts.Fetch(from, binary.AppendUvarint([]byte{fetchManifest}, r.id)); err != nil {
		return sm, nil, err
	}
	in := newReader(encoded)
	sm = in.manifest()
	return sm, encoded, in.err()
}

// fetchChunk requests the messages seqs of the manifest at index. It returns how many of seqs the
// leader processed, which is at least one, and the encoded messages.
func (r *replica) fetchChunk(from, index uint64, seqs []uint64) (done int, data []byte, err error) {
	request := binary.AppendUvarint(binary.AppendUvarint([]byte{fetchContents}, r.id), index)
	for _, seq := range seqs {
		request = binary.AppendUvarint(request, seq)
	}
	if data, err = r.n.opts.Fetch(from, request); err != nil {
		return 0, nil, err
	}
	in := newReader(data)
	done = int(in.Uvarint())
	if in.Failed() || done <= 0 || done > len(seqs) {
		return 0, nil, errMalformed
	}
	if data = in.Rest(); r.stream != nil {
		err = r.stream.awaitSuccessors(from, index, seqs[:done], data)
	}
	return done, data, err
}

// reconcileManifest removes the local messages that were settled according to sm, and returns the
// messages of sm that the replica lacks. It does nothing if the replica has already applied
// sm.index. r.mu must not be held.
func (r *replica) reconcileManifest(sm *snapshotManifest) (missing []seqRange) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.applied >= sm.index {
		return nil
	}
	if r.stream != nil {
		r.stream.mixUntil(sm.index)
	}
	a := r.n.log.Begin()
	r.settleRemoved(a, sm)
	r.noteAppend(a.Commit())
	return subtract(sm.ranges, r.state.ranges())
}

// settleRemoved removes the messages that are older than sm but not live in it, and adds a detached
// settlement for each to a. r.mu must be held.
func (r *replica) settleRemoved(a *persistence.Append, sm *snapshotManifest) {
	var removed []uint64
	r.state.each(func(seq uint64, _ record) {
		if !sm.has(seq) && sm.isOlder(seq) {
			removed = append(removed, seq)
		}
	})
	for _, seq := range removed {
		a.Control(queue.ControlSettle, detachedBit|r.id, seq, seq)
		r.state.settle(seq, seq, func(_ uint64, at record) { a.Release(at.pos, at.size) })
	}
}

// maxSpaceRetries is how often storeChunk waits for disk space before the catch-up fails. The next
// attempt fetches a new manifest, whose settlements may free space. In between, other replicas get
// to catch up, which may free more.
const maxSpaceRetries = 20

var errDiskFull = errors.New("not enough disk space to store the snapshot")

// storeChunk writes a chunk from the manifest at index to the message store and adds its messages
// to the applied state. If the replica has reached index in the meantime, storeChunk stores nothing
// and returns false, because later entries may have settled some of the messages.
func (r *replica) storeChunk(index uint64, data []byte) (stored bool, err error) {
	for waits := 0; !r.n.log.Reserve(len(data)); waits++ {
		if waits == maxSpaceRetries || !r.n.pause() {
			return false, errDiskFull
		}
	}
	defer r.n.log.Release(len(data))
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.applied >= index {
		return false, nil
	}
	r.catchPanic(func() {
		a := r.n.log.Begin()
		u, attrs := r.appendCopies(a, newReader(data))
		r.applyCopies(a.Commit(), u, attrs)
	})
	return true, r.stopErr
}

// appendCopies adds the messages encoded in in to a, as detached records. It returns their
// locations, relative to the append, and their attributes. It panics if the input is malformed, so
// it must run inside catchPanic.
func (r *replica) appendCopies(a *persistence.Append, in *reader) (u *unappliedEntry, attrs [][]byte) {
	u = &unappliedEntry{}
	in.ops(func(o *op) {
		u.put(a, r.id, o, flagDetached)
		attrs = append(attrs, o.attr)
	})
	if in.Failed() {
		panic(errMalformed)
	}
	return u, attrs
}

// applyCopies adds the result of appendCopies to the applied state, after the append was written
// at position base. r.mu must be held.
func (r *replica) applyCopies(base uint64, u *unappliedEntry, attrs [][]byte) {
	r.noteAppend(base)
	a := r.n.log.Begin()
	for i, p := range u.stores {
		attr, d := parseCopiedAttr(attrs[i])
		p.pos += base
		if old := r.state.store(p.seq, p.record, attr); old.pos != 0 {
			a.Release(old.pos, old.size)
		}
		r.state.mergeDelivery(p.seq, d)
	}
	a.Commit()
}

// installSnapshot moves the replica to the index of a snapshot from fetchSnapshot. It discards all
// unapplied entries, and writes the remaining settlements, the inline messages, newer delivery
// states and a snapshot trailer in one atomic append. r.mu must be held.
func (r *replica) installSnapshot(s *pb.Snapshot) {
	in := newReader(s.GetData())
	sm := in.manifest()
	r.truncateFrom(r.applied + 1)
	r.staged, r.stagedBytes = nil, 0
	a := r.n.log.Begin()
	r.settleRemoved(a, &sm)
	u, attrs := r.appendCopies(a, in)
	newer := r.newerDeliveryOps(&sm)
	for _, o := range newer {
		a.Control(o.kind, detachedBit|r.id, o.x, o.y)
	}
	r.setConf(s.GetMetadata().GetConfState())
	r.last.index, r.last.term = sm.index, sm.term
	t := r.newTrailer(trailerSnapshot, sm.watermarks)
	t.prev = r.applied
	rel := r.appendTrailer(a, &t)
	base := a.Commit()
	r.applyCopies(base, u, attrs)
	r.state.watermarks, r.applied, r.retained = sm.watermarks, sm.index, retention{}
	for _, o := range newer {
		r.state.mergeDelivery(o.x, sm.deliveries[o.x])
	}
	if err := r.storage.ApplySnapshot(snapshotAt(sm.index, sm.term, r.conf)); err != nil {
		panic(err)
	}
	r.trackTrailer(base, rel, 0)
	if r.stream != nil {
		r.stream.passState()
		r.stream.onApplied()
	}
}

// newerDeliveryOps returns control records for the delivery states that are newer in sm than in the
// applied state. It covers only messages that the replica already has; a fetched message carries
// its delivery state in its attribute.
func (r *replica) newerDeliveryOps(sm *snapshotManifest) (out []op) {
	for seq, d := range sm.deliveries {
		if r.state.find(seq).pos != 0 && d.index > r.state.delivery(seq).index {
			out = append(out, d.ops(seq)...)
		}
	}
	return out
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}
