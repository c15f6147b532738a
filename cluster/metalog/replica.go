package metalog

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Limits on the size of Raft entries, in bytes.
const (
	maxMessageBytes  = 1 << 20 // in one Raft message
	maxInflightBytes = 8 << 20 // in flight to one follower
	maxLogBytes      = 8 << 20 // since the last snapshot; more triggers a new snapshot
	// A snapshot above largeSnapshotBytes is replaced only when the log has grown as large. Otherwise the
	// cost of a series of changes would be quadratic in the number of definitions.
	largeSnapshotBytes = 1 << 20
)

// replica wraps the Raft node and its log. Raft panics if it finds that the storage has lost
// acknowledged data. Such a panic stops the replica, but not the process; see guard.
type replica struct {
	node          *raft.RawNode
	log           *raft.MemoryStorage
	storage       Storage
	conf          *pb.ConfState // as of the last applied entry
	hardState     *pb.Message   // the latest hard state; only Term, Vote and Commit are set
	applied       uint64
	appliedTerm   uint64 // term of the last entry applied since Open
	snapshotIndex uint64 // index of the last snapshot
	snapshotBytes int    // its size
	logBytes      int    // size of the entries since the last snapshot
	// snapshotConfStale is set when the last snapshot has an outdated configuration. A new member
	// would reject a snapshot that does not list it.
	snapshotConfStale bool
	err               error // why the replica has stopped; nil while it runs

	forks        []entryID // oldest first; see diverged.go
	skipsByClock bool      // the node was forced, and has had neither a leader nor a pre-vote since
	forcedCommit uint64    // what the state machine had applied at a forced start

	unsynced [][]*pb.Message // responses that wait for an fsync, per append, oldest first
}

// ErrStopped means that Raft panicked on its input, as it does when the storage has lost data. The
// replica must be replaced.
var ErrStopped = errors.New("the local replica of the metadata Raft group has stopped")

// fail stops the replica if err, the result of a write, is not nil.
func (r *replica) fail(err error) {
	if r.err == nil && err != nil {
		r.err = fmt.Errorf("cannot write the metadata Raft log: %w", err)
	}
}

// guard runs f, which calls into Raft, and turns a panic into ErrStopped. It does nothing once the
// replica has stopped.
func (r *replica) guard(f func()) {
	if r.err != nil {
		return
	}
	if err := raftutil.CatchPanic(f); err != nil {
		r.err = fmt.Errorf("%w: %v", ErrStopped, err)
	}
}

// load rebuilds the in-memory log from the storage. Each record is a MsgStorageAppend without its
// responses.
func (r *replica) load() error {
	records, err := r.storage.Records()
	if err != nil {
		return err
	}
	r.log, r.hardState = raft.NewMemoryStorage(), &pb.Message{}
	r.guard(func() {
		for _, b := range records {
			m := &pb.Message{}
			if err = proto.Unmarshal(b, m); err != nil {
				return
			}
			if err = r.updateMemoryLog(m); err != nil {
				return
			}
		}
		err = r.log.SetHardState(&pb.HardState{Term: r.hardState.Term, Vote: r.hardState.Vote,
			Commit: r.hardState.Commit})
	})
	if err == nil {
		err = r.err
	}
	if err != nil {
		return fmt.Errorf("cannot read the metadata Raft log: %w", err)
	}
	s, _ := r.log.Snapshot()
	r.applied, r.conf = s.GetMetadata().GetIndex(), s.GetMetadata().GetConfState()
	return nil
}

// updateMemoryLog copies the hard state, snapshot and entries of m into memory.
func (r *replica) updateMemoryLog(m *pb.Message) error {
	if m.Term != nil {
		r.hardState = &pb.Message{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
	}
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
		if err := r.log.ApplySnapshot(s); err != nil {
			return err
		}
		r.noteForks(m)
		r.snapshotIndex, r.snapshotBytes, r.logBytes = s.GetMetadata().GetIndex(), len(s.GetData()), 0
	}
	for _, e := range m.GetEntries() {
		r.logBytes += len(e.GetData())
	}
	return r.log.Append(m.GetEntries())
}

// bootstrap writes the log of a new group whose only voter is id. The log starts with a snapshot of
// data at index.
func (r *replica) bootstrap(id, index uint64, data []byte) error {
	one := new(uint64(1))
	m := &pb.Message{Term: one, Vote: new(uint64), Commit: &index, Snapshot: &pb.Snapshot{Data: data,
		Metadata: &pb.SnapshotMetadata{Index: &index, Term: one, ConfState: &pb.ConfState{Voters: []uint64{id}}}}}
	b, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	synced := make(chan error, 1)
	r.storage.Append(b, func(err error) { synced <- err })
	if err = <-synced; err != nil {
		return err
	}
	if err = r.updateMemoryLog(m); err != nil {
		return err
	}
	r.applied, r.conf = index, m.GetSnapshot().GetMetadata().GetConfState()
	return r.log.SetHardState(&pb.HardState{Term: one, Vote: m.Vote, Commit: &index})
}

