package txn

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// An ID is first a transaction in Coordinator.byID, with a value of its own. Once it is idle, it moves to a page, and
// is forgotten after Retention, or earlier if its virtual host must give way. An ID that is used again gets a new
// value, which hides its older copy until that is replaced or forgotten.

const (
	// packAfter is how long an ID is idle before it is packed, unless more than maxIdle are. Producers that reuse their
	// IDs therefore never touch a page.
	packAfter = 10 * time.Minute
	maxIdle   = 16_384
	// packStep and dropStep are how many IDs are packed, and how many pages lose IDs, while requests wait.
	packStep = 512
	dropStep = 256
	// tidyInterval is how often IDs are packed and expire. A page is rewritten only for an ID that has been expired for
	// expirySlack.
	tidyInterval = time.Minute
	expirySlack  = time.Hour
	// catchUp is how much faster than real time the horizon may move.
	catchUp = 4

	// valueCost estimates the memory of a value besides its key and data, which the group stream has too.
	valueCost = 700
	// maxCost applies whatever the node's memory, and keeps the values within the limits of package stream.
	maxCost = stream.MaxSpaceBytes
)

func (t *transaction) cost() int64 { return valueCost + 2*int64(len(t.id)) }

func (t *transaction) costOf(p Partition) int64 { return t.cost() + 2*int64(len(p.Topic)) }

func (ps pages) cost() (n int64) {
	for i := range ps {
		n += valueCost + 2*int64(len(ps[i].first)+len(ps[i].data))
	}
	return n
}

// charge counts memory. n may be negative.
func (c *Coordinator) charge(n int64) {
	c.cost += n
	c.opt.Quotas.Add(quota.TransactionalIDs, c.opt.VHost, n)
}

// find returns the state of an ID, or nil. That of a packed ID is a copy, which Coordinator.index adopts.
func (c *Coordinator) find(id string) *transaction {
	if t := c.byID[id]; t != nil {
		return t
	}
	return c.pages.find(id)
}

// takeIdle removes the least recently used ID from memory, and returns it. There must be one.
func (c *Coordinator) takeIdle() *transaction {
	t := c.idle.Remove(c.idle.Front()).(*transaction)
	delete(c.byID, t.id)
	c.charge(-t.cost())
	return t
}

// hasIdle reports whether an ID in memory has been idle for at least d.
func (c *Coordinator) hasIdle(d time.Duration) bool {
	return c.idle.Len() > 0 && time.Since(c.idle.Front().Value.(*transaction).since) >= d
}

// pack moves up to packStep IDs that have been idle for at least d to pages.
func (c *Coordinator) pack(d time.Duration) {
	var all []packedID
	for len(all) < packStep && c.hasIdle(d) {
		all = append(all, c.takeIdle().pack())
	}
	slices.SortFunc(all, func(x, y packedID) int { return strings.Compare(string(x.id), string(y.id)) })
	for len(all) > 0 {
		i, n := c.pages.indexOf(string(all[0].id)), 1
		for n < len(all) && (i+1 >= len(c.pages) || string(all[n].id) < c.pages[i+1].first) {
			n++
		}
		c.rewrite(i, all[:n], math.MinInt64)
		all = all[n:]
	}
}

// rewrite replaces a page, if it exists, as pages.merged does, and removes the values of the added IDs. That is one
// write, so the stored pages never overlap, and no ID is lost.
func (c *Coordinator) rewrite(i int, added []packedID, after int64) {
	old := c.pages[i:min(i+1, len(c.pages))]
	merged := old.merged(added, after)
	var values []stream.Value
	if len(old) > 0 && (len(merged) == 0 || merged[0].first != old[0].first) {
		values = append(values, stream.Value{Key: old[0].key()})
	}
	for _, pg := range merged {
		values = append(values, stream.Value{Key: pg.key(), Data: pg.data})
	}
	for _, p := range added {
		values = append(values, stream.Value{Key: idKey(string(p.id))})
	}
	c.save(values...)
	c.charge(merged.cost() - old.cost())
	c.pages = slices.Replace(c.pages, i, i+len(old), merged...)
}

