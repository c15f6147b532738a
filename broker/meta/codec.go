package meta

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// The first byte of a definition's key is its kind; see docs/internals/storage-format.md. The store is loaded in key
// order, so each kind comes after the kinds that it depends on. For example, bindings come after
// exchanges and queues.
const (
	kindID byte = iota + 1
	kindVHost
	kindUser
	kindPermission
	kindExchange
	kindQueue
	kindBinding
	kindTopicPermission
	kindPolicy
	kindOperatorPolicy
	kindParameter
	kindGlobalParameter
	kindLoginKey
	kindNode
)

// baseFormat is the format version that is written as the first byte of a value. Package upgrade converts the
// lower ones.
const baseFormat = 4

// Formats for queues with fields that only cluster nodes need.
const (
	clusterFormat    = 5 // adds Owner and Home
	replicatedFormat = 6 // also adds Replicas
)

// workFormat marks a queue or policy that has WorkFlag. A queue has the fields of replicatedFormat.
const workFormat = 7

var (
	errUnknownFormat   = errors.New("value has an unknown format; it may have been written by a newer version")
	errCorruptValue    = errors.New("value is corrupt")
	errKeyMismatch     = errors.New("value belongs to another key")
	errMissingVHost    = errors.New("its virtual host does not exist")
	errDanglingBinding = errors.New("the source or destination of the binding does not exist")
)

// CorruptionError means that a definition in the metadata store is unreadable or invalid.
type CorruptionError struct {
	What string
	Err  error
}

// Error names the definition and the cause.
func (d *CorruptionError) Error() string { return fmt.Sprintf("metadata: %s: %v", d.What, d.Err) }

// Unwrap returns the cause.
func (d *CorruptionError) Unwrap() error { return d.Err }

// key builds the key of a definition: the kind, followed by each part with a 16-bit length prefix.
// Names may therefore contain any bytes.
func key(kind byte, parts ...string) []byte {
	k := []byte{kind}
	for _, p := range parts {
		k = binary.BigEndian.AppendUint16(k, uint16(len(p)))
		k = append(k, p...)
	}
	return k
}

// Definition is a value that the metadata store can hold.
type Definition interface {
	// key returns the definition's key in the store, which is derived from its fields.
	key() []byte
	// code writes or reads the fields, in an order that must never change.
	code(c *coder)
}

func (e *Exchange) key() []byte { return key(kindExchange, e.VHost, e.Name) }
func (q *Queue) key() []byte    { return key(kindQueue, q.VHost, q.Name) }

// key ends with a hash of the arguments, because the arguments may exceed the store's maximum key
// length.
func (b *Binding) key() []byte {
	kind, args := "q", ""
	if b.ToExchange {
		kind = "x"
	}
	if len(b.Arguments) > 0 {
		sum := sha256.Sum256(message.AppendTable(nil, sortedArguments(b.Arguments)))
		args = string(sum[:])
	}
	return key(kindBinding, b.VHost, b.Source, kind, b.Dest, b.Key, args)
}

// sortedArguments returns the arguments sorted by name, as RabbitMQ sorts them before it compares
// bindings.
func sortedArguments(t message.Table) message.Table {
	t = slices.Clone(t)
	slices.SortStableFunc(t, func(a, b message.Field) int { return strings.Compare(a.Name, b.Name) })
	return t
}

func (e *Exchange) code(c *coder) {
	c.uvarint(&e.ID)
	c.strings(&e.VHost, &e.Name, &e.Kind)
	c.flags(&e.Durable, &e.AutoDelete, &e.Internal)
	c.table(&e.Arguments)
	c.strings(&e.User)
}

func (q *Queue) code(c *coder) {
	c.uvarint(&q.ID)
	c.strings(&q.VHost, &q.Name)
	marked, compacts := q.DeletionMark != 0, q.Flags()&^q.Unflagged&CompactionFlag != 0
	timed := q.PausedUntil != 0
	if c.flags(&q.Durable, &q.Exclusive, &q.AutoDelete, &q.Paused, &marked, &compacts, &timed); marked {
		c.uvarint(&q.DeletionMark)
	}
	if timed {
		c.uvarint(&q.PausedUntil)
	}
	c.table(&q.Arguments)
	c.strings(&q.User)
	if c.format > 4 {
		c.strings(&q.Owner)
		c.uvarint(&q.Home)
	}
	if c.format > 5 {
		c.replicas(&q.Replicas)
	}
	if c.reading {
		q.Unflagged = q.Flags() &^ (q.vouchedFlags() | flagIf(c.format >= workFormat, WorkFlag) |
			flagIf(compacts, CompactionFlag))
	}
}

