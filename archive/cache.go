package archive

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// downloadsPerStore limits the downloads that run at the same time, so that a store that does not
	// respond takes at most half of the cache. Read-ahead leaves two of them to waiting readers.
	downloadsPerStore = 8
	readAheadLimit    = downloadsPerStore - 2
	// minBlockCost bounds the number of cached blocks.
	minBlockCost = 64 << 10
	// abandonedAfter is when an unused block may give way to read-ahead, although no reader has finished it.
	abandonedAfter = 10 * time.Second
	// ownAbandonedAfter replaces it among the blocks of one Poller, which may be slow but has not left.
	ownAbandonedAfter = time.Minute
	// turnTime is how long a reader has for its block before that may give way to another reader's. Without
	// it, more readers than blocks would evict each other's blocks as fast as the store delivers them.
	turnTime = time.Second
)

// blockKey is block i of an object.
type blockKey struct {
	object *descriptor
	i      int
}

func (k blockKey) size() int64 { return k.object.Blocks[k.i].Limit - k.object.before(k.i).Limit }
func (k blockKey) cost() int64 { return max(k.size(), minBlockCost) }

// cachedBlock is a block that is queued or being downloaded, or the result.
type cachedBlock struct {
	key   blockKey
	store *bucket
	done  chan struct{} // closed when chunks and err are set
	// chunks and err are immutable afterwards, so a reader may use them after an eviction.
	chunks []stream.Page
	err    error
	// cache.mu guards the fields below.
	loadedAt time.Time // zero until done is closed
	usedAt   time.Time
	poller   *Poller // the reader for which it is cached, if that is one
	waiters  int     // the calls of wait that have not returned
	wanted   bool    // a reader has asked for it, so it is not only read-ahead
	finished bool    // a reader has got to its end, or it has failed
}

// cache holds verified blocks of all streams. Downloads count towards its size from their start, and
// continue when their reader gives up. The zero value is ready to use.
type cache struct {
	mu     sync.Mutex // guards the fields below; taken before Node.mu
	blocks map[blockKey]*cachedBlock
	// queue has the blocks that wait for space or for their store, oldest first. A block keeps its position
	// between the attempts of a reader that waits only briefly.
	queue []*cachedBlock
	// retry calls startQueued while the queue waits for the end of a turn. After Node.Close it can only fail
	// the queued blocks, so Close need not wait for it.
	retry        *time.Timer
	bytes        int64
	hits, misses uint64
}

// download returns a block without waiting for it.
func (n *Node) download(key blockKey, p *Poller) (*cachedBlock, error) {
	store, err := n.bucket(key.object.Store)
	if err != nil {
		return nil, err
	}
	c := &n.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.find(key); b != nil {
		c.hits++
		b.wanted, b.usedAt = true, time.Now()
		if p == nil {
			b.poller = nil
		} else if !b.loadedAt.IsZero() && b.err == nil { // a search or an earlier reader may have finished it
			b.poller, b.finished = p, false
		}
		return b, nil
	}
	c.misses++
	b := c.add(store, key, p)
	b.wanted, c.queue = true, append(c.queue, b)
	n.startQueued()
	return b, nil
}

// wait returns the result of b's download. If that is known, it does not matter whether ctx has ended.
func (c *cache) wait(ctx context.Context, b *cachedBlock, p *Poller) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b.loadedAt.IsZero() {
		began := time.Now()
		b.waiters++
		c.mu.Unlock()
		select {
		case <-b.done:
		case <-ctx.Done():
		}
		c.mu.Lock()
		if b.waiters, b.usedAt = b.waiters-1, time.Now(); p != nil {
			p.waited += b.usedAt.Sub(began)
		}
	}
	if b.loadedAt.IsZero() {
		return ctx.Err()
	}
	if p != nil && b.err == nil {
		p.waited = 0
	}
	return b.err
}

// startQueued starts the queued downloads that can start, and drops those whose readers have left. cache.mu
// must be held.
func (n *Node) startQueued() {
	c, isFull, isFullForUrgent := &n.cache, false, false
	c.queue = slices.DeleteFunc(c.queue, func(b *cachedBlock) bool {
		if b.waiters == 0 && time.Since(b.usedAt) > abandonedAfter {
			delete(c.blocks, b.key)
			return true
		}
		urgent := b.poller.isUrgent()
		if isFullForUrgent || isFull && !urgent || b.store.downloads >= downloadsPerStore {
			return false
		}
		if !c.makeRoom(b.key.cost(), b.poller, urgent) {
			isFull, isFullForUrgent = true, urgent
			return false
		}
		if n.startDownload(b); urgent && b.poller != nil {
			b.poller.waited = 0
		}
		return true
	})
	if isFull && c.retry == nil {
		c.retry = time.AfterFunc(turnTime/10, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.retry = nil
			n.startQueued()
		})
	}
}

