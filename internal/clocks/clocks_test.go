package clocks

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, stop := time.Now(), make(chan struct{})
		time.AfterFunc(time.Minute, func() { close(stop) })
		if !Sleep(time.Second, stop) || time.Since(began) != time.Second {
			t.Errorf("a sleep of 1s failed, or took %v", time.Since(began))
		}
		if Sleep(time.Hour, stop) || time.Since(began) != time.Minute {
			t.Errorf("a sleep that was stopped at 1m succeeded, or ended at %v", time.Since(began))
		}
		for range 100 {
			if Sleep(0, stop) {
				t.Fatal("a sleep of 0 ignored that it was stopped")
			}
		}
	})
}
