package queue

import (
	"cmp"
	"slices"
	"time"
)

// A queue with x-message-deduplication drops a message if it already contains one with the same
// key. With x-cache-size or x-cache-ttl, it instead remembers keys in a window that is limited by
// count or by age, even after their messages are removed. The publisher of a duplicate receives a
// normal confirm.

// Deduplication holds the message-deduplication settings. If both Size and TTL are 0, a key is
// remembered only while its message is in the queue.
type Deduplication struct {
	Enabled bool
	// scope is the fingerprint of Header if a policy has chosen it, and is then part of each key. The policy can change
	// while keys are remembered, and an equal value in another header is no duplicate.
	scope  uint32
	Header string        // key header; "" means x-deduplication-header, "message-id" that property
	Size   int64         // x-cache-size, the number of keys to remember; 0 means no limit
	TTL    time.Duration // x-cache-ttl, how long to remember a key; 0 means no limit
}

// The policy keys for Header and TTL. Released nodes know them only as arguments.
const (
	DedupHeaderKey = "deduplication-header"
	DedupTTLKey    = "cache-ttl"
)

// mayDropMore reports whether d can drop a message that old accepts.
func (d Deduplication) mayDropMore(old Deduplication) bool {
	if d.TTL > 0 && d.TTL < old.TTL {
		d.TTL = old.TTL
	}
	return d.Enabled && d != old
}

// dedupCache holds the deduplication keys of a queue. If size or ttl is set, keys stay in a window
// for as long as those limits allow. Otherwise a key is removed with its message.
type dedupCache struct {
	size, ttl int64              // x-cache-size, and x-cache-ttl in nanoseconds; 0 if not set
	seen      map[string]keyInfo // the remembered keys
	keys      map[uint64]string  // keys of the messages in the queue, by sequence number
	window    deque[windowKey]   // the remembered keys, oldest first; used only with a window
	// shared has all messages of each key that several messages in the queue have; used only without a window.
	shared map[string]map[uint64]bool
	// isLarge is set once keys has had maxIdleKeys entries.
	isLarge bool
}

// maxIdleKeys is the size from which an emptied map is replaced, because a map never shrinks.
const maxIdleKeys = 4096

// keyInfo describes the newest message with a given key.
type keyInfo struct {
	seq uint64
	at  int64 // publish time
}

// windowKey is one entry of the deduplication window.
type windowKey struct {
	key string
	seq uint64
	at  int64
}

// configureDedup turns deduplication on or off and sets its limits. The keys of messages published
// while it was off are unknown. Earlier keys are kept, because recovery finds them in the log.
func (s *state) configureDedup(d *Deduplication) {
	switch {
	case d == nil:
		if s.dedup != nil && len(s.dedup.keys)+s.dedup.window.n == 0 {
			s.dedup = nil
		}
		return
	case s.dedup == nil:
		s.dedup = &dedupCache{seen: map[string]keyInfo{}, keys: map[uint64]string{},
			shared: map[string]map[uint64]bool{}}
	}
	s.dedup.setLimits(d)
}

// setLimits applies the size and the TTL. A policy can thereby open or close the window, and the keys of the queued
// messages are kept in both cases. Keys that enter a window here get no key records until recovery or Convert.
func (d *dedupCache) setLimits(to *Deduplication) {
	hadWindow, seen := d.hasWindow(), d.seen
	if d.size, d.ttl = to.Size, int64(to.TTL); d.hasWindow() == hadWindow {
		return
	}
	d.window, d.seen, d.shared = deque[windowKey]{}, map[string]keyInfo{}, map[string]map[uint64]bool{}
	queued := make([]uint64, 0, len(d.keys))
	for seq := range d.keys {
		queued = append(queued, seq)
	}
	slices.Sort(queued)
	for _, seq := range queued {
		newest, known := seen[d.keys[seq]]
		if !known { // it has left the window, and must not enter a later one
			newest.at = -int64(maxTTL * time.Millisecond)
		}
		d.add(seq, d.keys[seq], newest.at)
	}
}

// recoverKeys rebuilds the window after all messages have been restored.
func (s *state) recoverKeys(now int64) {
	if s.dedup != nil && s.dedup.hasWindow() {
		s.dedup.sortWindow()
		s.dedup.evict(now)
	}
	s.configureDedup(s.config.Dedup)
}

// isDuplicate reports whether the message in c is a duplicate, and sets fx accordingly.
func (s *state) isDuplicate(c *command, fx *effects) bool {
	if s.dedup != nil && !c.Key.Republished {
		fx.Seq, fx.Duplicate = s.findOriginal(c.Key.Value, c.Now)
		if !fx.Duplicate && c.Key.Other != "" {
			fx.Seq, fx.Duplicate = s.findOriginal(c.Key.Other, c.Now)
		}
		fx.Refused = fx.Duplicate
	}
	return fx.Duplicate
}

// findOriginal returns a message that makes a new one with the same key a duplicate.
func (s *state) findOriginal(key string, now int64) (seq uint64, found bool) {
	seq, found = s.dedup.lookup(key, now)
	if !found || s.dedup.hasWindow() || s.isDeliverable(seq, now) {
		return seq, found
	}
	seq = 0
	for other := range s.dedup.shared[key] {
		if other > seq && s.isDeliverable(other, now) {
			seq = other
		}
	}
	return seq, seq != 0
}

