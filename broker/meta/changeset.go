package meta

import (
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Edit is the effect of another node's changes on one definition. Old and New point to the
// definition before and after, and are nil if it does not exist.
type Edit struct{ Old, New any }

// ChangeSet holds decoded changes from another node. It maps each key to its new value, or to nil
// if the key is deleted.
type ChangeSet map[string]Definition

// DecodeChanges decodes changes from another node. If a key is changed several times, the last
// change applies.
func DecodeChanges(cs []Change) (ChangeSet, error) {
	r := ChangeSet{}
	for _, c := range cs {
		if len(c.Key) == 0 || newDefinition(c.Key[0]) == nil {
			return nil, fmt.Errorf("metadata: changes from another node have an unknown key %q", c.Key)
		}
		r[string(c.Key)] = nil
		if c.Value == nil {
			continue
		}
		d, err := decode(c.Key, c.Value)
		if err != nil {
			return nil, fmt.Errorf("metadata: key %q from another node: %w", c.Key, err)
		}
		r[string(c.Key)] = d
	}
	return r, nil
}

// Complete turns r into a full snapshot, by adding a deletion for every definition in s that r does
// not list.
func (r ChangeSet) Complete(s *State) {
	for _, k := range []byte{kindID, kindLoginKey} {
		r.deleteIfUnlisted([]byte{k})
	}
	deleteUnlisted(r, s.VHosts)
	deleteUnlisted(r, s.Users)
	deleteUnlisted(r, s.Permissions)
	deleteUnlisted(r, s.TopicPermissions)
	deleteUnlisted(r, s.Policies)
	deleteUnlisted(r, s.Parameters)
	deleteUnlisted(r, s.GlobalParameters)
	deleteUnlisted(r, s.Exchanges)
	deleteUnlisted(r, s.Queues)
	deleteUnlisted(r, s.Nodes)
	for _, bs := range s.bySource {
		deleteUnlisted(r, bs)
	}
}

func deleteUnlisted[K comparable, V Definition](r ChangeSet, m map[K]V) {
	for _, d := range m {
		r.deleteIfUnlisted(d.key())
	}
}

// deleteIfUnlisted adds the deletion of a key unless r lists the key.
func (r ChangeSet) deleteIfUnlisted(k []byte) {
	if _, named := r[string(k)]; !named {
		r[string(k)] = nil
	}
}

// Definitions iterates over the definitions that r puts, in unspecified order.
func (r ChangeSet) Definitions() iter.Seq[Definition] {
	return func(yield func(Definition) bool) {
		for _, d := range r {
			if d != nil && !yield(d) {
				return
			}
		}
	}
}

// Put adds or replaces d, and returns its key.
func (r ChangeSet) Put(d Definition) string {
	k := string(d.key())
	r[k] = d
	return k
}

// Find returns the definition that has the key of probe after r is applied, or nil.
func (s *State) Find(r ChangeSet, probe Definition) Definition {
	k := probe.key()
	if d, changes := r[string(k)]; changes {
		return d
	}
	return s.lookup(k)
}

// Definitions iterates over the exchanges, queues, policies and runtime parameters, in this order.
func (s *State) Definitions() iter.Seq[Definition] {
	return func(yield func(Definition) bool) {
		_ = yieldAll(s.Exchanges, yield) && yieldAll(s.Queues, yield) && yieldAll(s.Policies, yield) &&
			yieldAll(s.Parameters, yield)
	}
}

func yieldAll[K comparable, V Definition](m map[K]V, yield func(Definition) bool) bool {
	for _, d := range m {
		if !yield(d) {
			return false
		}
	}
	return true
}

// PutAgain returns the changes that store the definition with the given key, if there is one. It is no binding.
func (s *State) PutAgain(key string) []Change {
	switch d := s.lookup([]byte(key)).(type) {
	case nil:
		return nil
	case *Queue:
		return s.changesToPut(d, d.isPersistent())
	case *Exchange:
		return s.changesToPut(d, d.Durable)
	default:
		return putChanges(d)
	}
}

// Compare returns the edits that r makes to the definitions, in key order, so that each definition
// comes after those that it depends on. The caller applies them in two passes: removals from last
// to first, and then puts from first to last. An unchanged binding yields an Edit without Old,
// because the binding is removed if its queue is replaced, and must then be put again.
//
// Values that are not definitions, such as the id reservation, are applied to s immediately. If
// Compare returns an error, s is unchanged.
func (s *State) Compare(r ChangeSet) ([]Edit, error) {
	keys := slices.Sorted(maps.Keys(r))
	for _, k := range keys {
		if err := s.validate(r[k], r); err != nil {
			return nil, fmt.Errorf("metadata: key %q from another node: %w", k, err)
		}
	}
	var edits []Edit
	for _, k := range keys {
		if !s.applyInternal(k[0], r[k]) {
			edits = appendEdit(edits, s.lookup([]byte(k)), r[k])
		}
	}
	return edits, nil
}

func appendEdit(edits []Edit, old, now Definition) []Edit {
	var e Edit // a nil definition must become a nil interface
	if now != nil {
		e.New = now
	}
	switch _, isBinding := now.(*Binding); {
	case old == nil && now == nil:
		return edits
	case old == nil:
	case now == nil || !equal(old, now):
		e.Old = old
	case !isBinding:
		return edits
	}
	return append(edits, e)
}

// validate returns an error if d is invalid, or depends on a definition that will not exist after r
// is applied.
func (s *State) validate(d Definition, r ChangeSet) error {
	has := func(k []byte) bool {
		if d, changes := r[string(k)]; changes {
			return d != nil
		}
		return s.lookup(k) != nil
	}
	var vhost string
	var id uint64
	switch d := d.(type) {
	case *Exchange:
		vhost, id = d.VHost, d.ID
	case *Queue:
		vhost, id = d.VHost, d.ID
		for _, r := range d.Replicas {
			id = max(id, r.ID)
		}
	case *Policy:
		vhost = d.VHost
	case *Parameter:
		vhost = d.VHost
	case *Binding:
		dest := byte(kindQueue)
		if d.ToExchange {
			dest = kindExchange
		}
		if !has(key(kindExchange, d.VHost, d.Source)) || !has(key(dest, d.VHost, d.Dest)) {
			return errDanglingBinding
		}
		return nil
	default: // permissions may lack their virtual host; see DeleteOrphanedPermissions
		return nil
	}
	switch {
	case id >= 1<<63: // see observeStoredID
		return errCorruptValue
	case !has(key(kindVHost, vhost)):
		return errMissingVHost
	}
	return nil
}

// applyInternal applies the id reservation or the login key to s. It returns false for any other
// kind.
func (s *State) applyInternal(kind byte, d Definition) bool {
	switch kind {
	case kindID:
		s.reservedEnd = 0
		if d != nil {
			s.reservedEnd = uint64(*d.(*idLimit))
		}
		if s.reservedEnd < s.blockEnd { // the reservation of this node's block was rolled back
			s.blockEnd = 0
		}
		if s.reservedEnd < s.spareBlock+idBlockSize {
			s.spareBlock = 0
		}
	case kindLoginKey:
		s.LoginKey = ""
		if d != nil {
			s.LoginKey = string(*d.(*loginKey))
		}
	default:
		return false
	}
	return true
}

// lookup returns the definition with key k, or nil.
func (s *State) lookup(k []byte) Definition {
	p, ok := splitKey(k)
	if !ok {
		return nil
	}
	switch k[0] {
	case kindVHost:
		return find(s.VHosts, p[0])
	case kindUser:
		return find(s.Users, p[0])
	case kindPermission:
		return find(s.Permissions, [2]string{p[0], p[1]})
	case kindTopicPermission:
		return find(s.TopicPermissions, [3]string{p[0], p[1], p[2]})
	case kindPolicy, kindOperatorPolicy:
		return find(s.Policies, PolicyName{k[0] == kindOperatorPolicy, p[0], p[1]})
	case kindParameter:
		return find(s.Parameters, ParameterName{p[0], p[1], p[2]})
	case kindGlobalParameter:
		return find(s.GlobalParameters, p[0])
	case kindExchange:
		return find(s.Exchanges, Name{p[0], p[1]})
	case kindQueue:
		return find(s.Queues, Name{p[0], p[1]})
	case kindNode:
		n, err := strconv.ParseUint(p[0], 10, 64)
		if err != nil {
			return nil
		}
		return find(s.Nodes, n)
	case kindBinding:
		return find(s.bySource[bindingEnd{Name{p[0], p[1]}, true}], string(k))
	}
	return nil
}

func find[K comparable, V Definition](m map[K]V, k K) Definition {
	if v, ok := m[k]; ok {
		return v
	}
	return nil
}

// keyPartCounts is the number of parts in a key, by kind.
var keyPartCounts = [...]int{
	kindVHost: 1, kindUser: 1, kindPermission: 2, kindExchange: 2, kindQueue: 2, kindBinding: 6,
	kindTopicPermission: 3, kindPolicy: 2, kindOperatorPolicy: 2, kindParameter: 3,
	kindGlobalParameter: 1, kindLoginKey: 0, kindNode: 1,
}

// splitKey returns the parts of a key, whose kind must be known. It returns false if the key is
// corrupt.
func splitKey(k []byte) (p [6]string, ok bool) {
	rest := k[1:]
	for n := range keyPartCounts[k[0]] {
		if len(rest) < 2 || len(rest)-2 < int(binary.BigEndian.Uint16(rest)) {
			return p, false
		}
		end := 2 + int(binary.BigEndian.Uint16(rest))
		p[n], rest = string(rest[2:end]), rest[end:]
	}
	return p, len(rest) == 0
}

// Removes reports whether the changes do anything other than put exchanges, queues, bindings, nodes
// or id reservations.
func Removes(cs []Change) bool {
	return slices.ContainsFunc(cs, func(c Change) bool {
		switch c.Key[0] {
		case kindID, kindExchange, kindQueue, kindBinding, kindNode:
			return c.Value == nil
		}
		return true
	})
}

// NodesIn returns the nodes that the changes put.
func NodesIn(cs []Change) (nodes []Node) {
	for _, c := range cs {
		if len(c.Key) > 0 && c.Key[0] == kindNode && c.Value != nil {
			if d, err := decode(c.Key, c.Value); err == nil {
				nodes = append(nodes, *d.(*Node))
			}
		}
	}
	return nodes
}

// IsPristine reports whether the state holds no more than a first boot creates.
func (s *State) IsPristine() bool {
	for _, x := range s.Exchanges {
		if x.Name != "" && !strings.HasPrefix(x.Name, "amq.") {
			return false
		}
	}
	return len(s.VHosts) <= 1 && len(s.Users) <= 1 &&
		len(s.Queues)+len(s.bySource)+len(s.Policies)+len(s.Parameters)+len(s.TopicPermissions) == 0
}
