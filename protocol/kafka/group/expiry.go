package group

import (
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// A group without an offset starts where auto.offset.reset says, by default at the end. Deleting an offset whose record
// is retained would therefore make a paused group skip records. An offset that has been unused for Retention is only
// overdue: it is deleted once retention has passed it, or if its group must make room for another.

// isOverdue reports whether the whole group has been unused until its expiry.
func (g *group) isOverdue(now time.Time) bool {
	return g.state == Empty && len(g.pending) == 0 && len(g.unstable) == 0 && !now.Before(g.expiry())
}

// isOffsetOverdue reports whether the group has not used o for Retention.
func (g *group) isOffsetOverdue(o Offset, now time.Time) bool {
	return g.isOverdue(now) || g.state == Stable && !o.unreadSince.IsZero() && now.Sub(o.unreadSince) >= Retention &&
		g.unstable[o.Stream].count == 0
}

// overdueStreams returns the IDs of the streams in which a group has an overdue offset, in no fixed order.
func (c *Coordinator) overdueStreams() []uint64 {
	ids, now := map[uint64]bool{}, time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.groups {
		for id, o := range g.offsets {
			if g.isOffsetOverdue(o, now) {
				ids[id] = true
			}
		}
	}
	return slices.Collect(maps.Keys(ids))
}

// expire deletes the overdue offsets that are before the oldest retained offset of their stream, which starts has by
// stream ID. It does not wait for the store, because the next coordinator repeats whatever is lost.
func (c *Coordinator) expire(starts map[uint64]int64) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(starts) == 0 || c.hasEnded() {
		return
	}
	for _, g := range c.groups {
		var values []stream.Value
		for id, o := range g.offsets {
			if start, known := starts[id]; known && o.Offset < start && g.isOffsetOverdue(o, now) {
				values = append(values, g.deleteOffset(id))
			}
		}
		if len(values) > 0 {
			c.opt.Logger.Info("deleting offsets that a Kafka consumer group has not used for 7 days, "+
				"because retention has removed their records", "group", g.name, "offsets", len(values))
			c.save(values...)
			g.advance()
		}
	}
}

// makeRoom deletes overdue groups other than except, the longest unused first, until fits returns true. It returns the
// last result of fits. mu must be held.
func (c *Coordinator) makeRoom(except *group, fits func() bool) bool {
	for now := time.Now(); !fits(); {
		var oldest *group
		for _, g := range c.groups {
			if g != except && g.isOverdue(now) && (oldest == nil || g.idleSince.Before(oldest.idleSince)) {
				oldest = g
			}
		}
		if oldest == nil {
			return false
		}
		c.opt.Logger.Warn("deleting the offsets of the longest unused Kafka consumer group, because its virtual host "+
			"has reached a limit; delete the groups that you no longer need", "group", oldest.name,
			"unused_since", oldest.idleSince)
		c.remove(oldest)
	}
	return true
}
