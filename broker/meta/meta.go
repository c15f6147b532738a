// Package meta holds a node's metadata: the definitions of virtual hosts, users, permissions,
// policies, parameters, exchanges, queues, bindings and cluster nodes. It also defines their
// encoding for the metadata store; docs/internals/storage-format.md describes the format.
//
// [State] is the in-memory copy. Each method that modifies it returns a list of [Change] values,
// which the caller writes to the store and, in a cluster, replicates to the other nodes. At
// startup, [State.Load] rebuilds the state from the store. A node applies another node's changes
// with [DecodeChanges] and [State.Compare]. The package does no I/O.
//
// State has no lock, so its caller must guard it. A definition in the State is immutable, and an
// update replaces it. The only exceptions are a Queue's Pause, Replicas, Arguments and DeletionMark.
package meta

import (
	"encoding/binary"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
)

// Change sets the value of one key in the metadata store. A nil value deletes the key.
type Change struct {
	Key, Value []byte
	// Transient is true for a definition that does not survive a restart. Such a change is
	// replicated to the other nodes, but is not stored on a standalone node; see State.Clustered.
	Transient bool
}

// Exchange is the definition of an exchange.
type Exchange struct {
	ID                            uint64 // from NextID
	VHost, Name, Kind             string
	Durable, AutoDelete, Internal bool
	Arguments                     message.Table
	User                          string // the user who declared it; empty if unknown
}

// Queue is the definition of a queue.
type Queue struct {
	ID                             uint64 // from NextID
	VHost, Name                    string
	Durable, Exclusive, AutoDelete bool
	Arguments                      message.Table
	Pause
	User  string // the user who declared it; empty if unknown
	Owner string // in a cluster, the connection that owns an exclusive queue
	Home  uint64 // ID of the node that hosts it
	// Replicas lists the replicas of a replicated queue, which runs on its leader's node. It is nil
	// for a queue that exists only on its home node.
	Replicas []Replica
	// Unflagged has the flags that a decoded value needs and lacks. Package upgrade clears it.
	Unflagged Flags
	// DeletionMark is not 0 while a node of a cluster may propose a conditional deletion. It is from NextID.
	DeletionMark uint64
}

// Pause says whether the deliveries of a queue are paused. At most one field is set.
type Pause struct {
	Paused bool // until the queue is resumed
	// PausedUntil is the end of a timed pause in Unix milliseconds, or 0. It stays when the time has passed, so that
	// the end of a pause needs no quorum of the metadata.
	PausedUntil uint64
}

// Replica is a copy of a replicated queue.
type Replica struct {
	Node uint64 // ID of the replica's node
	ID   uint64 // from NextID, so it is never reused
	// Added is true if the replica was added after the queue was declared. It starts empty, and
	// copies the queue from the leader.
	Added bool
	// Lost is true if the replica's node has lost data that it had acknowledged. The replica no
	// longer participates in its group, and will be replaced.
	Lost bool
	// SetByOperator is true if an operator has set the queue's number of replicas.
	SetByOperator bool
	// Leaving is true while the replica is being removed. It keeps running until its Raft group has
	// committed the removal.
	Leaving bool
	// Replace is true if an empty replica on the same node will replace this leaving one.
	Replace bool
	// Moving is true on the source of a move to the node MoveTo; see Queue.Move.
	Moving bool
	MoveTo uint64
}

// Node is a node of the cluster.
type Node struct {
	ID        uint64 `json:"Number"` // permanent; the node that bootstrapped the cluster has 0
	Name      string `json:"Name"`
	Address   string `json:"Address"`
	Forgotten bool   `json:"Gone"` // removed from the cluster; its ID is never reused
	// StorageEpoch changes each time the node resynchronizes after data loss. 0 means that it never
	// has.
	StorageEpoch uint64 `json:"Life"`
	// Tags and PlacementTag are node_tags and quorum_queue.member_placement_tag at the node's last start.
	Tags         map[string]string `json:"Tags,omitempty"`
	PlacementTag string            `json:"PlacementTag,omitempty"`
}