// readAhead starts to download a block if that takes nothing from another reader.
func (n *Node) readAhead(key blockKey, p *Poller) {
	store, c := n.buckets[key.object.Store], &n.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if store != nil && c.find(key) == nil && store.downloads < readAheadLimit && key.cost() <= blockBytes &&
		c.retry == nil && c.makeRoom(key.cost(), p, false) {
		n.startDownload(c.add(store, key, p))
	}
}

// add adds a block, which the caller must queue or download.
func (c *cache) add(store *bucket, key blockKey, p *Poller) *cachedBlock {
	if c.blocks == nil {
		c.blocks = map[blockKey]*cachedBlock{}
	}
	c.blocks[key] = &cachedBlock{key: key, store: store, poller: p, done: make(chan struct{}), usedAt: time.Now()}
	return c.blocks[key]
}

// find returns a block, or nil. A failure stays for minBackoff, so that many readers cause one retry.
func (c *cache) find(key blockKey) *cachedBlock {
	b := c.blocks[key]
	if b != nil && b.err != nil && time.Since(b.loadedAt) >= minBackoff {
		c.remove(b)
		return nil
	}
	return b
}

// remove evicts a loaded block.
func (c *cache) remove(b *cachedBlock) {
	if c.blocks[b.key] == b {
		delete(c.blocks, b.key)
		c.bytes -= b.key.cost()
	}
}

// makeRoom evicts blocks until cost bytes fit, and reports whether they do. Finished blocks go first, and
// among equals the least recently used. Blocks that readers may still need go only if urgent is set, and
// only after their turn. A block that exceeds the cache fits if it is alone.
func (c *cache) makeRoom(cost int64, p *Poller, urgent bool) bool {
	for now := time.Now(); c.bytes > 0 && c.bytes+cost > CacheBytes; {
		var victim *cachedBlock
		for _, b := range c.blocks {
			if b.loadedAt.IsZero() || b.wanted && !b.finished && now.Sub(b.loadedAt) < turnTime ||
				!urgent && !b.finished && !b.isAbandoned(now, p) {
				continue
			}
			if victim == nil || b.finished && !victim.finished ||
				b.finished == victim.finished && b.usedAt.Before(victim.usedAt) {
				victim = b
			}
		}
		if victim == nil {
			return false
		}
		c.remove(victim)
	}
	return true
}

// isAbandoned reports whether b has been unused for long enough to give way to any download for p, which may be nil.
func (b *cachedBlock) isAbandoned(now time.Time, p *Poller) bool {
	if p != nil && p == b.poller {
		return now.Sub(b.usedAt) >= ownAbandonedAfter
	}
	return now.Sub(b.usedAt) >= abandonedAfter
}

// startDownload downloads a block for which the cache has room. cache.mu must be held.
func (n *Node) startDownload(b *cachedBlock) {
	c := &n.cache
	c.bytes += b.key.cost()
	b.store.downloads++
	if !n.spawn(func() {
		chunks, err := b.store.getBlock(n.ctx, b.key)
		c.mu.Lock()
		defer c.mu.Unlock()
		b.complete(chunks, err)
		n.startQueued()
	}) {
		b.complete(nil, stream.ErrUnavailable)
	}
}

// complete ends the download of b. cache.mu must be held.
func (b *cachedBlock) complete(chunks []stream.Page, err error) {
	b.chunks, b.err, b.finished, b.loadedAt, b.usedAt = chunks, err, err != nil, time.Now(), time.Now()
	b.store.downloads--
	close(b.done)
}

// getBlock downloads and verifies a block.
func (b *bucket) getBlock(ctx context.Context, key blockKey) (chunks []stream.Page, err error) {
	d, data := key.object, make([]byte, key.size())
	err = b.request(ctx, OpRead, transferTimeout(len(data)), func(ctx context.Context) (err error) {
		if err = b.store.Get(ctx, d.Key, d.before(key.i).Limit, data); err == nil {
			chunks, err = d.parseBlock(key.i, data)
		}
		return err
	}, func(s *StoreStats) { s.DownloadedBytes += uint64(len(data)) })
	return chunks, err
}

// finish records that a reader needs b no longer.
func (n *Node) finish(b *cachedBlock) {
	c := &n.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if b.finished = true; b.key.cost() > CacheBytes {
		c.remove(b)
	}
	n.startQueued()
}

func (c *cache) stats() (bytes int64, hits, misses uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes, c.hits, c.misses
}
