package broker

import (
	"bytes"
	"encoding/json"

	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/queue"
)

// This file converts durations and sizes such as "7d" before they are validated and stored; see package units. What
// it cannot convert stays as it is, for validation to refuse.

// NormalizePolicy converts the values in the definition of a policy.
func NormalizePolicy(definition json.RawMessage) json.RawMessage {
	return editStrings(definition, queue.NormalizeSetting)
}

// NormalizeExchangeArguments converts the arguments of an exchange in place.
func NormalizeExchangeArguments(kind string, args message.Table) {
	for i, f := range args {
		if kind == exchange.Deduplication && f.Name == dedupTTLKey {
			args[i].Value = units.Milliseconds.Normalize(f.Value)
		}
	}
}

// parameterUnits has the durations of links and fault rules. It is read-only.
var parameterUnits = map[string]units.Unit{
	"reconnect-delay": units.Seconds, "expires": units.Milliseconds, "message-ttl": units.Milliseconds,
	"ms": units.Milliseconds,
}

// ExplainParameter returns why NormalizeParameter has not converted a value that begins like a duration.
func ExplainParameter(key string, v any) error {
	if u, ok := parameterUnits[key]; ok {
		return u.Explain(v)
	}
	return nil
}

// NormalizeParameter converts the values in a shovel, a federation upstream or upstream set, or a fault rule.
func NormalizeParameter(component string, value json.RawMessage) json.RawMessage {
	if component == ComponentSchedule { // the limit on its size applies to the stored form
		if stored, ok := canonicalJSON(value); ok {
			return stored
		}
	}
	if !IsLinkComponent(component) && component != fault.Component {
		return value
	}
	var set []json.RawMessage
	if json.Unmarshal(value, &set) != nil {
		return normalizeParameterObject(value)
	}
	changed := false
	for i, upstream := range set {
		set[i] = normalizeParameterObject(upstream)
		changed = changed || !bytes.Equal(set[i], upstream)
	}
	if changed {
		return mustJSON(set)
	}
	return value
}

func normalizeParameterObject(object json.RawMessage) json.RawMessage {
	object = editStrings(object, func(key string, v any) any {
		if u, ok := parameterUnits[key]; ok {
			return u.Normalize(v)
		}
		return v
	})
	return editMembers(object, func(key string, raw json.RawMessage) json.RawMessage {
		if key == "src-queue-args" || key == "dest-queue-args" {
			return editStrings(raw, queue.NormalizeArgument)
		}
		return raw
	})
}

// editStrings is editMembers for the members that are strings.
func editStrings(object json.RawMessage, edit func(key string, v any) any) json.RawMessage {
	return editMembers(object, func(key string, raw json.RawMessage) json.RawMessage {
		var text string
		if json.Unmarshal(raw, &text) == nil {
			if v := edit(key, text); v != text {
				return mustJSON(v)
			}
		}
		return raw
	})
}

// editMembers replaces each member of a JSON object. It returns its input if that is no object or nothing changes.
func editMembers(object json.RawMessage, edit func(key string, raw json.RawMessage) json.RawMessage) json.RawMessage {
	var members map[string]json.RawMessage
	if json.Unmarshal(object, &members) != nil {
		return object
	}
	changed := false
	for key, raw := range members {
		members[key] = edit(key, raw)
		changed = changed || !bytes.Equal(members[key], raw)
	}
	if changed {
		return mustJSON(members)
	}
	return object
}
