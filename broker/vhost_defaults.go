package broker

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/pcre"
)

// VHostDefaults holds the users, limits and policies that new virtual hosts get. In rabbitmq.conf
// they are default_users, default_limits.vhosts and default_policies.operator. The Pattern of each
// entry is a regular expression for virtual host names; an empty pattern matches all names.
type VHostDefaults struct {
	Users    []VHostUser
	Limits   []VHostLimits // the first matching entry applies
	Policies []VHostPolicy
	// QueueType is the type of queues that are declared without one: classic (the default), quorum
	// or stream. A virtual host's own default takes precedence. Unlike the other fields, QueueType
	// also applies to existing virtual hosts.
	QueueType string
}

// VHostUser is a user that gets permissions in a new virtual host. The user is created if it does
// not exist.
type VHostUser struct {
	Pattern string
	FirstUser
	hash     string        // hash of the password
	compiled *pcre.Pattern // Pattern, compiled
}

// VHostLimits holds the limits of a new virtual host: max-connections and max-queues.
type VHostLimits struct {
	Pattern  string
	Limits   meta.Limits
	compiled *pcre.Pattern
}

// VHostPolicy is an operator policy of a new virtual host.
type VHostPolicy struct {
	Pattern               string
	Name, Queues, ApplyTo string // Queues is a regular expression
	Definition            json.RawMessage
	compiled              *pcre.Pattern
}

// prepareDefaults checks Options.VHosts and compiles its patterns.
func (vs *VHosts) prepareDefaults() (err error) {
	d := &vs.opt.VHosts
	d.Users, d.Limits, d.Policies = slices.Clone(d.Users), slices.Clone(d.Limits), slices.Clone(d.Policies)
	for n := range d.Users {
		u := &d.Users[n]
		if u.compiled, err = pcre.Compile(u.Pattern); err == nil && u.Password != "" {
			u.hash, err = vs.users.saltedHash(u.Password)
		}
		if err == nil {
			err = checkPatterns([]string{u.Configure, u.Write, u.Read})
		}
		if err != nil {
			return fmt.Errorf("user %s: %w", u.Name, err)
		}
	}
	for n := range d.Limits {
		if d.Limits[n].compiled, err = pcre.Compile(d.Limits[n].Pattern); err != nil {
			return fmt.Errorf("default virtual host limits: %w", err)
		}
	}
	for n := range d.Policies {
		p := &d.Policies[n]
		if p.compiled, err = pcre.Compile(p.Pattern); err == nil {
			_, err = vs.policies.Parse(meta.PolicyName{Name: p.Name, Operator: true},
				mustJSON(policyValue{p.Queues, p.Definition, 0, p.ApplyTo}))
		}
		if err != nil {
			return fmt.Errorf("operator policy %s: %w", p.Name, err)
		}
	}
	return nil
}

// forVHost returns the entries that match a virtual host name. Patterns may be slow to match, so
// Broker.mu must not be held.
func (d *VHostDefaults) forVHost(vhost string) (matched VHostDefaults) {
	for _, l := range d.Limits {
		if l.compiled.Match(vhost) {
			matched.Limits = append(matched.Limits, l)
			break
		}
	}
	for _, u := range d.Users {
		if u.compiled.Match(vhost) {
			matched.Users = append(matched.Users, u)
		}
	}
	for _, p := range d.Policies {
		if p.compiled.Match(vhost) {
			matched.Policies = append(matched.Policies, p)
		}
	}
	return matched
}

// addVHostDefaults adds the default users and policies to a new virtual host. mu must be held.
func (vs *VHosts) addVHostDefaults(vhost string, defaults *VHostDefaults) (cs []meta.Change) {
	for _, u := range defaults.Users {
		if vs.meta.Users[u.Name] == nil {
			cs = append(cs, vs.users.storeUser(&meta.User{Name: u.Name, PasswordHash: u.hash,
				Algorithm: vs.opt.Rules.hashing(), Tags: u.Tags})...)
		}
		permission := meta.Permission{User: u.Name, VHost: vhost, Configure: u.Configure, Write: u.Write, Read: u.Read}
		cs = append(cs, vs.meta.PutPermission(&permission)...)
	}
	for _, p := range defaults.Policies {
		name := meta.PolicyName{VHost: vhost, Operator: true, Name: p.Name}
		def := &meta.Policy{PolicyName: name, Pattern: p.Queues, ApplyTo: p.ApplyTo, Definition: p.Definition}
		cs = append(cs, vs.policies.putPolicy(def)...)
	}
	return cs
}

// DefaultQueueType returns the type of queues that clients declare without one in a virtual host.
// If the virtual host does not exist, it returns the node's default.
func (vs *VHosts) DefaultQueueType(vhost string) string {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	v := vs.meta.VHosts[vhost]
	if v == nil {
		v = &meta.VHost{}
	}
	return cmp.Or(vs.defaultType(v), "classic")
}

// defaultType returns the default queue type of a virtual host or, failing that, of the node. It
// returns "" if neither has one.
func (vs *VHosts) defaultType(v *meta.VHost) string {
	for _, kind := range []string{v.DefaultQueueType, vs.opt.VHosts.QueueType} {
		if kind != "" && kind != "undefined" {
			return kind
		}
	}
	return ""
}
