package cluster

import (
	"encoding/binary"
	"errors"
	"net/url"
	"strconv"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/upgrade"
	"github.com/leveretmq/leveret/persistence"
)

// identity is the cluster to which a node belongs, and its ID in that cluster.
type identity struct {
	clusterID string
	nodeID    uint64 // fixed until the node is reset
}

// query returns the URL query that identifies the node in requests whose handshake does not, as
// when the node is stopped or still starting.
func (id identity) query() string {
	return "?" + url.Values{"number": {strconv.FormatUint(id.nodeID, 10)}, "cluster": {id.clusterID}}.Encode()
}

// RecordKey returns the key under which a node stores its cluster ID and node ID. Keys that are
// local to a node start with a zero byte; see package server.
func RecordKey() []byte       { return []byte{0, 'm'} }
func incarnationKey() []byte  { return []byte{0, 'i'} }
func storageEpochKey() []byte { return []byte{0, 'v'} }
func dataLostKey() []byte     { return []byte{0, 'x'} }
func forgottenKey() []byte    { return []byte{0, 'g'} }

// peerGenerationKey is the key of the disk generation that another node last reported.
func peerGenerationKey(nodeID uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{0, 'a'}, nodeID)
}

// storedState is what the metadata store contains at startup.
type storedState struct {
	identity
	incarnation     uint64
	storageEpoch    uint64
	dataLost        bool
	forgotten       ForgottenError
	peerGenerations map[uint64]peerGeneration
	protocols       map[uint64]int
	hasData         bool // there are definitions beyond those of a first boot
	nodes           []meta.Node
	definitions     *meta.State // all definitions
	// hasAppliedIndex is true if the definitions are complete up to a known log index. It is false
	// if they were salvaged or have not arrived yet.
	hasAppliedIndex bool
}

var errCorruptState = &meta.CorruptionError{What: "this node's cluster membership state", Err: errors.New("value is corrupt")}

func loadState(store persistence.Meta) (s storedState, err error) {
	state := meta.New()
	state.Clustered = true
	s.peerGenerations, s.protocols = map[uint64]peerGeneration{}, map[uint64]int{}
	err = store.Load(func(key, value []byte) error {
		if len(key) == 0 || key[0] != 0 {
			return state.Load(key, upgrade.Value(key, value))
		}
		return s.loadKey(key, value)
	})
	s.hasData, s.definitions = !state.IsPristine(), state
	for _, n := range state.Nodes {
		s.nodes = append(s.nodes, *n)
	}
	return s, err
}

// loadKey decodes one of the node's local keys. It ignores keys that it does not know.
func (s *storedState) loadKey(key, value []byte) error {
	counters := map[string]*uint64{string(incarnationKey()): &s.incarnation, string(storageEpochKey()): &s.storageEpoch}
	switch n := counters[string(key)]; {
	case string(key) == string(RecordKey()):
		if len(value) <= 8 {
			return errCorruptState
		}
		s.identity = identity{string(value[8:]), binary.BigEndian.Uint64(value)}
	case string(key) == string(meta.AppliedIndexKey()):
		s.hasAppliedIndex = true
	case string(key) == string(dataLostKey()):
		s.dataLost = true
	case string(key) == string(forgottenKey()):
		s.forgotten = ForgottenError(value)
	case n != nil && len(value) == 8:
		*n = binary.BigEndian.Uint64(value)
	case n != nil:
		return errCorruptState
	case len(key) == len(peerGenerationKey(0)) && key[1] == 'a' && len(value) == 16:
		s.peerGenerations[binary.BigEndian.Uint64(key[2:])] = peerGeneration{binary.BigEndian.Uint64(value),
			binary.BigEndian.Uint64(value[8:])}
	case len(key) == len(protocolKey(0)) && key[1] == 'p' && len(value) == 1:
		s.protocols[binary.BigEndian.Uint64(key[2:])] = int(value[0])
	}
	return nil
}

// KeepOnSalvage reports whether a local key is kept when corrupt metadata is salvaged. The applied
// index is dropped, so that the node fetches all definitions from the other nodes.
func KeepOnSalvage(key, value []byte) bool {
	s := storedState{peerGenerations: map[uint64]peerGeneration{}, protocols: map[uint64]int{}}
	return s.loadKey(key, value) == nil && (s.clusterID != "" || s.incarnation != 0 || s.storageEpoch != 0 ||
		s.dataLost || s.forgotten != "" || len(s.peerGenerations) > 0 || len(s.protocols) > 0)
}

// loadAppliedIndex returns the log index of the last metadata change in the store, or 0.
func loadAppliedIndex(store persistence.Meta) (index uint64, err error) {
	err = store.Load(func(key, value []byte) error {
		if string(key) == string(meta.AppliedIndexKey()) {
			if len(value) != 8 {
				return errCorruptState
			}
			index = binary.BigEndian.Uint64(value)
		}
		return nil
	})
	return index, err
}

// clusterID returns the cluster ID that members use in their handshakes. Nodes.ClusterID may
// differ, because stored definitions can have the ID from an import.
func (n *Node) clusterID() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.self.clusterID
}

// saveIdentity stores and adopts this node's identity. It also stores the given members, so that
// the node can reach them after a restart.
func (n *Node) saveIdentity(r identity, nodes ...meta.Node) error {
	if err := r.store(n.opt.Store, nodes); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.self = r
	return nil
}

func (id identity) store(store persistence.Meta, nodes []meta.Node) error {
	cs := []persistence.Change{{Key: RecordKey(),
		Value: append(binary.BigEndian.AppendUint64(nil, id.nodeID), id.clusterID...)}}
	state := meta.New()
	for _, n := range nodes {
		for _, c := range state.PutNode(&n) {
			cs = append(cs, persistence.Change{Key: c.Key, Value: c.Value})
		}
	}
	return store.Commit(cs)
}

func (n *Node) saveIncarnation(incarnation uint64) error {
	return storeIncarnation(n.opt.Store, incarnation)
}

func storeIncarnation(store persistence.Meta, n uint64) error {
	return store.Commit([]persistence.Change{{Key: incarnationKey(), Value: binary.BigEndian.AppendUint64(nil, n)}})
}
