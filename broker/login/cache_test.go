package login

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCacheEmptiesWithoutRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache(step{}, Cache{}, time.Now)
		if _, err := c.getOrFetch(func() (*User, error) { return &User{}, nil }, "key"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.entries) > 0 || c.sweepIsDue {
			t.Errorf("%d entries are left", len(c.entries))
		}
	})
}
