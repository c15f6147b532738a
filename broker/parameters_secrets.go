package broker

import (
	"bytes"
	"encoding/json"

	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/broker/meta"
)

// The passwords of a link and the message of a schedule are secrets. Administrators and the parameter's owner may read
// them. Everybody else, and every output without a single reader, gets Mask in their place.

// Mask stands for a stored secret.
const Mask = "****"

// withoutSecrets returns the value of a parameter with Mask in place of each secret. A component that only an import
// can store is treated as a link, since its value may have anything.
func (o *Options) withoutSecrets(p meta.Parameter) json.RawMessage {
	switch p.Component {
	case componentLimits, componentPolicy, componentOperatorPolicy, fault.Component:
		return p.Value
	}
	if o.HideSecrets == nil {
		return redactPasswords(p.Value)
	}
	return o.HideSecrets(p)
}

// isMasked reports whether the canonical value of a link or a schedule has secrets, and Mask in place of each.
func (o *Options) isMasked(p meta.Parameter) bool {
	has := func(part string) bool { return bytes.Contains(p.Value, []byte(part)) }
	if p.Component != ComponentSchedule && !IsLinkComponent(p.Component) ||
		!has(`"`+Mask+`"`) && !has(":"+Mask+"@") && !has("="+Mask) {
		return false
	}
	hidden, _ := canonicalJSON(o.withoutSecrets(p))
	return bytes.Equal(hidden, p.Value)
}

// WithoutSecrets returns the value of a parameter with Mask in place of each secret.
func (ps *Parameters) WithoutSecrets(p meta.Parameter) json.RawMessage {
	return ps.opt.withoutSecrets(p)
}

// ValueFor returns the value of a parameter as a user may see it.
func (ps *Parameters) ValueFor(u *User, p meta.Parameter) json.RawMessage {
	if u.HasTag("administrator") || ps.isOwner(u.Name(), &p) {
		return p.Value
	}
	return ps.WithoutSecrets(p)
}

// isOwner compares the value too, because it may be older than the record that names the owner.
func (ps *Parameters) isOwner(user string, p *meta.Parameter) bool {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	if p.Component == ComponentSchedule {
		stored, _ := ps.schedules.find(p.VHost, p.Name)
		return user != "" && stored.User == user && bytes.Equal(stored.Value, p.Value)
	}
	r, active := ps.links.linkRecord(p)
	return user != "" && active && r.User == user
}

// hideChangedSecrets masks the secrets in the changes that an import would make to a parameter. A field that differs
// only in a secret is reported as a user's password is: without values.
func (o *Options) hideChangedSecrets(n meta.ParameterName, changes []PlannedChange) {
	hide := func(field string, v json.RawMessage) json.RawMessage {
		if v == nil {
			return nil
		}
		var fields map[string]json.RawMessage
		one := meta.Parameter{ParameterName: n, Value: mustJSON(map[string]json.RawMessage{field: v})}
		_ = json.Unmarshal(o.withoutSecrets(one), &fields) // an object stays one
		return fields[field]
	}
	for i, c := range changes {
		changes[i] = PlannedChange{c.Field, hide(c.Field, c.From), hide(c.Field, c.To)}
		if bytes.Equal(changes[i].From, changes[i].To) {
			if changes[i] = (PlannedChange{Field: c.Field}); n.Component != ComponentSchedule {
				changes[i].Field = "password in " + c.Field
			}
		}
	}
}
