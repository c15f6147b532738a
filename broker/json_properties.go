package broker

import (
	"encoding/json"
	"fmt"
	"math"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
)

// ParseProperties converts the JSON properties of a message to publish. Like RabbitMQ, it ignores unknown names.
// Errors are of type *Error.
func ParseProperties(given map[string]json.RawMessage) (p message.Properties, err error) {
	for _, t := range message.StringProperties {
		raw, ok := given[t.Name]
		if !ok {
			continue
		}
		var text string
		if json.Unmarshal(raw, &text) != nil {
			return p, &Error{Invalid, "not_string", t.Name, t.Name + " must be a string"}
		}
		if len(text) > maxNameBytes {
			return p, &Error{Invalid, "too_long", t.Name, t.Name + " must have at most 255 bytes"}
		}
		if t.Flag == message.FlagExpiration {
			text = fmt.Sprint(units.Milliseconds.Normalize(text))
		}
		*t.Field(&p) = text
		p.Flags |= t.Flag
	}
	if raw, ok := given["headers"]; ok {
		if p.Headers, err = ParseTable("headers", raw); err != nil {
			return p, err
		}
		p.Flags |= message.FlagHeaders
	}
	for _, n := range []struct {
		name string
		flag uint16
		max  int64
		set  func(int64)
	}{
		{"delivery_mode", message.FlagDeliveryMode, 255, func(n int64) { p.DeliveryMode = uint8(n) }},
		{"priority", message.FlagPriority, 255, func(n int64) { p.Priority = uint8(n) }},
		{"timestamp", message.FlagTimestamp, math.MaxInt64, func(n int64) { p.Timestamp = message.Timestamp(n) }},
	} {
		raw, ok := given[n.name]
		if !ok {
			continue
		}
		var v int64
		if json.Unmarshal(raw, &v) != nil || v < 0 || v > n.max {
			return p, &Error{Invalid, "not_int", n.name, fmt.Sprintf("%s must be an integer from 0 to %d", n.name, n.max)}
		}
		n.set(v)
		p.Flags |= n.flag
	}
	return p, nil
}

// CheckProperties refuses the properties that no publisher without a channel could use. It returns the routing keys in
// the CC and BCC headers. Errors are of type *Error.
func CheckProperties(p *message.Properties) (extraKeys []string, err error) {
	if p.ReplyTo == replyQueue {
		return nil, invalidf("reply_to cannot be %s, because no consumer waits for the reply", replyQueue)
	}
	var cc ccKeys
	view, err := message.ScanProperties(p.Append(nil))
	if err == nil && p.Has(message.FlagExpiration) {
		_, err = parseExpiration(p.Expiration)
	}
	if err == nil {
		cc, err = parseCC(view.Headers)
	}
	if err != nil {
		return nil, invalidf("%s", errorText(err))
	}
	return cc.keys, nil
}
