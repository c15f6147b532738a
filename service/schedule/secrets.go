package schedule

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Only administrators and a schedule's owner can read its message. Other users must not get it by changing the target.

const mask = `"` + broker.Mask + `"`

// timingKeys decide when a schedule runs, but neither what it publishes nor where.
var timingKeys = []string{"cron", "every", "timezone", "days", "missed", "catch-up-window", "overlap", "paused"}

// openKeys lists the other members that are no secrets, by the object that has them. A value without a record may
// have stored any key, so the rest is hidden.
var openKeys = map[string][]string{
	"":       append([]string{"queue", "exchange", "routing-key", "payload-encoding"}, timingKeys...),
	"celery": {"task"},
	"properties": {"content_type", "content_encoding", "delivery_mode", "priority", "correlation_id", "reply_to",
		"expiration", "type", "app_id", "cluster_id"},
}

type members = map[string]json.RawMessage

func membersOf(value json.RawMessage) (m members) {
	_ = json.Unmarshal(value, &m) // nil unless it is an object
	return m
}

// mapSecrets replaces each secret of an object by the result of f, which also gets the same member of another object.
func mapSecrets(
	path string, value, other json.RawMessage, f func(key string, v, other json.RawMessage) json.RawMessage,
) json.RawMessage {
	m, others := membersOf(value), membersOf(other)
	if m == nil {
		return f(path, value, other)
	}
	for key, v := range m {
		if path == "" && key != "" && openKeys[key] != nil {
			m[key] = mapSecrets(key, v, others[key], f)
		} else if !slices.Contains(openKeys[path], key) {
			m[key] = f(key, v, others[key])
		}
	}
	text, _ := json.Marshal(m) // the members are valid JSON
	return text
}

// HideSecrets returns a schedule's value with broker.Mask in place of its payload, task arguments and headers.
func HideSecrets(value json.RawMessage) json.RawMessage {
	return mapSecrets("", value, nil, func(string, json.RawMessage, json.RawMessage) json.RawMessage {
		return []byte(mask)
	})
}

// restoreSecrets puts the stored secrets in place of the masks in p. isBorrowed is true if they are hidden from the
// user, who may then change only the timing.
func restoreSecrets(user *broker.User, old broker.StoredSchedule, p *meta.Parameter) (isBorrowed bool, err error) {
	if !bytes.Contains(p.Value, []byte(mask)) {
		return false, nil
	}
	restored := false
	value := mapSecrets("", p.Value, old.Value, func(key string, v, stored json.RawMessage) json.RawMessage {
		if string(v) != mask {
			return v
		}
		if stored == nil {
			err = invalidf("%s: %s stands for a stored value, and this schedule has none; enter the value", key, mask)
			return v
		}
		restored = true
		return stored
	})
	if err != nil || !restored {
		return false, err
	}
	p.Value = broker.NormalizeParameter(broker.ComponentSchedule, value)
	if user.HasTag("administrator") || user.Name() == old.User {
		return false, nil
	}
	if old.ID == 0 { // it has no owner to keep
		return false, invalidf("an earlier version has stored it; to start it, enter its message or ask an administrator")
	}
	before, after := membersOf(broker.NormalizeParameter(broker.ComponentSchedule, old.Value)), membersOf(p.Value)
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(after)), slices.Sorted(maps.Keys(before))) {
		if !slices.Contains(timingKeys, key) && !bytes.Equal(before[key], after[key]) {
			return false, invalidf("%s: another user has set the schedule's message; to change more than its timing, "+
				"enter the message in place of %s, or ask an administrator", key, mask)
		}
	}
	return true, nil
}
