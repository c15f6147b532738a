package config

import (
	"math"
	"strings"

	"github.com/leveretmq/leveret/internal/units"
)

// vhostKeys returns the keys for the default users, limits and policies of new virtual hosts.
func vhostKeys(v *VHosts) []key {
	all := []key{
		{name: "default_users.$name.password",
			set: v.user(func(u *User) setter { return nonEmptyString(&u.Password) })},
		{name: "default_users.$name.tags", set: v.user(func(u *User) setter { return commaList(&u.Tags) })},
		{name: "default_users.$name.vhost_pattern",
			set: v.user(func(u *User) setter { return regexpString(&u.VHostPattern) })},
		{name: "default_users.$name.configure",
			set: v.user(func(u *User) setter { return nonEmptyString(&u.Configure) })},
		{name: "default_users.$name.write", set: v.user(func(u *User) setter { return nonEmptyString(&u.Write) })},
		{name: "default_users.$name.read", set: v.user(func(u *User) setter { return nonEmptyString(&u.Read) })},
		{name: "default_limits.vhosts.$name.pattern",
			set: v.limits(func(l *VHostLimits) setter { return regexpString(&l.Pattern) })},
		{name: "default_limits.vhosts.$name.max_connections", set: v.limits((*VHostLimits).limit)},
		{name: "default_limits.vhosts.$name.max_queues", set: v.limits((*VHostLimits).limit)},
		{name: "default_policies.operator.$name.vhost_pattern",
			set: v.policy(func(p *VHostPolicy) setter { return regexpString(&p.VHostPattern) })},
		{name: "default_policies.operator.$name.queue_pattern",
			set: v.policy(func(p *VHostPolicy) setter { return regexpString(&p.QueuePattern) })},
		{name: "default_policies.operator.$name.apply_to", set: v.policy(func(p *VHostPolicy) setter {
			return oneOf(&p.ApplyTo, "all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges")
		})},
	}
	for name, read := range map[string]func(Setting) (any, error){
		"expires": parseDuration, "message_ttl": parseDuration, "max_length": parseCount,
		"max_length_bytes": parseByteCount, "max_in_memory_length": parseCount,
		"max_in_memory_bytes": parseByteCount,
		"delivery_limit":      parseCount,
	} {
		all = append(all, key{name: "default_policies.operator.$name." + name,
			set: v.policy(func(p *VHostPolicy) setter { return p.define(read) })})
	}
	return all
}

// lastEntry returns the element with the given name, appending it if it is new. It checks only the
// last element, because the settings for one name are applied consecutively.
func lastEntry[T any](all *[]T, name string, nameOf func(*T) *string) *T {
	if n := len(*all); n == 0 || *nameOf(&(*all)[n-1]) != name {
		var fresh T
		*nameOf(&fresh) = name
		*all = append(*all, fresh)
	}
	return &(*all)[len(*all)-1]
}

func (v *VHosts) user(field func(*User) setter) setter {
	return func(s Setting) error {
		return field(lastEntry(&v.Users, s.words()[1], func(u *User) *string { return &u.Name }))(s)
	}
}

func (v *VHosts) limits(field func(*VHostLimits) setter) setter {
	return func(s Setting) error {
		return field(lastEntry(&v.Limits, s.words()[2], func(l *VHostLimits) *string { return &l.Name }))(s)
	}
}

func (v *VHosts) policy(field func(*VHostPolicy) setter) setter {
	return func(s Setting) error {
		return field(lastEntry(&v.Policies, s.words()[2], func(p *VHostPolicy) *string { return &p.Name }))(s)
	}
}

// dashed returns the last word of the key with hyphens, as policies and limits spell it.
func (s Setting) dashed() string { return strings.ReplaceAll(s.lastWord(), "_", "-") }

func (l *VHostLimits) limit() setter {
	return func(s Setting) error {
		if l.Limits == nil {
			l.Limits = map[string]int64{}
		}
		n, err := parseCount(s)
		if err == nil {
			l.Limits[s.dashed()] = n.(int64)
		}
		return err
	}
}

func (p *VHostPolicy) define(read func(Setting) (any, error)) setter {
	return func(s Setting) error {
		if p.Definition == nil {
			p.Definition = map[string]any{}
		}
		value, err := read(s)
		p.Definition[s.dashed()] = value
		return err
	}
}

func parseCount(s Setting) (any, error) {
	var n int64
	err := integer(&n, 1, math.MaxInt64)(s)
	return n, err
}

func parseByteCount(s Setting) (any, error) {
	var n uint64
	err := frameSize(&n)(s)
	return n, err
}

func parseDuration(s Setting) (any, error) {
	var ms int64
	err := withUnit(units.Milliseconds, capped(&ms, 0, century.Milliseconds()))(s)
	return ms, err
}
