package mgmt

import (
	"encoding/json"
	"fmt"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message"
)

// parseProperties parses the properties of a message to publish. Like RabbitMQ, it ignores unknown
// names.
func parseProperties(b jsonBody) (p message.Properties, err error) {
	for _, t := range message.StringProperties {
		if _, ok := b[t.Name]; !ok {
			continue
		}
		text, err := b.getString(t.Name)
		if err != nil {
			return p, err
		}
		if len(text) > maxNameBytes {
			return p, badRequest(list{"too_long", t.Name})
		}
		if t.Flag == message.FlagExpiration {
			text = fmt.Sprint(units.Milliseconds.Normalize(text))
		}
		*t.Field(&p) = text
		p.Flags |= t.Flag
	}
	if _, ok := b["headers"]; ok {
		if p.Headers, err = b.getTable("headers"); err != nil {
			return p, err
		}
		p.Flags |= message.FlagHeaders
	}
	return p, parseNumericProperties(b, &p)
}

// parseNumericProperties parses the properties that are numbers.
func parseNumericProperties(b jsonBody, p *message.Properties) error {
	for _, n := range []struct {
		name string
		flag uint16
		max  int64
		set  func(int64)
	}{
		{"delivery_mode", message.FlagDeliveryMode, 255, func(n int64) { p.DeliveryMode = uint8(n) }},
		{"priority", message.FlagPriority, 255, func(n int64) { p.Priority = uint8(n) }},
		{"timestamp", message.FlagTimestamp, 1<<63 - 1, func(n int64) { p.Timestamp = message.Timestamp(n) }},
	} {
		raw, ok := b[n.name]
		if !ok {
			continue
		}
		var v int64
		if json.Unmarshal(raw, &v) != nil || v < 0 || v > n.max {
			return badRequest(list{"not_int", n.name})
		}
		n.set(v)
		p.Flags |= n.flag
	}
	return nil
}

// propertiesObject formats properties in RabbitMQ's order. Like RabbitMQ, it returns an empty array
// if there are none.
func propertiesObject(p *message.Properties) any {
	o := object{}
	for i := len(message.StringProperties) - 1; i >= 0; i-- {
		t := message.StringProperties[i]
		if p.Has(t.Flag) {
			o = append(o, field{t.Name, *t.Field(p)})
		}
	}
	for _, n := range []struct {
		name  string
		flag  uint16
		value any
	}{
		{"timestamp", message.FlagTimestamp, p.Timestamp}, {"priority", message.FlagPriority, int(p.Priority)},
		{"delivery_mode", message.FlagDeliveryMode, int(p.DeliveryMode)}, {"headers", message.FlagHeaders, p.Headers},
	} {
		if p.Has(n.flag) {
			o = append(o, field{n.name, n.value})
		}
	}
	if len(o) == 0 {
		return list{}
	}
	return o
}
