package meta

import (
	"encoding/json"
	"maps"
	"slices"
)

func (v *VHost) key() []byte { return key(kindVHost, v.Name) }

func (v *VHost) code(c *coder) {
	c.strings(&v.Name)
	c.strings(&v.Description, &v.DefaultQueueType)
	c.stringList(&v.Tags)
	c.flags(&v.Tracing, &v.Protected, &v.Delayed)
	c.limits(&v.Limits)
}

func (u *User) key() []byte { return key(kindUser, u.Name) }

func (u *User) code(c *coder) {
	c.strings(&u.Name, &u.PasswordHash, &u.Algorithm)
	c.stringList(&u.Tags)
	c.limits(&u.Limits)
}

func (p *Permission) key() []byte { return key(kindPermission, p.User, p.VHost) }

func (p *Permission) code(c *coder) {
	c.strings(&p.User, &p.VHost, &p.Configure, &p.Write, &p.Read)
}

func (p *TopicPermission) key() []byte {
	return key(kindTopicPermission, p.User, p.VHost, p.Exchange)
}

func (p *TopicPermission) code(c *coder) {
	c.strings(&p.User, &p.VHost, &p.Exchange, &p.Write, &p.Read)
}

func (p *Policy) key() []byte {
	if p.Operator {
		return key(kindOperatorPolicy, p.VHost, p.Name)
	}
	return key(kindPolicy, p.VHost, p.Name)
}

func (p *Policy) code(c *coder) {
	flags := p.Flags() &^ p.Unflagged
	compacts, deduplicates := flags&CompactionFlag != 0, flags&DedupFlag != 0
	c.flags(&p.Operator, &compacts, &deduplicates)
	c.strings(&p.VHost, &p.Name, &p.Pattern, &p.ApplyTo)
	c.varint(&p.Priority)
	c.json(&p.Definition)
	if c.reading {
		p.Unflagged = p.Flags() &^ (flagIf(c.format >= workFormat, WorkFlag) | flagIf(compacts, CompactionFlag) |
			flagIf(deduplicates, DedupFlag))
	}
}

// format returns the lowest format that can represent the policy.
func (p *Policy) format() byte {
	if p.Flags()&^p.Unflagged&WorkFlag != 0 {
		return workFormat
	}
	return baseFormat
}

func (p *Parameter) key() []byte { return key(kindParameter, p.Component, p.VHost, p.Name) }

func (p *Parameter) code(c *coder) {
	c.strings(&p.Component, &p.VHost, &p.Name)
	c.json(&p.Value)
}

func (p *GlobalParameter) key() []byte { return key(kindGlobalParameter, p.Name) }

func (p *GlobalParameter) code(c *coder) {
	c.strings(&p.Name)
	c.json(&p.Value)
}

// loginKey is the stored form of State.LoginKey.
type loginKey string

func (l *loginKey) key() []byte   { return []byte{kindLoginKey} }
func (l *loginKey) code(c *coder) { c.strings((*string)(l)) }

// varint codes a signed number with zigzag encoding.
func (c *coder) varint(n *int64) {
	u := uint64(*n)<<1 ^ uint64(*n>>63)
	c.uvarint(&u)
	*n = int64(u>>1) ^ -int64(u&1)
}

// json codes JSON as a string. Reading fails if it is not valid JSON.
func (c *coder) json(v *json.RawMessage) {
	text := string(*v)
	c.strings(&text)
	if !c.reading {
		return
	}
	*v = json.RawMessage(text)
	c.failed = c.failed || !json.Valid(*v)
}

// limits codes the sorted names, followed by the values in the same order.
func (c *coder) limits(l *Limits) {
	names := slices.Sorted(maps.Keys(*l))
	c.stringList(&names)
	if c.reading && len(names) > 0 {
		*l = Limits{}
	}
	for _, name := range names {
		n := (*l)[name]
		c.varint(&n)
		if c.reading && !c.failed {
			(*l)[name] = n
		}
	}
}
