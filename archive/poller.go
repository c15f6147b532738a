package archive

import (
	"context"
	"time"
)

// Poller is a reader that takes pages from whichever of its streams has some, as a Kafka consumer does. If each
// stream took turns in the cache, they would evict each other's unread blocks. A Poller's downloads therefore wait
// for free space, unless it has waited for a whole turn without getting a page.
//
// A Poller makes one read at a time, and calls Consumed or Postpone before the next.
type Poller struct {
	ctx    context.Context
	waited time.Duration // since its last page or eviction; guarded by cache.mu
	finish func()        // releases the block that the last page has ended, or is nil
}

type pollerKey struct{}

// NewPoller returns a Poller whose reads end with ctx.
func NewPoller(ctx context.Context) *Poller {
	p := &Poller{}
	p.ctx = context.WithValue(ctx, pollerKey{}, p)
	return p
}

// Context returns the context from which those of the Poller's reads must derive.
func (p *Poller) Context() context.Context { return p.ctx }

// Consumed reports that the last page will not be read again.
func (p *Poller) Consumed() {
	if p.finish != nil {
		p.finish()
		p.finish = nil
	}
}

// Postpone reports that the last page, unless it was consumed, will be read again.
func (p *Poller) Postpone() { p.finish = nil }

// isUrgent reports whether a download for p may evict an unread block. p is nil for a reader of one stream.
func (p *Poller) isUrgent() bool { return p == nil || p.waited >= turnTime }