// Binding binds a source exchange to a queue, or to an exchange if ToExchange is set.
type Binding struct {
	VHost, Source, Dest, Key string
	ToExchange               bool
	Arguments                message.Table
	// Subscriber is the user whose subscription has created the binding, if any. It is not part of the identity.
	Subscriber string
}

// Name is the name of a queue or an exchange in a virtual host.
type Name struct{ VHost, Name string }

// bindingEnd is the source or destination of a binding.
type bindingEnd struct {
	Name
	exchange bool
}

type bindings map[string]*Binding // by encoded key

// State is the metadata of a node. It must be changed only through its methods, which return the
// changes that the caller must write to the store.
type State struct {
	VHosts           map[string]*VHost
	Users            map[string]*User
	Permissions      map[[2]string]*Permission      // by user, virtual host
	TopicPermissions map[[3]string]*TopicPermission // by user, virtual host, exchange
	Policies         map[PolicyName]*Policy
	Parameters       map[ParameterName]*Parameter
	GlobalParameters map[string]*GlobalParameter
	Nodes            map[uint64]*Node // by ID; empty on a standalone node
	LoginKey         string           // signs login tokens; never listed or exported; empty until needed
	Exchanges        map[Name]*Exchange
	Queues           map[Name]*Queue
	index            queueIndex
	permissionKeys   userIndex
	topicKeys        userIndex
	bySource         map[bindingEnd]bindings
	byDest           map[bindingEnd]bindings
	nextID, blockEnd uint64 // the next id to assign, and the end of its block
	reservedEnd      uint64 // end of all reserved blocks, including those of other nodes
	spareBlock       uint64 // in a cluster, the start of this node's next block, or 0

	// Clustered is true in a cluster, where transient definitions also produce changes.
	Clustered bool

	components   map[string]componentIndex
	zones        map[string]Zones // by tag
	placementTag string

	// OnChange, if not nil, is called before each change with pointers to the old and the new
	// definition. old is nil for a creation, and now is nil for a deletion. It is not called for
	// the permissions, policies and parameters that are deleted along with a user or a virtual
	// host.
	OnChange func(old, now any)
	// OnSize, if not nil, gets each change of the memory of queues, exchanges and bindings. name is that of the queue,
	// or of a binding's destination. queues is the change of the number of queues.
	OnSize func(vhost, name string, queues, bytes int)
	// OnParameter, if not nil, gets each runtime parameter that is added (1) or removed (-1). A change is both.
	OnParameter func(p *Parameter, n int64)
}

// New returns an empty State.
func New() *State {
	return &State{
		VHosts: map[string]*VHost{}, Users: map[string]*User{}, Permissions: map[[2]string]*Permission{},
		TopicPermissions: map[[3]string]*TopicPermission{}, Policies: map[PolicyName]*Policy{},
		Parameters: map[ParameterName]*Parameter{}, GlobalParameters: map[string]*GlobalParameter{},
		components: map[string]componentIndex{}, zones: map[string]Zones{},
		Exchanges: map[Name]*Exchange{}, Queues: map[Name]*Queue{},
		Nodes: map[uint64]*Node{}, index: newQueueIndex(), permissionKeys: userIndex{}, topicKeys: userIndex{},
		bySource: map[bindingEnd]bindings{}, byDest: map[bindingEnd]bindings{}, nextID: 1, blockEnd: 1,
	}
}

// AppliedIndex returns the change that records the Raft index up to which this node has stored the
// cluster's changes.
func AppliedIndex(index uint64) Change {
	return Change{Key: AppliedIndexKey(), Value: binary.BigEndian.AppendUint64(nil, index)}
}

// AppliedIndexKey returns the key of AppliedIndex. It is local to the node, and is not a
// definition.
func AppliedIndexKey() []byte { return []byte{0, 'f'} }

// idBlockSize is how many ids are reserved in the store at a time, so that creating a transient
// object rarely needs a transaction.
const idBlockSize = 4096

