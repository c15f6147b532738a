package meta

import (
	"encoding/json"
	"maps"
)

// VHost is a virtual host.
type VHost struct {
	Name        string
	Description string
	Tags        []string
	// DefaultQueueType is the x-queue-type of queues that are declared without one. If it is empty,
	// the node's default applies.
	DefaultQueueType string
	Tracing          bool
	Protected        bool   // protected from deletion
	Delayed          bool   // its default exchange delays messages with x-delay
	Limits           Limits // max-connections, max-queues
}

// User is a user. PasswordHash is base64(salt || hash(salt || password)). If it is empty, the user
// cannot log in with a password.
type User struct {
	Name         string
	PasswordHash string
	Algorithm    string // SHA256, SHA512 or MD5; no password matches with any other
	Tags         []string
	Limits       Limits // max-connections, max-channels
}

// Limits maps limit names to their values. A negative value means no limit.
type Limits map[string]int64

// Of returns the named limit, or false if there is no limit.
func (l Limits) Of(name string) (n int64, ok bool) {
	n, ok = l[name]
	return n, ok && n >= 0
}

// Permission holds a user's permissions in a virtual host, as three regular expressions for the
// names of queues and exchanges.
type Permission struct {
	User, VHost            string
	Configure, Write, Read string
}

// TopicPermission limits the routing keys that a user may use with one topic exchange. Write is the
// regular expression for publishing, and Read is the one for binding.
type TopicPermission struct {
	User, VHost, Exchange string
	Write, Read           string
}

// PolicyName names a policy. An operator policy may have the same name as an
// ordinary one.
type PolicyName struct {
	Operator    bool
	VHost, Name string
}

// Policy sets arguments of the queues and exchanges whose names match its
// pattern.
type Policy struct {
	PolicyName
	Pattern  string // a regular expression
	ApplyTo  string // all, queues, classic_queues, quorum_queues, streams or exchanges
	Priority int64
	// Definition is a JSON object. Its keys are queue arguments without x-.
	Definition json.RawMessage
	Unflagged  Flags `json:"-"` // see Queue.Unflagged
}

// ParameterName names a runtime parameter of a virtual host.
type ParameterName struct{ Component, VHost, Name string }

// Parameter is a runtime parameter of a virtual host.
type Parameter struct {
	ParameterName
	Value json.RawMessage
}

// GlobalParameter is a runtime parameter that belongs to no virtual host.
type GlobalParameter struct {
	Name  string
	Value json.RawMessage
}

// PutVHost adds or replaces v.
func (s *State) PutVHost(v *VHost) []Change {
	notifyChange(s, s.VHosts[v.Name], v)
	s.VHosts[v.Name] = v
	return putChanges(v)
}

// DeleteVHost removes a virtual host with everything in it.
func (s *State) DeleteVHost(name string) (cs []Change) {
	for _, p := range s.Permissions {
		if p.VHost == name {
			cs = append(cs, s.dropPermission(p))
		}
	}
	for _, p := range s.TopicPermissions {
		if p.VHost == name {
			cs = append(cs, s.dropTopicPermission(p))
		}
	}
	cs = append(cs, deleteMatching(s.Policies, func(p *Policy) bool { return p.VHost == name })...)
	cs = append(cs, deleteMatching(s.Parameters, func(p *Parameter) bool {
		if p.VHost == name {
			s.unindexParameter(p)
		}
		return p.VHost == name
	})...)
	for n := range s.Queues {
		if n.VHost == name {
			_, more := s.DeleteQueue(n)
			cs = append(cs, more...)
		}
	}
	for n := range s.Exchanges {
		if n.VHost == name {
			_, more := s.DeleteExchange(n)
			cs = append(cs, more...)
		}
	}
	return append(cs, deleteOne(s, s.VHosts, name)...)
}

// PutUser adds or replaces u.
func (s *State) PutUser(u *User) []Change {
	notifyChange(s, s.Users[u.Name], u)
	s.Users[u.Name] = u
	return putChanges(u)
}

// DeleteUser removes a user and all permissions of the user.
func (s *State) DeleteUser(name string) (cs []Change) {
	for _, p := range s.PermissionsOf(name) {
		cs = append(cs, s.dropPermission(&p))
	}
	for _, p := range s.TopicPermissionsOf(name) {
		cs = append(cs, s.dropTopicPermission(&p))
	}
	return append(cs, deleteOne(s, s.Users, name)...)
}

// PutPermission adds or replaces p.
func (s *State) PutPermission(p *Permission) []Change {
	notifyChange(s, s.Permissions[[2]string{p.User, p.VHost}], p)
	s.Permissions[[2]string{p.User, p.VHost}] = p
	s.permissionKeys.add(p.User, p.VHost, "")
	return putChanges(p)
}

// DeletePermission removes a user's permission in a virtual host. As in RabbitMQ, the topic
// permissions stay.
func (s *State) DeletePermission(user, vhost string) []Change {
	s.permissionKeys.remove(user, vhost, "")
	return deleteOne(s, s.Permissions, [2]string{user, vhost})
}

