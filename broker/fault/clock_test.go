package fault

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestAdvanceFiresTimersInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, start := NewClock(), time.Now()
		fired := make(chan time.Duration, 10)
		note := func() { fired <- c.Now().Sub(start) }
		c.AfterFunc(3*time.Hour, note)
		c.AfterFunc(25*time.Hour, note)
		c.AfterFunc(time.Minute, note)()
		var background sync.WaitGroup // its timer must not be overtaken
		c.AfterFunc(time.Hour, func() {
			note()
			background.Go(func() { c.AfterFunc(time.Hour, note) })
		})
		if err := c.Advance(t.Context(), 24*time.Hour, background.Wait); err != nil || c.Offset() != 24*time.Hour {
			t.Fatalf("got the offset %v, %v", c.Offset(), err)
		}
		if len(fired) != 3 {
			t.Fatalf("%d timers have fired, want 3", len(fired))
		}
		got := []time.Duration{<-fired, <-fired, <-fired, <-fired}
		if want := []time.Duration{time.Hour, 2 * time.Hour, 3 * time.Hour, 25 * time.Hour}; !slices.Equal(got, want) {
			t.Errorf("the timers fired at %v, want %v", got, want)
		}
		if time.Since(start) != time.Hour {
			t.Errorf("the last timer took %v of real time, want an hour", time.Since(start))
		}
	})
}

func TestTimerThatFallsDueDuringAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, fired := NewClock(), make(chan bool)
		c.AfterFunc(0, func() { time.Sleep(time.Second) })
		c.AfterFunc(2*time.Minute+30*time.Second, func() { close(fired) })
		c.AfterFunc(time.Minute+time.Second, func() { time.Sleep(time.Hour) })
		synctest.Wait()
		if err := c.Advance(t.Context(), time.Second, func() { time.Sleep(time.Minute) }); err != nil {
			t.Fatal(err)
		}
		<-fired
	})
}

func TestAdvanceLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewClock()
		ctx, cancel := context.WithCancel(t.Context())
		c.AfterFunc(time.Hour, cancel)
		if err := c.Advance(ctx, MaxAdvance, func() {}); !errors.Is(err, context.Canceled) || c.Offset() != time.Hour {
			t.Errorf("got the offset %v, %v after a cancellation", c.Offset(), err)
		}
		for i := 1; i <= 10; i++ {
			if err := c.Advance(t.Context(), MaxAdvance, func() {}); (err != nil) != (i == 10) {
				t.Errorf("advance %d: %v", i, err)
			}
		}
	})
}
