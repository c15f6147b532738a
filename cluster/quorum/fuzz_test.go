package quorum

import (
	"bytes"
	"encoding/binary"
	"math"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// addExtremes adds the valid inputs as seeds, along with variants that have a very large number in
// place of each of the first bytes. Every length and count is thus at its maximum once.
func addExtremes(add func([]byte), valid ...[]byte) {
	for _, b := range valid {
		add(b)
		for i := range min(len(b), 48) {
			for _, n := range []uint64{1 << 62, math.MaxUint64} {
				add(append(binary.AppendUvarint(bytes.Clone(b[:i]), n), b[i+1:]...))
			}
		}
	}
}

func sampleOps() (b []byte) {
	for _, o := range []op{{kind: opStore, x: 1,
		content: content{attr: []byte("a"), route: []byte("r"), props: []byte("p"), body: []byte("b")}},
		{kind: queue.ControlDelivered, x: 1, y: 1}, {kind: queue.ControlRequeue, x: 1, y: 2},
		{kind: queue.ControlDeadLettered, x: 1, y: 1}, {kind: queue.ControlSettle, x: 1, y: 1},
		{kind: opMetadataIndex, x: 3}} {
		b = o.append(b)
	}
	return b
}

func sampleConf() []byte { return encodeConf(&pb.ConfState{Voters: []uint64{11, 12, 13}}) }

func marshal(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// FuzzEntry decodes an entry and applies it to an appliedState. The work must not depend on the
// size of the ranges in the entry.
func FuzzEntry(f *testing.F) {
	addExtremes(func(b []byte) { f.Add(b) }, append(batchID{1, 2, 3, refusalsFrom(1)}.append(nil), sampleOps()...))
	f.Add((&op{kind: queue.ControlSettle,
		y: math.MaxUint64}).append((&op{kind: opStore, x: math.MaxUint64}).append(batchID{}.append(nil))))
	f.Fuzz(func(t *testing.T, data []byte) {
		s := newAppliedState()
		from, _ := eachOp(data, func(o *op) {
			var decoded op
			in := newReader(o.append(nil))
			if in.ops(func(o *op) { decoded = *o }); in.err() != nil || !reflect.DeepEqual(decoded, *o) {
				t.Fatalf("%+v is encoded and decoded as %+v", o, decoded)
			}
			if s.advance(o); o.kind == opStore {
				s.store(o.x, record{pos: 2}, o.attr)
			} else {
				s.applyControl(o, 1, 1, func(record) {})
			}
		})
		s.recordBatch(from)
	})
}

// FuzzTrailer decodes the attributes that this package stores: trailers with their members and
// membership changes, detached records and disk generations.
func FuzzTrailer(f *testing.F) {
	h := trailer{index: 2, term: 1, hardState: hardState{commit: 2}, conf: sampleConf(),
		batchID: batchID{1, 2, 3, "\x01"}, watermarks: watermarks{nextSeq: 2, lastBatches: []batchID{{1, 2, 2, ""}}}}
	plain := h.append(nil)
	h.change = append([]byte{byte(pb.EntryConfChange)},
		marshal(&pb.ConfChange{Type: pb.ConfChangeUpdateNode.Enum(), Context: sampleConf()})...)
	addExtremes(func(b []byte) { f.Add(b) }, plain, h.append(nil),
		deliveryState{index: 1}.append(codec.AppendBytes(nil, []byte("attr"))))
	f.Fuzz(func(t *testing.T, attr []byte) {
		parseCopiedAttr(attr)
		new(diskGeneration).replay(1, attr)
		log := newRecovery()
		log.replayTrailer(1, attr)
		h, err := parseTrailer(attr)
		if err != nil {
			return
		}
		_, _, _ = log.members(h.conf, h.commit)
		if decoded, err := parseTrailer(h.append(nil)); err != nil || !reflect.DeepEqual(decoded, h) {
			t.Fatalf("%+v is encoded and decoded as %+v: %v", h, decoded, err)
		}
	})
}

// onNode runs f with the replica of a single node, which either leads the queue alone or follows a
// leader that is down. Input may stop the replica, but must not crash the node.
func onNode(t *testing.T, isLeader bool, f func(r *replica)) {
	synctest.Test(t, func(*testing.T) {
		tc := newTestCluster(1)
		if isLeader {
			tc.queue.Replicas = tc.queue.Replicas[:1]
		}
		tc.boot(1, memfs.New())
		tc.stopClients()
		r := tc.at(1).node.replica(testQueueID)
		r.n.OnPeerUp(2, 1, muteSender{})
		f(r)
		wait(10 * time.Millisecond)
		tc.crash(1)
	})
}

// FuzzFrames gives a node one frame from another node.
func FuzzFrames(f *testing.F) {
	one, two := new(uint64(1)), new(uint64(2))
	raft := func(m *pb.Message) []byte {
		m.From, m.To, m.Term = new(uint64(12)), new(uint64(11)), two
		return append([]byte{testQueueID}, marshal(m)...)
	}
	entry := func(data []byte) []byte {
		return raft(&pb.Message{Type: pb.MsgApp.Enum(), Index: one, LogTerm: one, Commit: two,
			Entries: []*pb.Entry{{Index: two, Term: two, Data: data}}})
	}
	f.Add(false, KindRaft, entry(append(batchID{}.append(nil), sampleOps()...)))
	f.Add(false, KindRaft, entry(binary.AppendUvarint([]byte{0, opStore, 1, 0}, math.MaxUint64)))
	f.Add(false, KindSnapshot, raft(&pb.Message{Type: pb.MsgSnap.Enum(), Snapshot: snapshotAt(math.MaxUint64, 2, nil)}))
	f.Add(false, KindRaft, raft(&pb.Message{Type: pb.MessageType(-1).Enum()}))
	for kind := KindRaft; kind <= KindLast+1; kind++ {
		f.Add(true, kind, append(epoch{2, 1}.append(testQueueID, nil), 0, 0))
		f.Add(true, kind, binary.AppendUvarint([]byte{testQueueID}, math.MaxUint64))
		f.Add(true, kind, epoch{math.MaxUint64, math.MaxUint64}.append(testQueueID, nil))
	}
	f.Fuzz(func(t *testing.T, isLeader bool, kind byte, body []byte) {
		onNode(t, isLeader, func(r *replica) { _ = r.n.Handle(2, kind, body) })
	})
}

// FuzzCatchUpRequest gives a leader a fetch request from a follower.
func FuzzCatchUpRequest(f *testing.F) {
	addExtremes(func(b []byte) { f.Add(b) }, []byte{fetchManifest, testQueueID},
		[]byte{fetchContents, testQueueID, 1, 1, 2})
	f.Add(append([]byte{fetchContents, testQueueID, 1}, bytes.Repeat([]byte{1}, maxContentsRequest)...))
	f.Fuzz(func(t *testing.T, request []byte) {
		onNode(t, true, func(r *replica) {
			if response, _ := r.n.HandleFetch(request); len(response) > 2*maxChunkBytes {
				t.Errorf("the response has %d bytes", len(response))
			}
		})
	})
}

// FuzzCatchUpResponse gives a follower a manifest and one chunk. The leader then stops responding.
func FuzzCatchUpResponse(f *testing.F) {
	v := snapshotManifest{index: 5, term: 2, conf: sampleConf(), ranges: []seqRange{{1, 1}},
		deliveries: map[uint64]deliveryState{1: {index: 3}}, watermarks: watermarks{nextSeq: 2}}
	chunk := (&op{kind: opStore, x: 1, content: content{body: []byte("b")}}).append([]byte{1})
	addExtremes(func(b []byte) { f.Add(b, chunk) }, v.append(nil))
	addExtremes(func(b []byte) { f.Add(v.append(nil), b) }, chunk)
	f.Fuzz(func(t *testing.T, manifest, chunk []byte) {
		onNode(t, false, func(r *replica) {
			responses := [][]byte{bytes.Clone(manifest), bytes.Clone(chunk)}
			r.n.opts.Fetch = func(uint64, []byte) (response []byte, err error) {
				if len(responses) == 0 {
					return nil, errUndeliverable
				}
				response, responses = responses[0], responses[1:]
				return response, nil
			}
			r.catchUp(2, &pb.Message{Type: pb.MsgSnap.Enum(), From: new(uint64(12)), To: &r.self, Term: new(uint64(2))})
		})
	})
}