// DeleteOrphanedPermissions removes the permissions for virtual hosts that do not exist. Version
// 0.1.0 could store one for the user guest if the imported definitions had no virtual host /.
func (s *State) DeleteOrphanedPermissions() (cs []Change) {
	for _, p := range s.Permissions {
		if s.VHosts[p.VHost] == nil {
			cs = append(cs, s.dropPermission(p))
		}
	}
	return cs
}

// PutTopicPermission adds or replaces p.
func (s *State) PutTopicPermission(p *TopicPermission) []Change {
	notifyChange(s, s.TopicPermissions[[3]string{p.User, p.VHost, p.Exchange}], p)
	s.TopicPermissions[[3]string{p.User, p.VHost, p.Exchange}] = p
	s.topicKeys.add(p.User, p.VHost, p.Exchange)
	return putChanges(p)
}

// DeleteTopicPermission removes a user's permission for a topic exchange.
func (s *State) DeleteTopicPermission(user, vhost, exchange string) []Change {
	s.topicKeys.remove(user, vhost, exchange)
	return deleteOne(s, s.TopicPermissions, [3]string{user, vhost, exchange})
}

// PutPolicy adds or replaces p.
func (s *State) PutPolicy(p *Policy) []Change {
	notifyChange(s, s.Policies[p.PolicyName], p)
	s.Policies[p.PolicyName] = p
	return putChanges(p)
}

// DeletePolicy removes a policy.
func (s *State) DeletePolicy(n PolicyName) []Change { return deleteOne(s, s.Policies, n) }

// PutParameter adds or replaces p.
func (s *State) PutParameter(p *Parameter) []Change {
	notifyChange(s, s.Parameters[p.ParameterName], p)
	if old := s.Parameters[p.ParameterName]; old != nil {
		s.unindexParameter(old)
	}
	s.indexParameter(p)
	s.Parameters[p.ParameterName] = p
	return putChanges(p)
}

// DeleteParameter removes a runtime parameter.
func (s *State) DeleteParameter(n ParameterName) []Change {
	if p := s.Parameters[n]; p != nil {
		s.unindexParameter(p)
	}
	return deleteOne(s, s.Parameters, n)
}

// CountParameters returns the number of runtime parameters of a component.
func (s *State) CountParameters(component string) int { return s.components[component].count }

// ParameterNames returns the names of a component's runtime parameters by virtual host. The result is read-only.
func (s *State) ParameterNames(component string) map[string]map[string]bool {
	return s.components[component].names
}

// componentIndex lists the runtime parameters of one component.
type componentIndex struct {
	count int
	names map[string]map[string]bool // by virtual host
}

func (s *State) indexParameter(p *Parameter) {
	if s.OnParameter != nil {
		s.OnParameter(p, 1)
	}
	c := s.components[p.Component]
	if c.count++; c.names == nil {
		c.names = map[string]map[string]bool{}
	}
	if c.names[p.VHost] == nil {
		c.names[p.VHost] = map[string]bool{}
	}
	c.names[p.VHost][p.Name], s.components[p.Component] = true, c
}

func (s *State) unindexParameter(p *Parameter) {
	if s.OnParameter != nil {
		s.OnParameter(p, -1)
	}
	c := s.components[p.Component]
	if delete(c.names[p.VHost], p.Name); len(c.names[p.VHost]) == 0 {
		delete(c.names, p.VHost)
	}
	c.count--
	if s.components[p.Component] = c; c.count == 0 {
		delete(s.components, p.Component)
	}
}

// PutGlobalParameter adds or replaces p.
func (s *State) PutGlobalParameter(p *GlobalParameter) []Change {
	notifyChange(s, s.GlobalParameters[p.Name], p)
	s.GlobalParameters[p.Name] = p
	return putChanges(p)
}

// DeleteGlobalParameter removes a global parameter.
func (s *State) DeleteGlobalParameter(name string) []Change {
	return deleteOne(s, s.GlobalParameters, name)
}

// PutLoginKey replaces LoginKey.
func (s *State) PutLoginKey(key string) []Change {
	s.LoginKey = key
	return putChanges((*loginKey)(&key))
}

// deleteOne removes one definition if it exists, and calls State.OnChange.
func deleteOne[K comparable, V interface {
	comparable
	Definition
}](s *State, m map[K]V, k K) []Change {
	v, ok := m[k]
	if !ok {
		return nil
	}
	if s.OnChange != nil {
		s.OnChange(v, nil)
	}
	delete(m, k)
	return []Change{{Key: v.key()}}
}

// deleteMatching removes all definitions for which match returns true. It does not call
// State.OnChange.
func deleteMatching[K comparable, V interface {
	comparable
	Definition
}](m map[K]V, match func(V) bool) (cs []Change) {
	maps.DeleteFunc(m, func(_ K, v V) bool {
		if !match(v) {
			return false
		}
		cs = append(cs, Change{Key: v.key()})
		return true
	})
	return cs
}
