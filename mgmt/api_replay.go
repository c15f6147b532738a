package mgmt

import (
	"encoding/json"
	"time"

	"github.com/leveretmq/leveret/history"
)

// parseReplayFilter parses the members of a redrive's filter that select finished messages. It returns
// nil if there are none. raw is the source of b, and still has the members that are null.
func parseReplayFilter(b jsonBody, raw json.RawMessage, now time.Time) (*history.Filter, error) {
	// Lists and totals show null for a task without a name. As an absent filter, that would select every message.
	var given jsonBody
	if json.Unmarshal(raw, &given) == nil && string(given["name"]) == "null" {
		return nil, badField("filter.name", "must not be null; select tasks without a name by filter.seq")
	}
	var f history.Filter
	for name, to := range map[string]*string{"id": &f.ID, "queue": &f.Queue, "result": &f.Result, "name": &f.Name,
		"name_by": (*string)(&f.NameBy)} {
		if _, ok := b[name]; !ok {
			continue
		}
		// An empty value is refused, because it would select every message.
		if *to, _ = b.getString(name); *to == "" {
			return nil, badField("filter."+name, "must be a non-empty string")
		}
	}
	if err := checkTaskFilter(&f, "filter."); err != nil {
		return nil, err
	}
	if f.NameBy != "" && f.Name == "" { // alone, it would select every message
		return nil, badField("filter.name_by", "requires filter.name")
	}
	for name, to := range map[string]*int64{"since": &f.Since, "until": &f.Until} {
		if _, ok := b[name]; !ok {
			continue
		}
		var err error
		if *to, err = parseTaskTime("filter."+name, b.getText(name), now); err != nil {
			return nil, err
		}
	}
	if err := b.getBools(map[string]*bool{"skip_cancelled": &f.SkipCancelled}); err != nil {
		return nil, err
	}
	if f == (history.Filter{}) {
		return nil, nil
	}
	return &f, nil
}
