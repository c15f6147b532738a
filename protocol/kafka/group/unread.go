package group

import (
	"context"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// subscriptions returns the topics of the group's members. complete is false if the group may read others too.
func (g *group) subscriptions() (topics map[string]bool, complete bool) {
	topics, complete = map[string]bool{}, len(g.members) >= g.awaited
	for _, m := range g.members {
		for _, p := range m.protocols {
			names := subscribedTopics(g.protocolType, p.Metadata)
			complete = complete && names != nil
			for _, name := range names {
				topics[name] = true
			}
		}
	}
	return topics, complete
}

// DeleteOffsets deletes a group's offsets in partitions, of which it uses Stream and Topic. It keeps and returns the
// streams that the group may still read, or that have a staged offset. It fails with ErrNotFound, or with ErrNotEmpty
// if the members are not consumers.
func (c *Coordinator) DeleteOffsets(ctx context.Context, name string, partitions []Offset) (map[uint64]bool, error) {
	inUse := map[uint64]bool{}
	if err := c.withGroup(name, false, func(g *group) error {
		switch {
		case g == nil:
			return ErrNotFound
		case g.state != Empty && g.protocolType != consumerProtocol:
			return ErrNotEmpty
		}
		var values []stream.Value
		topics, complete := g.subscriptions()
		for _, p := range partitions {
			o, exists := g.offsets[p.Stream]
			if !complete || topics[p.Topic] || topics[o.Topic] || g.unstable[p.Stream].count > 0 {
				inUse[p.Stream] = true
			} else if exists {
				values = append(values, g.deleteOffset(p.Stream))
			}
		}
		c.save(values...)
		return nil
	}); err != nil {
		return nil, err
	}
	return inUse, c.Barrier().Wait(ctx)
}

// markUnread notes since when a stable group has not subscribed to the topics of its offsets. Kafka counts
// from the last commit instead, but then an upgrade, or a short absence of an idle topic's consumer, would make
// offsets overdue immediately. A stream can belong to several topics, so streamsOf resolves each topic. It is called
// without mu.
func (c *Coordinator) markUnread(streamsOf func(topic string) []uint64) {
	topics, _ := c.subscriptions()
	streams := map[string][]uint64{}
	for topic := range topics {
		streams[topic] = streamsOf(topic)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.groups {
		if g.state == Stable && !c.hasEnded() {
			c.save(g.markUnread(streams)...) // the next coordinator repeats whatever is lost
		}
	}
}

func (g *group) markUnread(streams map[string][]uint64) (values []stream.Value) {
	topics, complete := g.subscriptions()
	now, subscribed := time.Now(), map[uint64]bool{}
	for topic := range topics {
		for _, id := range streams[topic] {
			subscribed[id] = true
		}
	}
	for id, o := range g.offsets {
		isRead := !complete || topics[o.Topic] || subscribed[id] || g.unstable[id].count > 0
		if wasRead := o.unreadSince.IsZero(); isRead != wasRead {
			if o.unreadSince = now; isRead {
				o.unreadSince = time.Time{}
			}
			g.setOffset(o)
			values = append(values, o.value(g.name))
		}
	}
	return values
}
