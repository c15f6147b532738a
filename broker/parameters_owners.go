package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// A link, an upstream set, a federation policy or a schedule that is set by a user other than an administrator runs
// with the permissions of that user, its owner; see LinkRecord.User and ScheduleRecord.User.

// ownedRecord is the record that names the owner of a parameter or a policy.
type ownedRecord struct {
	of     meta.ParameterName
	record *meta.Parameter
}

// ownedRecords returns the records of what a user owns, who need not exist. mu must be held.
func (ps *Parameters) ownedRecords(user string) (all []ownedRecord) {
	if user == "" {
		return nil
	}
	for n, p := range ps.meta.Parameters {
		if IsLinkComponent(n.Component) {
			if r, active := ps.links.linkRecord(p); active && r.User == user {
				all = append(all, ownedRecord{n, ps.meta.Parameters[meta.LinkRecordName(n)]})
			}
		} else if n.Component == ComponentSchedule {
			if s, _ := ps.schedules.find(n.VHost, n.Name); s.User == user {
				all = append(all, ownedRecord{n, ps.meta.Parameters[scheduleRecordName(n)]})
			}
		}
	}
	for _, p := range ps.meta.Policies {
		n := meta.ParameterName{Component: componentOf(p.PolicyName), VHost: p.VHost, Name: p.Name}
		record := ps.meta.Parameters[meta.LinkRecordName(n)]
		if record != nil && ps.links.policyAuthor(p).User == user {
			if values, _ := decodeObject(p.Definition); namesUpstreams(values) { // other policies outlive their author
				all = append(all, ownedRecord{n, record})
			}
		}
	}
	slices.SortFunc(all, func(x, y ownedRecord) int {
		return compareParameters(meta.Parameter{ParameterName: x.of}, meta.Parameter{ParameterName: y.of})
	})
	return all
}

// OwnedBy lists what runs with the permissions of a user, who may have been deleted. A policy has the component
// "policy".
func (ps *Parameters) OwnedBy(user string) (all []meta.ParameterName) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	for _, r := range ps.ownedRecords(user) {
		all = append(all, r.of)
	}
	return all
}

// TakeOver makes what a user owns run as if an administrator had set it, and lists that. It keeps values, pauses and
// progress. If only is not nil, it takes over just that parameter, or returns a NotFound *Error.
func (ps *Parameters) TakeOver(
	ctx context.Context, user string, only *meta.ParameterName,
) ([]meta.ParameterName, error) {
	return administerResult(ctx, ps.updates, func() (cs []meta.Change, taken []meta.ParameterName, _ error) {
		for _, r := range ps.ownedRecords(user) {
			if only != nil && r.of != *only {
				continue
			}
			var keys map[string]json.RawMessage
			_ = json.Unmarshal(r.record.Value, &keys) // ownedRecords has decoded it
			delete(keys, "user")
			delete(keys, "read")
			record := &meta.Parameter{ParameterName: r.record.ParameterName, Value: mustJSON(keys)}
			cs, taken = append(cs, ps.storeParameter(record)...), append(taken, r.of)
			ps.policies.noteParameter(record.ParameterName)
		}
		if only != nil && taken == nil {
			return nil, nil, notFoundError("not_found", only.Name, "User '%s' does not own %s '%s' in virtual host '%s'",
				user, only.Component, only.Name, only.VHost)
		}
		return cs, taken, nil
	})
}

// ExchangeRequests returns the checks for the use of an exchange with a routing key.
func ExchangeRequests(vhost, exchange, key string, r Access) []AccessRequest {
	return []AccessRequest{
		{VHost: vhost, Kind: "exchange", Name: cmp.Or(exchange, "amq.default"), Permission: r.String()},
		{VHost: vhost, Kind: "topic", Name: exchange, Permission: r.String(), Key: key},
	}
}

// PermissionChange is a planned change of a user's permissions in a virtual host. Without a permission of either
// kind, it removes the user's access.
type PermissionChange struct {
	User, VHost string
	Permission  *meta.Permission
	Topic       *meta.TopicPermission
}

// Revokes returns a function that reports whether a request is allowed now, but not after a change.
func (us *Users) Revokes(c PermissionChange) func(AccessRequest) bool {
	us.mu.RLock()
	p, topics := us.meta.Permissions[[2]string{c.User, c.VHost}], us.meta.TopicPermissionsOf(c.User)
	us.mu.RUnlock()
	before := compilePermissions(p, topics)
	if c.Topic != nil {
		topics = append(slices.Clip(topics), *c.Topic) // the last for an exchange applies
	} else {
		p = c.Permission
	}
	after := compilePermissions(p, topics)
	return func(q AccessRequest) bool { return q.VHost == c.VHost && before.allows(q) && !after.allows(q) }
}
