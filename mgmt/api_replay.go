package mgmt

import (
	"time"

	"github.com/leveretmq/leveret/history"
)

// parseReplayFilter parses the members of a redrive's filter that select finished messages. It returns
// nil if there are none.
func parseReplayFilter(b jsonBody, now time.Time) (*history.Filter, error) {
	var f history.Filter
	if err := b.getStrings(map[string]*string{"id": &f.ID, "queue": &f.Queue, "result": &f.Result, "name": &f.Name,
		"name_by": (*string)(&f.NameBy)}); err != nil {
		return nil, err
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