// NextID returns a new id for an exchange, queue or replica. Ids are never reused, because the log
// identifies messages by them.
//
// The returned change, if there is one, reserves a block of ids. A crash may lose it, so at startup
// the caller must pass every id in the log to ObserveID.
//
// In a cluster, a reservation may be rolled back, and another node may then get the block. The next
// block is therefore reserved while ids remain in the current one, and the caller reserves the
// first block with ReserveIDs.
func (s *State) NextID() (uint64, []Change) {
	var cs []Change
	if s.nextID >= s.blockEnd {
		if s.spareBlock == 0 {
			cs = s.ReserveIDs()
		}
		s.nextID = max(s.nextID, s.spareBlock)
		s.blockEnd, s.spareBlock = s.spareBlock+idBlockSize, 0
	}
	s.nextID++
	if s.Clustered && s.blockEnd-s.nextID <= idBlockSize/2 {
		cs = append(cs, s.ReserveIDs()...)
	}
	return s.nextID - 1, cs
}

// LastID returns the last id that NextID has assigned.
func (s *State) LastID() uint64 { return s.nextID - 1 }

// ReserveIDs reserves this node's next block of ids, unless it is already reserved.
func (s *State) ReserveIDs() []Change {
	if s.spareBlock > 0 {
		return nil
	}
	if s.spareBlock = max(s.nextID, s.reservedEnd); HasMarkerBits(s.spareBlock) {
		s.spareBlock = (s.spareBlock>>56 + 1) << 56
	}
	s.reservedEnd = s.spareBlock + idBlockSize
	return putChanges((*idLimit)(&s.reservedEnd))
}

// DeleteNode removes a node.
func (s *State) DeleteNode(id uint64) {
	delete(s.Nodes, id)
	s.indexZones()
}

// PutNode adds or replaces n.
func (s *State) PutNode(n *Node) []Change {
	s.Nodes[n.ID] = n
	s.indexZones()
	return putChanges(n)
}

// HasMarkerBits reports whether id has bit 54 or 55 set. Replicated queues use these bits as
// markers in the log, so NextID never returns such an id. Data format 2 allowed it, so stored
// definitions may have one.
func HasMarkerBits(id uint64) bool { return id&(3<<54) != 0 }

// ObserveID keeps an id from being assigned again. It ignores the ids that NextID never returns.
func (s *State) ObserveID(id uint64) {
	if id < 1<<63 && !HasMarkerBits(id) {
		s.nextID = max(s.nextID, id+1)
	}
}

// PutExchange adds e. Only a durable exchange is stored.
func (s *State) PutExchange(e *Exchange) []Change {
	notifyChange(s, s.Exchanges[Name{e.VHost, e.Name}], e)
	s.countExchange(s.Exchanges[Name{e.VHost, e.Name}], -1)
	s.countExchange(e, 1)
	s.Exchanges[Name{e.VHost, e.Name}] = e
	return s.changesToPut(e, e.Durable)
}

// changesToPut returns the changes that put d. A definition that is not persistent produces a
// change only in a cluster.
func (s *State) changesToPut(d Definition, persistent bool) []Change {
	if !persistent && !s.Clustered {
		return nil
	}
	cs := putChanges(d)
	cs[0].Transient = !persistent
	return cs
}

// changesToDelete returns the changes that delete d. A definition that is not persistent produces a
// change only in a cluster.
func (s *State) changesToDelete(d Definition, persistent bool) []Change {
	if !persistent && !s.Clustered {
		return nil
	}
	return []Change{{Key: d.key(), Transient: !persistent}}
}

// PutQueue adds q. Only a durable queue that is not exclusive is stored.
func (s *State) PutQueue(q *Queue) []Change {
	notifyChange(s, s.Queues[Name{q.VHost, q.Name}], q)
	s.index.count(s.Queues[Name{q.VHost, q.Name}], -1)
	s.index.count(q, 1)
	s.countQueue(s.Queues[Name{q.VHost, q.Name}], -1)
	s.countQueue(q, 1)
	s.Queues[Name{q.VHost, q.Name}] = q
	return s.changesToPut(q, q.isPersistent())
}

// PauseQueue records whether q is paused. q must be in the state.
func (s *State) PauseQueue(q *Queue, p Pause) []Change {
	if q.Pause == p {
		return nil
	}
	q.Pause = p
	return s.changesToPut(q, q.isPersistent())
}

