package config

import (
	"encoding/json"
	"math"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
)

// vhostKeys returns the keys for the default users, limits and policies of new virtual hosts.
func vhostKeys(v *broker.VHostDefaults) []key {
	user := entries(&v.Users, 1, func(name string) broker.VHostUser {
		return broker.VHostUser{FirstUser: permitAll(name, "")}
	})
	limits := entries(&v.Limits, 2, func(string) broker.VHostLimits { return broker.VHostLimits{} })
	policy := entries(&v.Policies, 2, func(name string) broker.VHostPolicy {
		return broker.VHostPolicy{Name: name, Queues: ".*", ApplyTo: "all", Definition: json.RawMessage("null")}
	})
	all := []key{
		{name: "default_users.$name.password",
			set: user(func(u *broker.VHostUser) setter { return nonEmptyString(&u.Password) })},
		{name: "default_users.$name.tags", set: user(func(u *broker.VHostUser) setter { return commaList(&u.Tags) })},
		{name: "default_users.$name.vhost_pattern",
			set: user(func(u *broker.VHostUser) setter { return regexpString(&u.Pattern) })},
		{name: "default_users.$name.configure",
			set: user(func(u *broker.VHostUser) setter { return nonEmptyString(&u.Configure) })},
		{name: "default_users.$name.write", set: user(func(u *broker.VHostUser) setter { return nonEmptyString(&u.Write) })},
		{name: "default_users.$name.read", set: user(func(u *broker.VHostUser) setter { return nonEmptyString(&u.Read) })},
		{name: "default_limits.vhosts.$name.pattern",
			set: limits(func(l *broker.VHostLimits) setter { return regexpString(&l.Pattern) })},
		{name: "default_limits.vhosts.$name.max_connections", set: limits(vhostLimit)},
		{name: "default_limits.vhosts.$name.max_queues", set: limits(vhostLimit)},
		{name: "default_policies.operator.$name.vhost_pattern",
			set: policy(func(p *broker.VHostPolicy) setter { return regexpString(&p.Pattern) })},
		{name: "default_policies.operator.$name.queue_pattern",
			set: policy(func(p *broker.VHostPolicy) setter { return regexpString(&p.Queues) })},
		{name: "default_policies.operator.$name.apply_to", set: policy(func(p *broker.VHostPolicy) setter {
			return oneOf(&p.ApplyTo, "all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges")
		})},
	}
	for name, read := range map[string]func(Setting) (int64, error){
		"expires": parseDuration, "message_ttl": parseDuration, "max_length": parseCount,
		"max_length_bytes": parseByteCount, "max_in_memory_length": parseCount,
		"max_in_memory_bytes": parseByteCount,
		"delivery_limit":      parseCount,
	} {
		all = append(all, key{name: "default_policies.operator.$name." + name,
			set: policy(func(p *broker.VHostPolicy) setter { return policyKey(&p.Definition, read) })})
	}
	return all
}

// entries returns a function that makes setters for the elements of a list. The word of the key with the given index
// names the element, and fresh creates it. The settings for one name are applied consecutively.
func entries[T any](all *[]T, word int, fresh func(name string) T) func(field func(*T) setter) setter {
	var last string
	return func(field func(*T) setter) setter {
		return func(s Setting) error {
			if name := s.words()[word]; len(*all) == 0 || name != last {
				*all, last = append(*all, fresh(name)), name
			}
			return field(&(*all)[len(*all)-1])(s)
		}
	}
}

// dashed returns the last word of the key with hyphens, as policies and limits spell it.
func (s Setting) dashed() string { return strings.ReplaceAll(s.lastWord(), "_", "-") }

func vhostLimit(l *broker.VHostLimits) setter {
	return func(s Setting) error {
		if l.Limits == nil {
			l.Limits = map[string]int64{}
		}
		n, err := parseCount(s)
		l.Limits[s.dashed()] = n
		return err
	}
}

// policyKey adds the number that read returns to the definition of a policy.
func policyKey(at *json.RawMessage, read func(Setting) (int64, error)) setter {
	return func(s Setting) (err error) {
		var definition map[string]int64
		if _ = json.Unmarshal(*at, &definition); definition == nil { // cannot fail: this function has written it
			definition = map[string]int64{}
		}
		definition[s.dashed()], err = read(s)
		*at, _ = json.Marshal(definition)
		return err
	}
}

func parseCount(s Setting) (int64, error) {
	var n int64
	err := integer(&n, 1, math.MaxInt64)(s)
	return n, err
}

func parseByteCount(s Setting) (int64, error) {
	var n uint64
	err := frameSize(&n)(s)
	return int64(n), err
}

func parseDuration(s Setting) (int64, error) {
	var ms int64
	err := withUnit(units.Milliseconds, capped(&ms, 0, century.Milliseconds()))(s)
	return ms, err
}
