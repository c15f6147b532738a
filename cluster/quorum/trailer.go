package quorum

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/codec"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// trailer is the attribute of a record without payload, with sequence number 0, that ends an append
// to the message store. It gives the append its meaning in Raft and repeats all of the replica's
// persistent Raft state. Recovery therefore needs only the newest trailer and the trailers of
// unapplied entries.
type trailer struct {
	kind        trailerKind
	replica     uint64 // ID of the writing replica; records of a predecessor on this node are discarded
	index, term uint64 // of the entry or snapshot; otherwise of the last entry in the Raft log
	prev        uint64 // term of the previous entry; for a snapshot, the applied index before it
	hardState
	conf             []byte // encoded raftpb.ConfState as of the last applied entry
	change           []byte // for a membership entry, see encodeChange; otherwise empty
	newMetadataIndex uint64 // the value of the entry's opMetadataIndex; 0 if it has none
	batchID
	// watermarks are those before the entry. If a trailer stored the values current at the time of
	// writing, a restart could reuse sequence numbers.
	watermarks
	// copiedStart is streamReplica.copiedStart. It is stored only if it is not 0, so the trailers of
	// queues do not pay for it.
	copiedStart uint64
	// mixedUntil and copiedClean are those of streamReplica, and are stored likewise.
	mixedUntil, copiedClean uint64
}

// hardState is Raft's term, vote and commit index. The term and vote must be fsynced before the
// replica responds to a message that changed them.
type hardState struct{ term, vote, commit uint64 }

// trailerKind identifies what the append before a trailer contains. The values are stored on disk.
type trailerKind uint8

const (
	trailerEntry    trailerKind = iota // one Raft entry
	trailerState                       // nothing; the trailer only saves the Raft state
	trailerSnapshot                    // the end of a snapshot, which advances the applied index
	trailerOrigin                      // all earlier records are adopted as committed; see adopt.go
)

// append appends the encoded trailer to b.
func (t *trailer) append(b []byte) []byte {
	b = append(b, byte(t.kind))
	for _, v := range [...]uint64{t.replica, t.index, t.term, t.prev, t.hardState.term,
		t.vote, t.commit, t.newMetadataIndex} {
		b = binary.AppendUvarint(b, v)
	}
	b = t.watermarks.append(t.batchID.append(codec.AppendBytes(codec.AppendBytes(b, t.conf), t.change)))
	optional := []uint64{t.copiedStart, t.mixedUntil, t.copiedClean}
	for len(optional) > 0 && optional[len(optional)-1] == 0 {
		optional = optional[:len(optional)-1]
	}
	return appendNumbers(b, optional...)
}

// parseTrailer decodes a trailer. Its conf and change alias b.
func parseTrailer(b []byte) (t trailer, err error) {
	r := newReader(b)
	t.kind = trailerKind(r.Byte())
	for _, v := range [...]*uint64{&t.replica, &t.index, &t.term, &t.prev, &t.hardState.term,
		&t.vote, &t.commit, &t.newMetadataIndex} {
		*v = r.Uvarint()
	}
	t.conf, t.change, t.batchID, t.watermarks = r.Bytes(), r.Bytes(), r.batchID(), r.watermarks()
	for _, v := range [...]*uint64{&t.copiedStart, &t.mixedUntil, &t.copiedClean} {
		if r.More() {
			*v = r.Uvarint()
		}
	}
	return t, r.err()
}

// entryOf rebuilds a Raft entry from its trailer and its encoded data.
func entryOf(t *trailer, ops []byte) *pb.Entry {
	e := &pb.Entry{Index: &t.index, Term: &t.term, Data: ops}
	if len(t.change) > 0 {
		e.Type, e.Data = pb.EntryType(t.change[0]).Enum(), t.change[1:]
	}
	return e
}

// encodeChange returns the value of trailer.change for e: nil for a normal entry, otherwise the
// entry type (one byte) followed by the entry's data.
func encodeChange(e *pb.Entry) []byte {
	if e.GetType() == pb.EntryNormal {
		return nil
	}
	return append([]byte{byte(e.GetType())}, e.GetData()...)
}

// encodeConf encodes a configuration deterministically, so that all replicas produce the same
// bytes.
func encodeConf(c *pb.ConfState) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(c)
	if err != nil {
		panic(err) // a ConfState contains only numbers
	}
	return b
}

func parseConf(b []byte) (*pb.ConfState, error) {
	c := &pb.ConfState{}
	return c, proto.Unmarshal(b, c)
}

// snapshotAt returns a Raft snapshot that has metadata but no data.
func snapshotAt(index, term uint64, conf *pb.ConfState) *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &index, Term: &term, ConfState: conf}}
}

// hardStateOf returns the hard state that a MsgStorageAppend carries.
func hardStateOf(m *pb.Message) hardState { return hardState{m.GetTerm(), m.GetVote(), m.GetCommit()} }

// newStorage returns the Raft storage for a replica that has applied all entries up to index, and
// whose log continues with es.
func newStorage(index, term uint64, h hardState, conf *pb.ConfState, es []*pb.Entry) (*raft.MemoryStorage, error) {
	s := raft.NewMemoryStorage()
	if err := s.ApplySnapshot(snapshotAt(index, term, conf)); err != nil {
		return nil, err
	}
	if err := s.SetHardState(&pb.HardState{Term: &h.term, Vote: &h.vote, Commit: &h.commit}); err != nil {
		return nil, err
	}
	return s, s.Append(es)
}