// isDeliverable reports whether a message is on its way to a consumer. Without a window, only such a message justifies
// the confirm of its duplicate.
func (s *state) isDeliverable(seq uint64, now int64) bool {
	e := s.index.entry(seq)
	if e == nil || e.meta&(statusMask|metaDelayed) == statusLeaving || s.mayBeCancelled(seq) {
		return false
	}
	return e.meta&statusMask == statusUnacked || s.index.deadline(seq, e) > now
}

func (d *dedupCache) hasWindow() bool { return d.size > 0 || d.ttl > 0 }

// lookup reports whether key is remembered and, if so, returns the sequence number of its message.
func (d *dedupCache) lookup(key string, now int64) (first uint64, found bool) {
	f, found := d.seen[key]
	if found && d.ttl > 0 && f.at+d.ttl <= now {
		return 0, false
	}
	return f.seq, found
}

// add remembers the key of a new message.
func (d *dedupCache) add(seq uint64, key string, at int64) {
	d.keys[seq] = key
	old, known := d.seen[key]
	d.seen[key] = keyInfo{seq, at}
	if !d.hasWindow() {
		if all := d.shared[key]; all != nil {
			all[seq] = true
		} else if known && d.keys[old.seq] == key {
			d.shared[key] = map[uint64]bool{old.seq: true, seq: true}
		}
		return
	}
	d.window.push(windowKey{key, seq, at})
	d.evict(at)
}

// addOutsideWindow gives a message a key that counts only if a policy removes the window. Its logged time is 0.
func (d *dedupCache) addOutsideWindow(seq uint64, key string) { d.keys[seq] = key }

// evict removes the keys that exceed the window's size or age limit.
func (d *dedupCache) evict(now int64) {
	for d.window.n > 0 {
		f := d.window.front()
		if !(d.size > 0 && int64(d.window.n) > d.size) && !(d.ttl > 0 && f.at+d.ttl <= now) {
			return
		}
		if d.seen[f.key].seq == f.seq { // otherwise a newer message has the same key
			delete(d.seen, f.key)
		}
		d.window.pop()
	}
}

// sweepDelay is how long an expired key may wait for a publish to evict it. It lets one tick evict many keys.
const sweepDelay = int64(10 * time.Second)

// deadline returns when sweep is due, or noDeadline. d may be nil.
func (d *dedupCache) deadline() int64 {
	if d == nil || d.ttl == 0 || d.window.n == 0 {
		return noDeadline
	}
	return d.window.front().at + d.ttl + sweepDelay
}

// sweep frees expired keys while nothing is published, as during an alarm that the keys themselves have caused.
func (d *dedupCache) sweep(now int64) {
	if d.evict(now); d.window.n == 0 {
		d.seen = map[string]keyInfo{} // a map never shrinks
	}
}

// restore is add for recovery. Messages may arrive in any order, because the log moves old records
// to its end, so the window is unsorted until sortWindow is called.
func (d *dedupCache) restore(seq uint64, key string, at int64) {
	if !d.hasWindow() {
		d.add(seq, key, at)
		return
	}
	d.keys[seq] = key
	d.restoreWindowKey(seq, key, at)
}

// restoreWindowKey restores a key whose message may already have been removed.
func (d *dedupCache) restoreWindowKey(seq uint64, key string, at int64) {
	d.window.push(windowKey{key, seq, at})
	if d.size > 0 && int64(d.window.n) > 2*d.size+maxIdleRingSize {
		d.sortWindow()
	}
}

// sortWindow sorts the window by sequence number, enforces the size limit and rebuilds seen.
func (d *dedupCache) sortWindow() {
	all := make([]windowKey, d.window.n)
	for i := range all {
		all[i] = *d.window.at(i)
	}
	slices.SortFunc(all, func(x, y windowKey) int { return cmp.Compare(x.seq, y.seq) })
	// A key can be restored twice: from its message and from its own record.
	all = slices.CompactFunc(all, func(x, y windowKey) bool { return x.seq == y.seq })
	if n := len(all); d.size > 0 && int64(n) > d.size {
		all = all[n-int(d.size):]
	}
	d.window, d.seen = deque[windowKey]{}, map[string]keyInfo{}
	for _, s := range all {
		d.window.push(s)
		d.seen[s.key] = keyInfo{seq: s.seq, at: s.at}
	}
}

// forget is called when a message is removed. Without a window, it also forgets the message's key.
func (d *dedupCache) forget(seq uint64) {
	key, ok := d.keys[seq]
	if !ok {
		return
	}
	d.isLarge = d.isLarge || len(d.keys) >= maxIdleKeys
	if delete(d.keys, seq); d.isLarge && len(d.keys) == 0 {
		if d.keys, d.shared, d.isLarge = map[uint64]string{}, map[string]map[uint64]bool{}, false; !d.hasWindow() {
			d.seen = map[string]keyInfo{}
		}
	}
	if delete(d.shared[key], seq); len(d.shared[key]) > 0 {
		return
	}
	if delete(d.shared, key); !d.hasWindow() {
		delete(d.seen, key)
	}
}

// key returns the deduplication key of a queued message, or "" if it has none.
func (s *state) key(seq uint64) string {
	if s.dedup == nil {
		return ""
	}
	return s.dedup.keys[seq]
}

// firstKeySeq returns the sequence number of the oldest key in the window, or the maximum uint64 if
// the window is empty.
func (s *state) firstKeySeq() uint64 {
	if s.dedup == nil || !s.dedup.hasWindow() || s.dedup.window.n == 0 {
		return ^uint64(0)
	}
	return s.dedup.window.front().seq
}
