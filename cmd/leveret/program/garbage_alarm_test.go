package program

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestFreedMemoryIsCollectedDuringAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var live, used, collections atomic.Int64
		r := reclaimer{used: used.Load, collect: func() {
			time.Sleep(time.Second)
			used.Store(live.Load())
			collections.Add(1)
		}}
		r.watermark.Store(100)
		live.Store(200)
		used.Store(200)
		r.check()
		r.check()
		if time.Sleep(110 * time.Second); collections.Load() != 10 {
			t.Errorf("%d collections of a second each in 110 s", collections.Load())
		}
		live.Store(50)
		if time.Sleep(25 * time.Second); r.isOver() || r.running.Load() {
			t.Errorf("%d bytes are used", used.Load())
		}
	})
}