// drop forgets the packed IDs that were last used at or before a time, in up to dropStep pages that have one from
// at least slack seconds earlier. It reports whether there may be more.
func (c *Coordinator) drop(until, slack int64) bool {
	pages := 0
	for i := len(c.pages) - 1; i >= 0 && pages < dropStep; i-- {
		if c.pages[i].oldest <= until-slack {
			c.rewrite(i, nil, until)
			pages++
		}
	}
	return pages == dropStep
}

// span returns when the oldest and the newest of the packed IDs were used.
func (ps pages) span() (oldest, newest int64) {
	oldest, newest = math.MaxInt64, math.MinInt64
	for i := range ps {
		oldest, newest = min(oldest, ps[i].oldest), max(newest, ps[i].newest)
	}
	return oldest, newest
}

// tidy packs and forgets IDs by their age, and reports whether it has more to do. elapsed is the time since its last
// call.
func (c *Coordinator) tidy(elapsed time.Duration) (more bool) {
	c.horizon = min(c.horizon+int64(catchUp*elapsed/time.Second), time.Now().Add(-Retention).Unix())
	if !c.opt.MixedCluster() && (c.tidying || c.hasIdle(2*packAfter)) { // so that one write of a page adds many IDs
		c.pack(packAfter)
		more = c.hasIdle(packAfter)
	}
	for c.idle.Len() > 0 && c.idle.Front().Value.(*transaction).since.Unix() <= c.horizon && len(c.pages) == 0 {
		c.save(stream.Value{Key: c.takeIdle().key()})
	}
	if len(c.byID) == 0 {
		c.byID = map[string]*transaction{} // a map does not shrink
	}
	if c.gaveWay != 0 && c.gaveWay <= c.horizon {
		c.gaveWay = 0
		c.save(stream.Value{Key: string(kindGaveWay)})
	}
	return c.drop(c.horizon, int64(expirySlack/time.Second)) || more
}

func (c *Coordinator) isOverLimit() bool {
	return c.cost > maxCost || c.opt.Quotas.Excess(quota.TransactionalIDs, c.opt.VHost) > 0
}

// mayGrow reports whether the virtual host is within its limits, or has IDs that can give way.
func (c *Coordinator) mayGrow() bool { return c.idle.Len() > 1 || len(c.pages) > 0 || !c.isOverLimit() }

// makeRoom packs and forgets idle IDs until the virtual host is within its limits. It returns false if the active
// transactions alone exceed them. The caller must not hold an idle transaction.
func (c *Coordinator) makeRoom() bool {
	if c.idle.Len() > maxIdle && !c.opt.MixedCluster() {
		c.pack(0)
	}
	for c.isOverLimit() {
		switch {
		case c.idle.Len() > 0 && !c.opt.MixedCluster() &&
			(int64(c.idle.Len())*valueCost > c.cost/8 || len(c.pages) == 0):
			c.pack(math.MinInt64)
		case len(c.pages) > 0:
			oldest, newest := c.pages.span()
			c.noteGivingWay(oldest)
			c.drop(oldest+max(min(newest, time.Now().Unix())-oldest, 0)/64, 0) // in steps, as each may touch all pages
		case c.idle.Len() > 0:
			t := c.takeIdle()
			c.noteGivingWay(t.since.Unix())
			c.save(stream.Value{Key: t.key()})
		default:
			return false
		}
	}
	return true
}

// noteGivingWay must precede the early removal of IDs, the oldest of which was last used at the given time.
func (c *Coordinator) noteGivingWay(used int64) {
	now := time.Now()
	if c.gaveWay > now.Unix() {
		return
	}
	c.gaveWay = now.Add(time.Hour).Unix() // covers the next hour, which saves writes and warnings
	c.save(stream.Value{Key: string(kindGaveWay), Data: binary.AppendVarint(nil, c.gaveWay)})
	c.opt.Logger.Warn("forgetting the oldest Kafka transactional IDs, because the virtual host has used up its share "+
		"of the memory for them; Flink cannot restore older checkpoints. Reuse IDs, as Flink does with the transaction "+
		"naming strategy POOLING, or add memory", "unused_for", now.Sub(time.Unix(used, 0)).Round(time.Second))
}
