package persistence

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TrySyncInline syncs immediately for a single publisher, but not when several publishers share
// fsyncs.
func TestTrySyncInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, w := open(t, Options{FS: memfs.New()})
		defer l.Close()
		next := uint64(0)
		publish := func() uint64 {
			next++
			return w.publish([]uint64{1, next}, 0, "", 100)
		}
		if l.TrySyncInline(publish()) {
			t.Error("synced inline before the disk was known to be fast")
		}
		await(t, l, publish())
		synctest.Wait() // the committer may still hold roundMu after notifying
		syncs := l.Stats().Syncs
		for range 3 {
			pos := publish()
			if !l.TrySyncInline(pos) || l.Durable() <= pos {
				t.Fatalf("position %d is not durable, %d is", pos, l.Durable())
			}
		}
		if got := l.Stats().Syncs - syncs; got != 3 {
			t.Errorf("%d syncs for three inline syncs", got)
		}
		both := make(durableChan, 2)
		l.work.committer.roundMu.Lock()
		l.Notify(publish(), both)
		l.Notify(publish(), both)
		l.work.committer.roundMu.Unlock()
		<-both
		<-both
		synctest.Wait()
		if l.TrySyncInline(publish()) {
			t.Error("synced inline although the last sync had two waiters")
		}
	})
}

// An error in TrySyncInline fails the log, and OnError is called once.
func TestTrySyncInlineErrorFailsLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		var reported []error
		l, w := open(t, Options{FS: fs, OnError: func(err error) { reported = append(reported, err) }})
		await(t, l, w.publish([]uint64{1, 1}, 0, "", 100))
		synctest.Wait()
		failOnce(fs, "sync")
		if l.TrySyncInline(w.publish([]uint64{1, 2}, 0, "", 100)) {
			t.Error("durable in spite of the error")
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if !errors.Is(l.Err(), syscall.EIO) || len(reported) != 1 {
			t.Errorf("Err is %v, OnError was called with %v", l.Err(), reported)
		}
		l.Close()
	})
}