// SetDeletionMark sets the DeletionMark of q, which must be in the state.
func (s *State) SetDeletionMark(q *Queue, mark uint64) []Change {
	if q.DeletionMark == mark {
		return nil
	}
	q.DeletionMark = mark
	return s.changesToPut(q, q.isPersistent())
}

// SetQueueArguments replaces the arguments of q, which must be in the state and keep its type.
func (s *State) SetQueueArguments(q *Queue, args message.Table) []Change {
	q.Arguments = args
	return s.changesToPut(q, q.isPersistent())
}

// ReplicateQueue replaces the replica list of q. It does nothing if q has left the state: callers find a queue by its
// id until its deletion is committed, and a put would restore it on the other nodes, in place of any newer queue of
// that name.
func (s *State) ReplicateQueue(q *Queue, replicas []Replica) []Change {
	if s.Queues[Name{q.VHost, q.Name}] != q || slices.Equal(q.Replicas, replicas) {
		return nil
	}
	s.index.count(q, -1)
	q.Replicas = replicas
	s.index.count(q, 1)
	return s.changesToPut(q, q.isPersistent())
}

// Unreplicated reports whether the queue exists only on its home node.
func (q *Queue) Unreplicated() bool { return len(q.Replicas) == 0 || q.ConversionPending() }

// ConversionPending reports whether the queue is marked to get its first replica on its home node.
// The mark is a single placeholder replica that has the queue's id and Added set.
func (q *Queue) ConversionPending() bool {
	return len(q.Replicas) == 1 && q.Replicas[0].Added && q.Replicas[0].ID == q.ID
}

// MarkForConversion marks q so that ConversionPending returns true.
func (s *State) MarkForConversion(q *Queue) []Change {
	return s.ReplicateQueue(q, []Replica{{Node: q.Home, ID: q.ID, Added: true}})
}

// CompleteConversion records that q has its first replica, on its home node.
func (s *State) CompleteConversion(q *Queue) []Change {
	return s.ReplicateQueue(q, q.FirstReplica())
}

// QueueChanges returns the changes that put the current definitions of q and its bindings.
func (s *State) QueueChanges(q *Queue) []Change {
	cs := s.changesToPut(q, q.isPersistent())
	for _, b := range s.BindingsTo(Name{q.VHost, q.Name}, false) {
		cs = append(cs, s.changesToPut(b, s.isPersistentBinding(b))...)
	}
	return cs
}

// isPersistent reports whether the queue's definition survives a restart.
func (q *Queue) isPersistent() bool { return q.Durable && !q.Exclusive }

// PutBinding adds b. It returns false if an equal binding exists.
func (s *State) PutBinding(b *Binding) ([]Change, bool) {
	k := b.key()
	src, dst := b.ends()
	if s.bySource[src][string(k)] != nil {
		return nil, false
	}
	notifyChange(s, nil, b)
	key := string(k) // both indexes share its memory
	addToIndex(s.bySource, src, key, b)
	addToIndex(s.byDest, dst, key, b)
	s.countBinding(b, len(k), 1)
	return s.changesToPut(b, s.isPersistentBinding(b)), true
}

// HasBinding reports whether a binding equal to b exists.
func (s *State) HasBinding(b *Binding) bool {
	src, _ := b.ends()
	return s.bySource[src][string(b.key())] != nil
}

// DeleteBinding removes b. It returns false if the binding does not exist.
func (s *State) DeleteBinding(b *Binding) ([]Change, bool) {
	k := b.key()
	src, dst := b.ends()
	if s.bySource[src][string(k)] == nil {
		return nil, false
	}
	notifyChange(s, b, nil)
	cs := s.changesToDelete(b, s.isPersistentBinding(b))
	s.countBinding(s.bySource[src][string(k)], len(k), -1)
	removeFromIndex(s.bySource, src, string(k))
	removeFromIndex(s.byDest, dst, string(k))
	return cs, true
}

