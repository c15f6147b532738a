package stream

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// DefaultScanRate is in bytes per second. It covers a terabyte in three days.
	DefaultScanRate = 4 << 20
	scanInterval    = 24 * time.Hour // from the start of a pass to the start of the next, at least
	scanDelay       = time.Minute    // leaves the disk to a starting node
	scanSaveEvery   = 10 * time.Second
	minScanCost     = 64 << 10 // what a small chunk counts as, so that the rate also limits the number of reads
)

// Bookmark keeps the position of the scan across restarts. Losing it only starts a new pass.
type Bookmark interface {
	Load() []byte
	Save([]byte) error
}

// ScanStats counts the work of the scan since the node started.
type ScanStats struct{ Bytes, Errors, Passes uint64 }

// readState is the part of Stores that concerns reads.
type readState struct {
	extentReaders                     atomic.Int32
	scanBytes, scanErrors, scanPasses atomic.Uint64
}

func (r *readState) scanStats() ScanStats {
	return ScanStats{r.scanBytes.Load(), r.scanErrors.Load(), r.scanPasses.Load()}
}

// scan finds the corruption in messages that nobody reads, or that are sent unverified. Its goroutine owns it.
type scan struct {
	n        *Stores
	rate     int64
	bookmark Bookmark
	scanPosition
	owed    time.Duration // the pause that the reads since the last one call for
	savedAt time.Time
	hasRead bool // a node without segment files writes no bookmark
}

// scanPosition is how far a pass has got. It visits the streams in the order of their IDs.
type scanPosition struct {
	began       int64 // in Unix seconds
	id          uint64
	offset, end uint64 // end is fixed, so that a busy stream cannot keep the pass from the others
	running     bool
}

// StartScan verifies all segment files again and again, at rate bytes per second. stop waits for the goroutine, and
// must be called before the owners of the Stores close.
func (n *Stores) StartScan(rate int64, bookmark Bookmark) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { (&scan{n: n, rate: rate, bookmark: bookmark}).run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

func sleep(ctx context.Context, d time.Duration) (completed bool) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (c *scan) run(ctx context.Context) {
	if !sleep(ctx, scanDelay) {
		return
	}
	_, err := fmt.Sscan(string(c.bookmark.Load()), &c.began, &c.id, &c.offset, &c.end, &c.running)
	if err != nil || c.began > time.Now().Unix() {
		c.scanPosition = scanPosition{}
	}
	for ctx.Err() == nil {
		if !c.running {
			if !sleep(ctx, min(time.Until(time.Unix(c.began, 0).Add(scanInterval)), scanInterval)) {
				return
			}
			c.scanPosition = scanPosition{began: time.Now().Unix(), running: true}
		}
		c.continuePass(ctx)
		c.save()
	}
}

func (c *scan) continuePass(ctx context.Context) {
	c.n.mu.Lock()
	ids := slices.Collect(maps.Keys(c.n.open))
	c.n.mu.Unlock()
	slices.Sort(ids)
	var buf []byte
	for _, id := range ids {
		s := c.n.Find(id)
		if s == nil || id < c.id {
			continue
		}
		if id > c.id || c.end == 0 {
			c.id, c.offset, c.end = id, 0, s.Status().Flushed
		}
		if c.verify(ctx, s, &buf); ctx.Err() != nil {
			return
		}
	}
	c.running = false
	c.n.scanPasses.Add(1)
}

// verify checks the rest of one stream.
func (c *scan) verify(ctx context.Context, s *Store, buf *[]byte) {
	for logged := false; c.offset < c.end && ctx.Err() == nil; {
		next, size, err := s.Verify(c.offset, c.end, true, buf)
		c.offset, c.hasRead = next, true
		if c.n.scanBytes.Add(uint64(size)); err != nil {
			c.n.scanErrors.Add(1)
		}
		if err != nil && !IsCorrupt(err) && !logged { // the owner logs a corruption
			logged = true
			c.n.opt.Logger.Error("the background scan cannot read a stream's segment file; check the disk",
				"vhost", s.name.VHost, "stream", s.name.Stream, "err", err)
		}
		c.owed += time.Duration(max(size, minScanCost)) * time.Second / time.Duration(c.rate)
		if c.owed >= time.Second/4 {
			if time.Since(c.savedAt) >= scanSaveEvery {
				c.save()
			}
			sleep(ctx, c.owed)
			c.owed = 0
		}
	}
}

func (c *scan) save() {
	if c.savedAt = time.Now(); c.hasRead { // after an error, a restart only repeats some work
		_ = c.bookmark.Save(fmt.Appendln(nil, c.began, c.id, c.offset, c.end, c.running))
	}
}
