package fault

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"github.com/leveretmq/leveret/internal/message"
)

// The headers with which a publisher applies an action to one message.
const (
	actionHeader   = "x-fault"
	durationHeader = "x-fault-ms"
)

// MayAffectPublish reports whether OnPublish has to see a message with these encoded headers. It lets
// other messages take the same code path as outside testing mode.
func (s *Set) MayAffectPublish(headers []byte) bool {
	return s.hasRules.Load() || bytes.Contains(headers, []byte(actionHeader))
}

// OnPublish returns the fault for a published message, or nil. headers is the encoded table. The header
// x-fault takes precedence, and rules do not count a message that has it. An invalid header is a 406 error.
func (s *Set) OnPublish(routingKey, headers []byte) (*Hit, error) {
	if bytes.Contains(headers, []byte(actionHeader)) {
		table, err := message.ParseFields(headers)
		if err != nil {
			return nil, err
		}
		if _, ok := table.Get(actionHeader); ok {
			return s.onHeader(table)
		}
	}
	return s.On(Publish, string(routingKey)), nil
}

func (s *Set) onHeader(table message.Table) (*Hit, error) {
	value, _ := table.Get(actionHeader)
	action := Action(headerText(value))
	if !slices.Contains(actionsByEvent[Publish], action) {
		return nil, message.Errorf(message.PreconditionFailed, "header %s must be %s", actionHeader, choices(Publish))
	}
	var ms int64
	if value, ok := table.Get(durationHeader); ok {
		var err error
		ms, err = strconv.ParseInt(headerText(value), 10, 64)
		if err != nil || ms < 1 || ms > maxDuration.Milliseconds() {
			return nil, message.Errorf(message.PreconditionFailed, "header %s must be an integer from 1 to %d",
				durationHeader, maxDuration.Milliseconds())
		}
	}
	d, err := duration(action, ms, "the header "+durationHeader)
	if err != nil {
		return nil, message.Errorf(message.PreconditionFailed, "%s", err)
	}
	s.headerHits.Add(1)
	s.injector.count(action)
	return &Hit{Action: action, Duration: d, set: s}, nil
}

// headerText returns a string, byte array or number as text.
func headerText(value any) string {
	switch v := value.(type) {
	case []byte:
		return string(v)
	case float64: // JavaScript has no other numbers
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return fmt.Sprint(value)
}