// format returns the lowest format that can represent the queue.
func (q *Queue) format() byte {
	switch {
	case q.Flags()&^q.Unflagged&WorkFlag != 0:
		return workFormat
	case len(q.Replicas) > 0:
		return replicatedFormat
	case q.Owner != "" || q.Home != 0:
		return clusterFormat
	}
	return baseFormat
}

func (n *Node) key() []byte { return key(kindNode, strconv.FormatUint(n.ID, 10)) }

func (n *Node) code(c *coder) {
	c.uvarint(&n.ID)
	c.strings(&n.Name, &n.Address)
	hasEpoch, hasTags := n.StorageEpoch != 0, len(n.Tags) > 0 || n.PlacementTag != ""
	if c.flags(&n.Forgotten, &hasEpoch, &hasTags); hasEpoch {
		c.uvarint(&n.StorageEpoch)
	}
	if hasTags {
		c.strings(&n.PlacementTag)
		c.stringMap(&n.Tags)
	}
}

func (b *Binding) code(c *coder) {
	c.strings(&b.VHost, &b.Source, &b.Dest, &b.Key)
	subscribed := b.Subscriber != ""
	if c.flags(&b.ToExchange, &subscribed); subscribed {
		c.strings(&b.Subscriber)
	}
	c.table(&b.Arguments)
}

// idLimit is the first id that is not reserved yet.
type idLimit uint64

func (l *idLimit) key() []byte   { return []byte{kindID} }
func (l *idLimit) code(c *coder) { c.uvarint((*uint64)(l)) }

// coder appends the fields of a definition to b, or reads them from the start of b. One method,
// code, serves both directions, so that encoding and decoding cannot diverge.
//
// Numbers and lengths are varints. A string is its length followed by its bytes. Up to eight flags
// form one byte, with the first flag in the lowest bit. A table is encoded as in AMQP.
type coder struct {
	b       []byte
	format  byte
	reading bool
	failed  bool
}

func (c *coder) uvarint(n *uint64) {
	if !c.reading {
		c.b = binary.AppendUvarint(c.b, *n)
		return
	}
	v, size := binary.Uvarint(c.b)
	if size <= 0 {
		c.failed, c.b = true, nil
		return
	}
	*n, c.b = v, c.b[size:]
}

func (c *coder) strings(values ...*string) {
	for _, t := range values {
		n := uint64(len(*t))
		c.uvarint(&n)
		switch {
		case !c.reading:
			c.b = append(c.b, *t...)
		case n > uint64(len(c.b)):
			c.failed, c.b = true, nil
		default:
			*t, c.b = string(c.b[:n]), c.b[n:]
		}
	}
}

func (c *coder) stringList(values *[]string) {
	n := uint64(len(*values))
	c.uvarint(&n)
	if c.reading {
		if n > uint64(len(c.b)) { // each string takes at least one byte
			c.failed, c.b = true, nil
			return
		}
		*values = append([]string(nil), make([]string, n)...) // nil if n is 0
	}
	for i := range *values {
		c.strings(&(*values)[i])
	}
}

func (c *coder) replicas(rs *[]Replica) {
	n := uint64(len(*rs))
	c.uvarint(&n)
	if c.reading {
		if n > uint64(len(c.b))/3 { // each replica takes at least three bytes
			c.failed, c.b = true, nil
			return
		}
		*rs = append([]Replica(nil), make([]Replica, n)...) // nil if n is 0
	}
	for i := range *rs {
		r := &(*rs)[i]
		c.uvarint(&r.Node)
		c.uvarint(&r.ID)
		if c.flags(&r.Added, &r.Lost, &r.SetByOperator, &r.Leaving, &r.Replace, &r.Moving); r.Moving {
			c.uvarint(&r.MoveTo)
		}
	}
}

func (c *coder) flags(flags ...*bool) {
	var bits byte
	for i, f := range flags {
		if *f {
			bits |= 1 << i
		}
	}
	if !c.reading {
		c.b = append(c.b, bits)
		return
	}
	if len(c.b) == 0 || c.b[0]>>len(flags) != 0 {
		c.failed, c.b = true, nil
		return
	}
	bits, c.b = c.b[0], c.b[1:]
	for i, f := range flags {
		*f = bits>>i&1 != 0
	}
}

func (c *coder) table(t *message.Table) {
	if !c.reading {
		c.b = message.AppendTable(c.b, *t)
		return
	}
	parsed, rest, err := message.ParseTable(c.b)
	if err != nil {
		c.failed, c.b = true, nil
		return
	}
	*t, c.b = parsed, rest
}

