package streamproto

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// Describe implements frontend.Handler.
func (c *conn) Describe(v *frontend.ConnectionView) {
	c.mu.Lock()
	tuned, publishers, subscriptions := c.tuned, maps.Clone(c.publishers), maps.Clone(c.subscriptions)
	c.mu.Unlock()
	v.Mechanism, v.Properties = c.peer.mechanism, tableOf(c.peer.properties)
	v.FrameMax, v.Heartbeat = tuned.frameMax, tuned.heartbeat
	if c.blocked.Load() {
		v.State = "blocked"
	}
	v.Stream = &frontend.StreamClientsView{}
	for _, id := range slices.Sorted(maps.Keys(publishers)) {
		v.Stream.Publishers = append(v.Stream.Publishers, publishers[id].view())
	}
	for _, id := range slices.Sorted(maps.Keys(subscriptions)) {
		v.Stream.Consumers = append(v.Stream.Consumers, subscriptions[id].view())
	}
}

// Channels implements frontend.Handler.
func (c *conn) Channels(v *frontend.ConnectionView) []*frontend.ChannelView {
	return []*frontend.ChannelView{v.Stream.Channel(v)}
}

// CancelConsumer implements frontend.Handler. It concerns only the consumers of channels.
func (c *conn) CancelConsumer(uint16, string, string) bool { return false }

// tableOf converts properties. A repeated key keeps its last value, as in wire.Properties.Get.
func tableOf(properties wire.Properties) (t message.Table) {
	index := make(map[string]int, len(properties))
	for _, p := range properties {
		if i, repeated := index[p.Key]; repeated {
			t[i].Value = p.Value
			continue
		}
		index[p.Key] = len(t)
		t = append(t, message.Field{Name: p.Key, Value: p.Value})
	}
	return t
}

func (p *publisher) view() frontend.StreamPublisherView {
	// The results are read first, so that they never exceed the published messages.
	v := frontend.StreamPublisherView{ID: p.id, Stream: p.handle.name, Reference: p.reference,
		Confirmed: p.confirmed.Load(), Errored: p.errored.Load()}
	v.Published = p.published.Load()
	return v
}

func (s *subscription) view() frontend.StreamConsumerView {
	started, next := s.started.Load(), s.next.Load()
	v := frontend.StreamConsumerView{
		ID: s.id, Stream: s.handle.name, Properties: tableOf(s.properties), Credits: int(s.credit.Load()),
		Consumed: s.consumed.Load(), Offset: next, Active: s.active.Load(), ActivityStatus: "up", Group: s.group,
	}
	if started && next > 0 {
		v.Offset--
	}
	lag, isLocal := s.handle.stream.LocalLag(next)
	if jumps := s.knownJumps.Load(); !isLocal && jumps != nil {
		lag = jumps.Messages(next, s.knownEnd.Load())
	}
	if v.Active {
		v.Lag = lag
	}
	if s.group != "" {
		if v.ActivityStatus = "waiting"; v.Active {
			v.ActivityStatus = "single_active"
		}
	}
	return v
}
