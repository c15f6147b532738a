package stream

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

const (
	// DefaultScanRate is in bytes per second. It covers a terabyte in three days.
	DefaultScanRate  = 4 << 20
	scanInterval     = 24 * time.Hour // from the start of a pass to the start of the next, at least
	scanDelay        = time.Minute    // leaves the disk to a starting node
	scanSaveInterval = 10 * time.Second
	minScanCost      = 64 << 10 // what a small chunk counts as, so that the rate also limits the number of reads
	// maxScanFindings limits the reads with which a restarted scan begins.
	maxScanFindings = 64
	// MaxBookmarkBytes has room for the position and for maxScanFindings.
	MaxBookmarkBytes = 4096
)

// Bookmark keeps the position and the findings of the scan across restarts. Losing it only starts a new pass.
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

// scan finds the corruption in messages that are never read, or are sent unverified. Its goroutine owns it.
type scan struct {
	n        *Stores
	rate     int64
	bookmark Bookmark
	scanPosition
	findings []scanFinding // oldest first; one for each stream
	owed     time.Duration // the pause that the reads since the last one call for
	savedAt  time.Time
	hasRead  bool // a node without segment files writes no bookmark
}

// scanPosition is how far a pass has got. It visits the streams in the order of their IDs.
type scanPosition struct {
	began       int64 // in Unix seconds
	id          uint64
	offset, end uint64 // end is fixed, so that a busy stream cannot keep the pass from the others
	running     bool
}

// scanFinding is the last corrupt offset that the scan has found in a stream. Retention removes that offset last.
type scanFinding struct{ id, offset uint64 }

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

func (c *scan) run(ctx context.Context) {
	if !clocks.Sleep(scanDelay, ctx.Done()) {
		return
	}
	c.load()
	c.recheck(ctx)
	for ctx.Err() == nil {
		if !c.running {
			if !clocks.Sleep(min(time.Until(time.Unix(c.began, 0).Add(scanInterval)), scanInterval), ctx.Done()) {
				return
			}
			c.scanPosition = scanPosition{began: time.Now().Unix(), running: true}
		}
		c.continuePass(ctx)
		c.save()
	}
}

// recheck verifies the findings from before a restart, which the Stores and their owners have forgotten. It leaves the
// position alone, so that a corruption that cannot be repaired does not keep the scan from the other files.
func (c *scan) recheck(ctx context.Context) {
	var buf []byte
	c.findings = slices.DeleteFunc(c.findings, func(f scanFinding) bool {
		s := c.n.Find(f.id)
		if s == nil || ctx.Err() != nil {
			return s == nil
		}
		_, _, err := s.Verify(f.offset, f.offset+1, true, &buf)
		if err != nil {
			c.n.scanErrors.Add(1)
		}
		return err == nil
	})
}

func (c *scan) remember(f scanFinding) {
	all := append(slices.DeleteFunc(c.findings, func(old scanFinding) bool { return old.id == f.id }), f)
	c.findings = all[max(len(all)-maxScanFindings, 0):]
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
		if IsCorrupt(err) { // the owner logs it
			c.remember(scanFinding{c.id, next - 1})
		} else if err != nil && !logged {
			logged = true
			c.n.opt.Logger.Error("the background scan cannot read a stream's segment file; check the disk",
				"vhost", s.name.VHost, "stream", s.name.Stream, "err", err)
		}
		c.owed += time.Duration(max(size, minScanCost)) * time.Second / time.Duration(c.rate)
		if c.owed >= time.Second/4 {
			if time.Since(c.savedAt) >= scanSaveInterval {
				c.save()
			}
			clocks.Sleep(c.owed, ctx.Done())
			c.owed = 0
		}
	}
}

func (c *scan) load() {
	r := bytes.NewReader(c.bookmark.Load())
	_, err := fmt.Fscan(r, &c.began, &c.id, &c.offset, &c.end, &c.running)
	if err != nil || c.began > time.Now().Unix() {
		c.scanPosition = scanPosition{}
	}
	c.hasRead = err == nil // an existing bookmark must record the end of its pass
	for err == nil {
		var f scanFinding
		if _, err = fmt.Fscan(r, &f.id, &f.offset); err == nil {
			c.remember(f)
		}
	}
}

func (c *scan) save() {
	if c.savedAt = time.Now(); c.hasRead { // after an error, a restart only repeats some work
		data := fmt.Appendln(nil, c.began, c.id, c.offset, c.end, c.running)
		for _, f := range c.findings {
			data = fmt.Appendln(data, f.id, f.offset)
		}
		_ = c.bookmark.Save(data)
	}
}
