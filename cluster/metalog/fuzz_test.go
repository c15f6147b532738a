package metalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"math"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

func marshal(m *pb.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// FuzzEncodings decodes the input as an entry, as a peer status and as the lock state of a
// snapshot. Input that decodes must survive a round trip.
func FuzzEncodings(f *testing.F) {
	f.Add((&entry{entryChanges, math.MaxUint64, math.MaxUint64, []byte("changes")}).encode())
	f.Add((&entry{kind: entryGrant, x: 1, y: 2}).encode())
	f.Add((&peerStatus{math.MaxUint64, math.MaxUint64, true, true, true, 5, 4, "\x03\x09"}).append(nil))
	f.Add(bytes.Repeat(binary.AppendUvarint(nil, math.MaxUint64), 4))
	f.Add(bytes.Repeat([]byte{0xff}, binary.MaxVarintLen64+1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := decodeEntry(b); err == nil {
			if decoded, err := decodeEntry(e.encode()); err != nil || decoded.kind != e.kind ||
				decoded.x != e.x || decoded.y != e.y || !bytes.Equal(decoded.data, e.data) {
				t.Errorf("entry %+v becomes %+v: %v", e, decoded, err)
			}
		}
		if s, err := parsePeerStatus(b); err == nil {
			if decoded, err := parsePeerStatus(s.append(nil)); err != nil || decoded != s {
				t.Errorf("peer status %+v becomes %+v: %v", s, decoded, err)
			}
		}
		var o, decoded lockState
		if _, err := o.parse(b); err == nil {
			if _, err := decoded.parse(o.append(nil)); err != nil || decoded != o {
				t.Errorf("lock state %+v becomes %+v: %v", o, decoded, err)
			}
		}
	})
}

// FuzzWAL opens a file with arbitrary contents. The WAL must either report corruption or return
// identical records when it is reopened.
func FuzzWAL(f *testing.F) {
	valid := appendRecord(appendRecord(nil, []byte("one"), 0), []byte("two"), recordHeaderSize+3)
	f.Add(valid)
	f.Add(appendRecord(nil, nil, math.MaxUint64))
	for _, length := range []int{8, recordHeaderSize + 3 + 8} {
		b := bytes.Clone(valid)
		binary.LittleEndian.PutUint32(b[length:], math.MaxUint32)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, contents []byte) {
		fsys := memfs.New()
		file, err := fsys.OpenFile("changes", true)
		if err == nil {
			_, err = file.WriteAt(contents, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
		var found [2][][]byte
		for i := range found {
			j, err := OpenWAL(fsys, "changes")
			if i == 0 && errors.Is(err, ErrCorrupt) {
				return
			}
			if err == nil {
				found[i], _ = j.Records()
				err = j.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if !slices.EqualFunc(found[0], found[1], bytes.Equal) {
			t.Errorf("the WAL has the records %q, but %q after reopening", found[0], found[1])
		}
	})
}

// emptyStateMachine has no data and accepts all changes.
type emptyStateMachine struct{}

func (emptyStateMachine) Apply(uint64, []byte)   {}
func (emptyStateMachine) Snapshot() []byte       { return nil }
func (emptyStateMachine) Restore(uint64, []byte) {}
func (emptyStateMachine) SetLagging(bool)        {}
func (emptyStateMachine) Failed(error)           {}

// FuzzGroup opens a group on a WAL with at most one record, and passes it one frame. Bad input may
// stop the group, but must not crash the node.
func FuzzGroup(f *testing.F) {
	one, two, maxUint := new(uint64(1)), new(uint64(2)), new(uint64(math.MaxUint64))
	changes := (&entry{entryChanges, math.MaxUint64, math.MaxUint64, []byte("changes")}).encode()
	for _, index := range []*uint64{two, maxUint} {
		snapshot := &pb.Snapshot{Data: new(lockState).append(nil),
			Metadata: &pb.SnapshotMetadata{Index: index, Term: one, ConfState: &pb.ConfState{Voters: []uint64{1, 2}}}}
		f.Add(marshal(&pb.Message{Term: one, Commit: index, Snapshot: snapshot}), KindStatus,
			(&peerStatus{applied: *index, releasedIndex: *index}).append(nil))
		f.Add([]byte(nil), KindRaft, marshal(&pb.Message{Type: pb.MsgSnap.Enum(), From: two, To: one,
			Term: maxUint, Snapshot: snapshot}))
		f.Add([]byte(nil), KindRaft, marshal(&pb.Message{Type: pb.MsgApp.Enum(), From: two, To: one,
			Term: maxUint, Index: one, LogTerm: one, Commit: index,
			Entries: []*pb.Entry{{Index: index, Term: maxUint, Data: changes}}}))
	}
	f.Add([]byte(nil), KindRaft, marshal(&pb.Message{Type: pb.MessageType(-1).Enum(), From: two, To: one}))
	f.Add([]byte(nil), KindProposal, changes)
	f.Fuzz(func(t *testing.T, record []byte, kind byte, body []byte) {
		synctest.Test(t, func(t *testing.T) {
			j, err := OpenWAL(memfs.New(), "changes")
			if err != nil {
				t.Fatal(err)
			}
			defer j.Close()
			if len(record) > 0 {
				j.records = [][]byte{record}
			}
			g, err := Open(Options{ID: 1, Bootstrap: true, Storage: j, StateMachine: emptyStateMachine{},
				Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				return
			}
			defer g.Close()
			g.SetSender(2, discardSender{})
			_ = g.Handle(2, kind, body)
			synctest.Wait()
		})
	})
}

// discardSender drops all frames.
type discardSender struct{}

func (discardSender) Send(byte, func([]byte) []byte) error { return nil }
