package broker

import (
	"slices"

	"github.com/leveretmq/leveret/message"
)

// Interceptors selects RabbitMQ's incoming message interceptors, which change a message before it
// is routed.
type Interceptors struct {
	// Timestamp sets the timestamp property and the header timestamp_in_ms to the time of the publish.
	Timestamp Interceptor
	// RoutingNode sets the header x-routed-by to the name of the publisher's node.
	RoutingNode Interceptor
}

// Interceptor configures one message interceptor.
type Interceptor struct {
	Enabled   bool
	Overwrite bool // replace a value that the publisher has set
}

// intercept returns the properties after the interceptors have changed them, and their view.
func (b *Broker) intercept(props []byte) ([]byte, *message.PropertyView, error) {
	p, err := message.ParseProperties(props)
	if err != nil {
		return nil, nil, err
	}
	if i := b.opt.Rules.Interceptors.Timestamp; i.Enabled {
		now := b.Now()
		i.setHeader(&p, "timestamp_in_ms", now.UnixMilli())
		if i.Overwrite || !p.Has(message.FlagTimestamp) {
			p.Flags |= message.FlagTimestamp
			p.Timestamp = message.Timestamp(now.Unix())
		}
	}
	if i := b.opt.Rules.Interceptors.RoutingNode; i.Enabled {
		i.setHeader(&p, "x-routed-by", b.opt.NodeName)
	}
	props, view := p.Append(nil), new(message.PropertyView)
	return props, view, view.Scan(props)
}

func (i Interceptor) setHeader(p *message.Properties, name string, value any) {
	if _, has := p.Headers.Get(name); has && !i.Overwrite {
		return
	}
	// A table may repeat a name, and a publisher must not be able to keep a forged value that way.
	p.Headers = slices.DeleteFunc(p.Headers, func(f message.Field) bool { return f.Name == name })
	p.Headers = append(p.Headers, message.Field{Name: name, Value: value})
	p.Flags |= message.FlagHeaders
}
