package program

import (
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/sysmem"
)

// A node whose publishers are blocked allocates almost nothing. Go would therefore not collect what consumers, purges
// and timers free, and the memory alarm would outlast its cause by minutes.
const (
	minReclaimPause = 2 * time.Second
	reclaimPauses   = 10 // a pause is at least this many times as long as the last collection
)

// reclaimer collects garbage and returns it to the operating system while memory use exceeds the watermark.
type reclaimer struct {
	used    func() int64
	collect func()

	watermark atomic.Int64 // 0 means none
	running   atomic.Bool
}

var alarmReclaimer = reclaimer{used: sysmem.Used, collect: debug.FreeOSMemory}

var watchForAlarm = sync.OnceFunc(func() { afterEachCollection(&alarmReclaimer) })

// afterEachCollection needs no timer, so an idle node does not wake up for it.
func afterEachCollection(r *reclaimer) {
	r.check()
	runtime.AddCleanup(new(*byte), afterEachCollection, r)
}

func (r *reclaimer) isOver() bool {
	limit := r.watermark.Load()
	return limit > 0 && r.used() > limit
}

// check starts to reclaim memory if that is necessary.
func (r *reclaimer) check() {
	if !r.isOver() || r.running.Swap(true) {
		return
	}
	go func() { // exits once memory use is below the watermark
		defer r.running.Store(false)
		for time.Sleep(minReclaimPause); r.isOver(); {
			start := time.Now()
			r.collect()
			time.Sleep(max(minReclaimPause, reclaimPauses*time.Since(start)))
		}
	}()
}
