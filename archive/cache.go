package archive

import (
	"context"
	"sync"
	"time"

	"github.com/leveretmq/leveret/stream"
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
)

// blockKey is block i of an object.
type blockKey struct {
	object *descriptor
	i      int
}

func (k blockKey) size() int64 { return k.object.Blocks[k.i].Limit - k.object.before(k.i).Limit }
func (k blockKey) cost() int64 { return max(k.size(), minBlockCost) }

// cachedBlock is a block that is being downloaded, or the result.
type cachedBlock struct {
	key  blockKey
	done chan struct{} // closed when chunks and err are set
	// chunks and err are immutable afterwards, so a reader may use them after an eviction.
	chunks []stream.Page
	err    error
	// cache.mu guards the fields below.
	loaded   bool
	finished bool      // a reader has got to its end, or it has failed
	usedAt   time.Time // for a failed block, when it failed
}

func (b *cachedBlock) wait(ctx context.Context) error {
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// cache holds verified blocks of all streams. Downloads count towards its size from their start, and
// continue when their reader gives up. The zero value is ready to use.
type cache struct {
	mu           sync.Mutex // guards the fields below; taken before Node.mu
	blocks       map[blockKey]*cachedBlock
	bytes        int64
	hits, misses uint64
	changed      chan struct{} // closed when the next download ends; nil if no reader waits for that
}

// download returns a block that is cached or being downloaded. It waits only for space in the cache.
func (n *Node) download(ctx context.Context, key blockKey) (*cachedBlock, error) {
	store, err := n.bucket(key.object.Store)
	if err != nil {
		return nil, err
	}
	for c := &n.cache; ; {
		c.mu.Lock()
		b := c.find(key)
		if b != nil {
			c.hits++
		} else if store.downloads < downloadsPerStore && c.makeRoom(key.cost(), true) {
			b = n.startDownload(store, key)
			c.misses++
		} else if c.changed == nil {
			c.changed = make(chan struct{})
		}
		if b != nil && b.err == nil {
			b.usedAt = time.Now()
		}
		changed := c.changed
		c.mu.Unlock()
		if b != nil {
			return b, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// readAhead starts to download a block if that takes nothing from another reader.
func (n *Node) readAhead(key blockKey) {
	store, c := n.buckets[key.object.Store], &n.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if store != nil && c.find(key) == nil && store.downloads < readAheadLimit && key.cost() <= blockBytes &&
		c.makeRoom(key.cost(), false) {
		n.startDownload(store, key)
	}
}

// find returns a block, or nil. A failure stays for minBackoff, so that many readers cause one retry.
func (c *cache) find(key blockKey) *cachedBlock {
	b := c.blocks[key]
	if b != nil && b.err != nil && time.Since(b.usedAt) >= minBackoff {
		c.remove(b)
		return nil
	}
	return b
}

func (c *cache) remove(b *cachedBlock) {
	if c.blocks[b.key] == b {
		delete(c.blocks, b.key)
		c.bytes -= b.key.cost()
	}
}

// makeRoom evicts blocks until cost bytes fit, and reports whether they do. Finished blocks go first, and
// among equals the least recently used. Blocks that readers may still need go only if urgent is set. A
// block that exceeds the cache fits if it is alone.
func (c *cache) makeRoom(cost int64, urgent bool) bool {
	for c.bytes > 0 && c.bytes+cost > CacheBytes {
		var victim *cachedBlock
		for _, b := range c.blocks {
			if b.loaded && (victim == nil || b.finished && !victim.finished ||
				b.finished == victim.finished && b.usedAt.Before(victim.usedAt)) {
				victim = b
			}
		}
		if victim == nil || !urgent && !victim.finished && time.Since(victim.usedAt) < abandonedAfter {
			return false
		}
		c.remove(victim)
	}
	return true
}

// startDownload adds a block to the cache. cache.mu must be held.
func (n *Node) startDownload(store *bucket, key blockKey) *cachedBlock {
	c, b := &n.cache, &cachedBlock{key: key, done: make(chan struct{}), usedAt: time.Now()}
	if c.blocks == nil {
		c.blocks = map[blockKey]*cachedBlock{}
	}
	c.blocks[key] = b
	c.bytes += key.cost()
	store.downloads++
	if !n.spawn(func() {
		chunks, err := store.getBlock(n.ctx, key)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.complete(store, b, chunks, err)
	}) {
		c.complete(store, b, nil, stream.ErrUnavailable)
	}
	return b
}

// complete ends the download of b. c.mu must be held.
func (c *cache) complete(store *bucket, b *cachedBlock, chunks []stream.Page, err error) {
	b.chunks, b.err, b.loaded, b.finished, b.usedAt = chunks, err, true, err != nil, time.Now()
	store.downloads--
	if close(b.done); c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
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

// finish records that a reader has got to the end of b.
func (c *cache) finish(b *cachedBlock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b.finished = true; b.key.cost() > CacheBytes {
		c.remove(b)
	}
}

func (c *cache) stats() (bytes int64, hits, misses uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes, c.hits, c.misses
}
