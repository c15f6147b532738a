// Package fault holds the state of testing mode: the fault rules of each virtual host with their
// counters, and a clock that can be advanced.
//
// The package only decides which event gets which action. Package broker stores the rules as runtime
// parameters and mirrors them into an [Injector]; packages amqp and amqp10proto report the events and
// perform the actions. A node that is not in testing mode has no Injector, so its message path pays only
// for nil checks. Decisions depend on counters and never on randomness, so that tests are repeatable.
package fault

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/pcre"
)

// Component is the component of the runtime parameters that are fault rules.
const Component = "fault"

const (
	// MaxRules limits the rules of one virtual host, because every event is tested against all of them.
	MaxRules = 100
	// maxPatternBytes bounds the cost of one match, which may run under a queue's mutex.
	maxPatternBytes = 1024

	defaultDuration = time.Second
	maxDuration     = 24 * time.Hour
)

// Event is something that a client does or receives.
type Event string

// The events. The comments name the string that a rule's pattern is matched against.
const (
	Publish Event = "publish" // the routing key
	Deliver Event = "deliver" // the queue name
	Ack     Event = "ack"     // the queue name
	Connect Event = "connect" // the user name
	// Get is a delivery by basic.get. Rules name it as Deliver; see Rule.appliesTo.
	Get Event = "get"
)

// Action is what the node does instead of, or after, handling an event normally.
type Action string

// The actions, which docs/reference/fault-rules.md describes.
const (
	Nack              Action = "nack"
	Return            Action = "return"
	DelayConfirm      Action = "delay-confirm"
	DropBeforeConfirm Action = "drop-before-confirm"
	CloseChannel      Action = "close-channel"
	Block             Action = "block"
	CancelConsumer    Action = "cancel-consumer"
	DropConnection    Action = "drop-connection"
	Freeze            Action = "freeze"
	Redeliver         Action = "redeliver"
	Refuse            Action = "refuse"
)

var actionsByEvent = map[Event][]Action{
	Publish: {Nack, Return, DelayConfirm, DropBeforeConfirm, CloseChannel, Block},
	Deliver: {CancelConsumer, DropConnection, Freeze},
	Ack:     {Redeliver},
	Connect: {Refuse},
}

// defaultDurations lists the actions that have a duration.
var defaultDurations = map[Action]time.Duration{
	DelayConfirm: defaultDuration, Block: defaultDuration, Freeze: defaultDuration,
	DropBeforeConfirm: 0, DropConnection: 0, // a freeze before the reset
}

// Rule is a parsed fault rule.
type Rule struct {
	On       Event
	Do       Action
	Skip     int64         // matching events that pass before the first hit
	Times    int64         // the most hits; 0 means no limit
	Duration time.Duration // 0 for an action without a duration

	pattern *regexp.Regexp
}

// appliesTo reports whether r counts an event. basic.get has no consumer to cancel.
func (r *Rule) appliesTo(e Event) bool {
	return r.On == e || e == Get && r.On == Deliver && r.Do != CancelConsumer
}

// ParseRule parses the value of a runtime parameter. It refuses unknown keys, because a misspelt key
// would let a test pass without its fault.
func ParseRule(value []byte) (Rule, error) {
	var f ruleFields
	if json.Unmarshal(value, &f.values) != nil || f.values == nil {
		return Rule{}, errors.New(`a fault rule must be a JSON object, such as {"on":"publish","do":"nack"}`)
	}
	r := Rule{On: Event(f.text("on")), Do: Action(f.text("do")),
		Skip: f.integer("skip", 0, math.MaxInt32), Times: f.integer("times", 1, math.MaxInt32)}
	match, ms := f.text("match"), f.integer("ms", 1, maxDuration.Milliseconds())
	switch {
	case f.err != nil:
		return Rule{}, f.err
	case len(f.values) > 0:
		return Rule{}, fmt.Errorf("unknown key %.64q; the keys are on, match, do, skip, times and ms",
			slices.Min(slices.Collect(maps.Keys(f.values))))
	case actionsByEvent[r.On] == nil:
		return Rule{}, errors.New(`"on" must be publish, deliver, ack or connect`)
	case !slices.Contains(actionsByEvent[r.On], r.Do):
		return Rule{}, fmt.Errorf(`with "on":%q, "do" must be %s`, r.On, choices(r.On))
	case len(match) > maxPatternBytes:
		return Rule{}, fmt.Errorf(`"match" has %d bytes; the limit is %d`, len(match), maxPatternBytes)
	}
	var err error
	if r.Duration, err = duration(r.Do, ms, `"ms"`); err != nil {
		return Rule{}, err
	}
	if err := pcre.CheckCost(match); err != nil {
		return Rule{}, fmt.Errorf(`"match" is too large: %w`, err)
	}
	if r.pattern, err = regexp.Compile(match); err != nil {
		return Rule{}, fmt.Errorf(`"match" must be a regular expression in RE2 syntax: %w`, err)
	}
	return r, nil
}

// duration returns how long an action lasts. ms is 0 if the user has not set it under the name key.
func duration(a Action, ms int64, key string) (time.Duration, error) {
	d, timed := defaultDurations[a]
	switch {
	case ms == 0:
		return d, nil
	case !timed:
		return 0, fmt.Errorf("the action %s has no duration; remove %s", a, key)
	}
	return time.Duration(ms) * time.Millisecond, nil
}

// choices lists the actions of an event for an error message.
func choices(e Event) string {
	var names []string
	for _, a := range actionsByEvent[e] {
		names = append(names, string(a))
	}
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

// ruleFields removes each key from values as it reads it, so that only unknown keys remain.
type ruleFields struct {
	values map[string]json.RawMessage
	err    error
}

func (f *ruleFields) text(key string) (s string) {
	if raw, ok := f.values[key]; ok && json.Unmarshal(raw, &s) != nil {
		f.err = fmt.Errorf("%q must be a string", key)
	}
	delete(f.values, key)
	return s
}

func (f *ruleFields) integer(key string, least, most int64) (n int64) {
	if raw, ok := f.values[key]; ok && (json.Unmarshal(raw, &n) != nil || n < least || n > most) {
		f.err = fmt.Errorf("%q must be an integer from %d to %d", key, least, most)
	}
	delete(f.values, key)
	return n
}
