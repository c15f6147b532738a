package upgrade

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/pcre"
	"github.com/leveretmq/leveret/queue"
)

// policyRecord remembers that a policy has lost keys, so that a definitions file does not bring them back at the next
// start. Its JSON keys are part of the data format.
type policyRecord struct {
	Before json.RawMessage `json:"before"`
	After  json.RawMessage `json:"after"`
}

func policyRecordName(n meta.PolicyName) meta.ParameterName {
	component := "upgraded-policy"
	if n.Operator {
		component = "upgraded-operator-policy"
	}
	return meta.LinkRecordName(meta.ParameterName{Component: component, VHost: n.VHost, Name: n.Name})
}

// migratePolicy is migrateArguments for a policy, which must also keep matching the same queues: otherwise another
// policy would apply to them, with other limits.
func migratePolicy(p *pass, old *meta.Policy) {
	if old.Unflagged == 0 {
		return
	}
	values := decodeDefinition(old.Definition)
	var removed []string
	removeIf := func(flag meta.Flags, unwanted func(key string) bool) {
		for key := range values {
			if old.Unflagged&flag != 0 && unwanted(key) {
				removed = append(removed, key)
				delete(values, key)
			}
		}
	}
	removeIf(meta.CompactionFlag, func(key string) bool { return key == queue.CompactionKey })
	removeIf(meta.DedupFlag, func(key string) bool { return key == queue.DedupHeaderKey || key == queue.DedupTTLKey })
	removeIf(meta.WorkFlag, func(key string) bool {
		return queue.IsWorkKey(key) &&
			(slices.Contains(riskyWorkKeys, key) || !queue.FindPolicyKey(key).Valid(values[key]))
	})
	if queue.CheckWorkPolicy(values) != nil || p.matchesStream(old, values) {
		removeIf(meta.WorkFlag, queue.IsWorkKey)
	}
	if len(values) == 0 { // an empty policy cannot be imported; this key suits all queue types, and has no effect
		values["queue-version"] = 2
	}
	policy := *old
	policy.Unflagged = 0
	policy.Definition, _ = json.Marshal(values) // they come from JSON
	if removed != nil {
		record, _ := json.Marshal(policyRecord{old.Definition, policy.Definition})
		p.put(&meta.Parameter{ParameterName: policyRecordName(old.PolicyName), Value: record}, "")
	}
	slices.Sort(removed)
	p.put(&policy, "upgraded a policy whose keys had no effect; the valid ones now apply, except those removed",
		"vhost", old.VHost, "policy", old.Name, "removed", strings.Join(removed, ","))
}

// matchesStream reports whether a policy matches an existing stream as long as its work settings are ignored.
func (p *pass) matchesStream(policy *meta.Policy, values map[string]any) bool {
	for key := range values {
		k := queue.FindPolicyKey(key)
		if k != nil && !queue.IsWorkKey(key) && k.Types&queue.Stream == 0 && (k.Operator || !policy.Operator) {
			return false
		}
	}
	pattern, err := pcre.Compile(policy.Pattern)
	if err != nil || !slices.Contains([]string{"all", "queues", "streams"}, policy.ApplyTo) {
		return false
	}
	matches := func(d meta.Definition) bool {
		q, isQueue := d.(*meta.Queue)
		if !isQueue || q == nil || q.VHost != policy.VHost {
			return false
		}
		kind, _ := q.Arguments.Get("x-queue-type")
		return kind == "stream" && pattern.Match(q.Name)
	}
	for _, q := range p.state.Queues {
		if matches(find(p, q)) {
			return true
		}
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(p.changes)), matches)
}

// decodeDefinition returns the values of a policy as an import would store them.
func decodeDefinition(definition json.RawMessage) map[string]any {
	var members map[string]json.RawMessage
	var pairs [][2]json.RawMessage // RabbitMQ's CLI tools export an operator policy in this form
	if json.Unmarshal(definition, &members) != nil && json.Unmarshal(definition, &pairs) == nil {
		members = map[string]json.RawMessage{}
		for _, pair := range pairs {
			members[strings.Trim(string(pair[0]), `"`)] = pair[1]
		}
	}
	values := map[string]any{}
	for key, raw := range members {
		var value any
		if n := new(int64(0)); json.Unmarshal(raw, &n) == nil && n != nil {
			value = *n
		} else {
			_ = json.Unmarshal(raw, &value) // it is valid
		}
		values[key] = queue.NormalizeSetting(key, value)
	}
	return values
}

// ImportedPolicy returns the JSON object of a policy in a definitions file. If the stored policy is the migrated form
// of its definition, the result has the stored definition instead.
func ImportedPolicy(state *meta.State, n meta.PolicyName, body json.RawMessage) json.RawMessage {
	var r policyRecord
	var fields map[string]json.RawMessage
	stored, record := state.Policies[n], state.Parameters[policyRecordName(n)]
	equal := func(x, y json.RawMessage) bool { return reflect.DeepEqual(decodeDefinition(x), decodeDefinition(y)) }
	if stored == nil || record == nil || json.Unmarshal(record.Value, &r) != nil ||
		json.Unmarshal(body, &fields) != nil || !equal(r.Before, fields["definition"]) ||
		!equal(r.After, stored.Definition) {
		return body
	}
	fields["definition"] = stored.Definition
	body, _ = json.Marshal(fields) // they come from JSON
	return body
}