// putChanges returns the change that stores v.
func putChanges(v Definition) []Change {
	f := byte(baseFormat)
	if v, ok := v.(interface{ format() byte }); ok {
		f = v.format()
	}
	c := coder{b: []byte{f}, format: f}
	v.code(&c)
	return []Change{{Key: v.key(), Value: c.b}}
}

// Stored is a pointer to a definition that the metadata store can hold.
type Stored[T any] interface {
	*T
	Definition
}

// Equal reports whether x and y have the same encoding.
func Equal[T any, P Stored[T]](x, y P) bool { return equal(x, y) }

func equal(x, y Definition) bool {
	a, b := putChanges(x)[0], putChanges(y)[0]
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}

// decodeInto decodes the value of key k into v.
func decodeInto(k, value []byte, v Definition) error {
	if len(value) == 0 || value[0] < baseFormat || value[0] > workFormat {
		return errUnknownFormat
	}
	c := coder{b: value[1:], format: value[0], reading: true}
	v.code(&c)
	switch {
	case c.failed || len(c.b) > 0:
		return errCorruptValue
	case !bytes.Equal(v.key(), k):
		return errKeyMismatch
	}
	return nil
}

// Load adds one key and its value from the store at startup. It must be called in key order.
func (s *State) Load(k, value []byte) error {
	if len(k) == 0 {
		return fmt.Errorf("metadata: empty key")
	}
	d, err := decode(k, value)
	if err == nil {
		err = s.Restore(d)
	}
	if err != nil {
		return &CorruptionError{fmt.Sprintf("key %q", k), err}
	}
	return nil
}

// Restore is Load for a decoded definition.
func (s *State) Restore(d Definition) error {
	switch d := d.(type) {
	case *idLimit:
		return s.observeStoredID(uint64(*d) - 1)
	case *VHost:
		s.PutVHost(d)
	case *User:
		s.PutUser(d)
	case *Permission: // the broker removes orphans later; see DeleteOrphanedPermissions
		s.PutPermission(d)
	case *TopicPermission:
		s.PutTopicPermission(d)
		return s.requireVHost(d.VHost)
	case *Policy:
		s.PutPolicy(d)
		return s.requireVHost(d.VHost)
	case *Parameter:
		s.PutParameter(d)
		return s.requireVHost(d.VHost)
	case *GlobalParameter:
		s.PutGlobalParameter(d)
	case *loginKey:
		s.LoginKey = string(*d)
	case *Node:
		s.PutNode(d)
	case *Exchange:
		s.PutExchange(d)
		return errors.Join(s.observeStoredID(d.ID), s.requireVHost(d.VHost))
	case *Queue:
		s.PutQueue(d)
		err := errors.Join(s.observeStoredID(d.ID), s.requireVHost(d.VHost))
		for _, r := range d.Replicas {
			err = errors.Join(err, s.observeStoredID(r.ID))
		}
		return err
	case *Binding:
		if !s.isPersistentBinding(d) && !(s.Clustered && s.hasEnds(d)) {
			return errDanglingBinding
		}
		s.PutBinding(d)
	}
	return nil
}

// observeStoredID is ObserveID for an id from the store, which may be corrupt. It also counts the
// id as reserved.
func (s *State) observeStoredID(id uint64) error {
	if id >= 1<<63 {
		return errCorruptValue
	}
	s.nextID = max(s.nextID, id+1)
	s.blockEnd = max(s.blockEnd, s.nextID)
	s.reservedEnd = max(s.reservedEnd, s.blockEnd)
	return nil
}

// requireVHost returns an error if the virtual host does not exist.
func (s *State) requireVHost(vhost string) error {
	if s.VHosts[vhost] == nil {
		return errMissingVHost
	}
	return nil
}

// decode decodes the definition that is stored under key k.
func decode(k, value []byte) (Definition, error) {
	d := newDefinition(k[0])
	if d == nil {
		return nil, fmt.Errorf("unknown kind %d", k[0])
	}
	return d, decodeInto(k, value, d)
}

// newDefinition returns an empty definition of a kind, or nil if the kind is unknown.
func newDefinition(kind byte) Definition {
	switch kind {
	case kindID:
		return new(idLimit)
	case kindVHost:
		return new(VHost)
	case kindUser:
		return new(User)
	case kindPermission:
		return new(Permission)
	case kindExchange:
		return new(Exchange)
	case kindQueue:
		return new(Queue)
	case kindBinding:
		return new(Binding)
	case kindTopicPermission:
		return new(TopicPermission)
	case kindPolicy, kindOperatorPolicy:
		return new(Policy)
	case kindParameter:
		return new(Parameter)
	case kindGlobalParameter:
		return new(GlobalParameter)
	case kindLoginKey:
		return new(loginKey)
	case kindNode:
		return new(Node)
	}
	return nil
}
