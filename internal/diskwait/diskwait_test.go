package diskwait

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group
		expect := func(takes, waits time.Duration, succeeds bool) {
			t.Helper()
			began := time.Now()
			got, ok := Read(&g, func() bool { time.Sleep(takes); return true })
			if waited := time.Since(began); got != succeeds || ok != succeeds || waited != waits {
				t.Errorf("got %v, %v after %v, want %v after %v", got, ok, waited, succeeds, waits)
			}
		}
		expect(time.Minute, Limit, false)
		expect(0, 0, false)
		time.Sleep(time.Minute)
		expect(Limit/2, Limit/2, true)

		began := time.Now()
		expect(time.Minute, Limit, false)
		if g.Close(); time.Since(began) != time.Minute {
			t.Error("Close did not wait for the read")
		}
		expect(0, 0, false)
	})
}
