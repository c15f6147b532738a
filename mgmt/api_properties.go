package mgmt

import "github.com/leveretmq/leveret/internal/message"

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