// DeleteExchange removes an exchange and the bindings of which it is the source or the destination.
// It returns the removed bindings.
func (s *State) DeleteExchange(n Name) (removed []*Binding, cs []Change) {
	at := bindingEnd{n, true}
	removed, cs = s.deleteBindings(append(s.bindingList(s.bySource[at]), s.bindingList(s.byDest[at])...))
	if e := s.Exchanges[n]; e != nil {
		notifyChange(s, e, nil)
		s.countExchange(e, -1)
		cs = append(cs, s.changesToDelete(e, e.Durable)...)
	}
	delete(s.Exchanges, n)
	return removed, cs
}

// DeleteQueue removes a queue and its bindings. It returns the removed bindings.
func (s *State) DeleteQueue(n Name) (removed []*Binding, cs []Change) {
	removed, cs = s.deleteBindings(s.bindingList(s.byDest[bindingEnd{n, false}]))
	if q := s.Queues[n]; q != nil {
		notifyChange(s, q, nil)
		s.countQueue(q, -1)
		s.index.count(q, -1)
		cs = append(cs, s.changesToDelete(q, q.isPersistent())...)
	}
	delete(s.Queues, n)
	return removed, cs
}

func (s *State) deleteBindings(bs []*Binding) (removed []*Binding, cs []Change) {
	for _, b := range bs {
		if c, ok := s.DeleteBinding(b); ok {
			removed, cs = append(removed, b), append(cs, c...)
		}
	}
	return removed, cs
}

// BindingsFrom returns the bindings whose source is the exchange, in unspecified order.
func (s *State) BindingsFrom(exchange Name) []*Binding {
	return s.bindingList(s.bySource[bindingEnd{exchange, true}])
}

// BindingsTo returns the bindings whose destination is the queue or exchange n, in unspecified
// order.
func (s *State) BindingsTo(n Name, exchange bool) []*Binding {
	return s.bindingList(s.byDest[bindingEnd{n, exchange}])
}

// HasBindings reports whether the exchange is the source of any binding.
func (s *State) HasBindings(exchange Name) bool { return s.CountBindings(exchange) > 0 }

// CountBindings returns the number of bindings whose source is the exchange.
func (s *State) CountBindings(exchange Name) int { return len(s.bySource[bindingEnd{exchange, true}]) }

func (s *State) bindingList(m bindings) []*Binding {
	bs := make([]*Binding, 0, len(m))
	for _, b := range m {
		bs = append(bs, b)
	}
	return bs
}

// isPersistentBinding reports whether a binding is stored, which requires both of its ends to be
// stored.
func (s *State) isPersistentBinding(b *Binding) bool {
	src := s.Exchanges[Name{b.VHost, b.Source}]
	if src == nil || !src.Durable {
		return false
	}
	at := Name{b.VHost, b.Dest}
	if b.ToExchange {
		return s.Exchanges[at] != nil && s.Exchanges[at].Durable
	}
	return s.Queues[at] != nil && s.Queues[at].isPersistent()
}

// hasEnds reports whether both ends of a binding exist.
func (s *State) hasEnds(b *Binding) bool {
	at := Name{b.VHost, b.Dest}
	exists := s.Queues[at] != nil
	if b.ToExchange {
		exists = s.Exchanges[at] != nil
	}
	return exists && s.Exchanges[Name{b.VHost, b.Source}] != nil
}

func (b *Binding) ends() (src, dst bindingEnd) {
	return bindingEnd{Name{b.VHost, b.Source}, true}, bindingEnd{Name{b.VHost, b.Dest}, b.ToExchange}
}

func addToIndex(m map[bindingEnd]bindings, at bindingEnd, k string, b *Binding) {
	if m[at] == nil {
		m[at] = bindings{}
	}
	m[at][k] = b
}

func removeFromIndex(m map[bindingEnd]bindings, at bindingEnd, k string) {
	delete(m[at], k)
	if len(m[at]) == 0 {
		delete(m, at)
	}
}

// notifyChange calls State.OnChange if it is set. It converts a nil *T to a nil interface.
func notifyChange[T any](s *State, old, now *T) {
	switch {
	case s.OnChange == nil:
	case old == nil:
		s.OnChange(nil, now)
	case now == nil:
		s.OnChange(old, nil)
	default:
		s.OnChange(old, now)
	}
}
