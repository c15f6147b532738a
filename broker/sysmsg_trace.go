package broker

import (
	"bytes"
	"math"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// traceExchange receives a copy of every message that is published or delivered in its virtual host
// while tracing is on (RabbitMQ's firehose). The routing key is "publish.EXCHANGE" or
// "deliver.QUEUE".
const traceExchange = "amq.rabbitmq.trace"

// Tracing reports whether tracing is on for the virtual host. If so, the caller must call
// TraceDeliveries for every delivery.
func (s *Session) Tracing() bool { return s.vhost.tracing.Load() }

// TraceDeliveries traces deliveries to a channel. It copies them, and may be called
// with a queue's mutex held.
func (s *Session) TraceDeliveries(channel uint16, q *queue.Queue, ds []queue.Delivery) {
	for i := range ds {
		d := &ds[i]
		more := message.Field{Name: "redelivered", Value: int32(0)}
		if d.Redelivered {
			more.Value = int32(1)
		}
		s.trace(channel, "deliver."+q.Options().Name, d.Content, s.routingKeys(d.Content), more)
	}
}

// routingKeys returns the routing key of a message and the keys in its CC and BCC headers.
func (s *Session) routingKeys(c queue.Content) []string {
	_, key := message.SplitRoute(c.Route)
	keys := []string{string(key)}
	// The properties were checked when the message was published.
	view, _ := message.ScanProperties(c.Props)
	hidden := hiddenDataOf(&c)
	if hidden.flags&flagIgnoreCC == 0 {
		cc, _ := parseCC(view.Headers)
		keys = append(keys, cc.keys...)
	}
	return append(keys, hidden.keys...)
}

// tracePublish traces a published message that was routed to targets.
func (p *Publisher) tracePublish(c queue.Content, key []byte, extraKeys []string, targets []*queue.Queue) {
	names := make(message.Array, len(targets))
	for i, q := range targets {
		names[i] = q.Options().Name
	}
	p.s.trace(p.channel, "publish."+p.x.def.Name, c, append([]string{string(key)}, extraKeys...),
		message.Field{Name: "routed_queues", Value: names})
}

// trace publishes a copy of a message to the trace exchange.
func (s *Session) trace(channel uint16, key string, c queue.Content, keys []string, more message.Field) {
	from, _ := message.SplitRoute(c.Route)
	if string(from) == traceExchange {
		return // tracing a trace would loop forever
	}
	routing := make(message.Array, len(keys))
	for i, k := range keys {
		routing[i] = k
	}
	headers := message.Table{{Name: "exchange_name", Value: string(from)}, {Name: "routing_keys", Value: routing},
		{Name: "properties", Value: propertiesTable(c.Props)},
		{Name: "node", Value: s.b.opt.NodeName}, {Name: "vhost", Value: s.vhost.name},
		{Name: "connection", Value: s.opt.Name},
		{Name: "channel", Value: int32(channel)}, {Name: "user", Value: s.opt.User.Name()}, more}
	s.b.events.enqueue(systemMessage{vhost: s.vhost.name, exchange: traceExchange, key: key,
		props: message.Properties{Flags: message.FlagHeaders, Headers: headers}, body: bytes.Clone(c.Body)})
}

// propertiesTable returns a message's properties as a table, with RabbitMQ's names.
func propertiesTable(props []byte) message.Table {
	p, err := message.ParseProperties(props)
	if err != nil {
		return nil
	}
	t := message.Table{}
	for _, f := range []struct {
		flag  uint16
		name  string
		value any
	}{
		{message.FlagContentType, "content_type", p.ContentType},
		{message.FlagContentEncoding, "content_encoding", p.ContentEncoding},
		{message.FlagHeaders, "headers", p.Headers}, {message.FlagDeliveryMode, "delivery_mode", int32(p.DeliveryMode)},
		{message.FlagPriority, "priority", int32(p.Priority)},
		{message.FlagCorrelationID, "correlation_id", p.CorrelationID},
		{message.FlagReplyTo, "reply_to", p.ReplyTo}, {message.FlagExpiration, "expiration", p.Expiration},
		{message.FlagMessageID, "message_id", p.MessageID},
		{message.FlagTimestamp, "timestamp", narrowInt(uint64(p.Timestamp))},
		{message.FlagType, "type", p.Type}, {message.FlagUserID, "user_id", p.UserID},
		{message.FlagAppID, "app_id", p.AppID},
		{message.FlagClusterID, "cluster_id", p.ClusterID},
	} {
		if p.Has(f.flag) {
			t = append(t, message.Field{Name: f.name, Value: f.value})
		}
	}
	return t
}

// narrowInt returns n as a 32-bit integer, as RabbitMQ does, or as a 64-bit integer if it does not
// fit.
func narrowInt(n uint64) any {
	if n <= math.MaxInt32 {
		return int32(n)
	}
	return int64(n)
}