// start creates the Raft node.
func (r *replica) start(id uint64, logger *slog.Logger) (err error) {
	r.guard(func() {
		r.node, err = raft.NewRawNode(&raft.Config{
			ID: id, Storage: r.log, Applied: r.applied,
			HeartbeatTick: 1, ElectionTick: 10,
			AsyncStorageWrites: true, PreVote: true, CheckQuorum: true,
			DisableProposalForwarding: true, StepDownOnRemoval: true,
			MaxSizePerMsg: maxMessageBytes, MaxInflightMsgs: 256, MaxInflightBytes: maxInflightBytes,
			Logger: raftutil.Logger(logger),
		})
	})
	if err == nil {
		err = r.err
	}
	return err
}

// step passes a message to Raft. Errors are ignored, because the sender retries.
func (r *replica) step(m *pb.Message) { r.guard(func() { _ = r.node.Step(m) }) }

// propose proposes an entry and reports whether Raft accepted it. An accepted entry may still be
// lost.
func (r *replica) propose(b []byte) (accepted bool) {
	r.guard(func() { accepted = r.node.Propose(b) == nil })
	return accepted
}

// ready returns Raft's next Ready, if there is one.
func (r *replica) ready() (rd raft.Ready, ok bool) {
	r.guard(func() {
		if ok = r.node.HasReady(); ok {
			rd = r.node.Ready()
		}
	})
	return rd, ok && r.err == nil
}

// mustSync reports whether m must survive a power failure, because it has a new term or vote,
// entries or a snapshot.
func (r *replica) mustSync(m *pb.Message) bool {
	voteChanged := m.Term != nil && (m.GetTerm() != r.hardState.GetTerm() || m.GetVote() != r.hardState.GetVote())
	return voteChanged || len(m.GetEntries()) > 0 || !raft.IsEmptySnap(m.GetSnapshot())
}

// persist writes the hard state, snapshot and entries of m to memory and to the storage. If synced
// is not nil, it is called when all writes so far are durable, even if m is empty.
func (r *replica) persist(m *pb.Message, synced func(error)) {
	m = &pb.Message{Term: m.Term, Vote: m.Vote, Commit: m.Commit, Entries: m.Entries, Snapshot: m.Snapshot}
	r.addForks(m)
	var b []byte
	r.guard(func() {
		err := r.updateMemoryLog(m)
		if err == nil {
			b, err = proto.Marshal(m)
		}
		if err != nil {
			panic(err)
		}
	})
	if r.err == nil {
		r.storage.Append(b, synced)
	}
}

// compact takes a snapshot at the applied index if the log has grown too long or the last
// snapshot's configuration is stale. The newer half of the entries since the previous snapshot
// stays in memory for followers that lag slightly.
func (r *replica) compact(entries uint64, data func() []byte, synced func(error)) {
	from := r.snapshotIndex
	due := (r.applied-from >= entries || r.logBytes >= maxLogBytes) &&
		(r.snapshotBytes <= largeSnapshotBytes || r.logBytes >= r.snapshotBytes)
	if r.err != nil || r.applied <= from || !due && !r.snapshotConfStale {
		return
	}
	snapshot := data()
	r.snapshotBytes = len(snapshot)
	var records [][]byte
	r.guard(func() {
		s, err := r.log.CreateSnapshot(r.applied, r.conf, snapshot)
		if err != nil {
			panic(err)
		}
		last, _ := r.log.LastIndex()
		m := &pb.Message{Term: r.hardState.Term, Vote: r.hardState.Vote, Commit: r.hardState.Commit, Snapshot: s}
		r.addForks(m)
		r.snapshotIndex, r.logBytes, r.snapshotConfStale = r.applied, 0, false
		if last > r.applied {
			if m.Entries, err = r.log.Entries(r.applied+1, last+1, 1<<62); err != nil {
				panic(err)
			}
			for _, e := range m.Entries {
				r.logBytes += len(e.GetData())
			}
		}
		b, err := proto.Marshal(m)
		if err != nil {
			panic(err)
		}
		records = [][]byte{b}
		if keep := from + (r.applied-from)/2; keep > from {
			_ = r.log.Compact(keep) // fails only if the log is already compacted that far
		}
	})
	if r.err == nil {
		r.storage.Compact(records, synced)
	}
}
