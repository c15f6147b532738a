package program

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartupStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := make(chan string, 1000)
		expect := func(count int, status string) {
			t.Helper()
			if synctest.Wait(); len(sent) != count {
				t.Fatalf("%d messages, want %d", len(sent), count)
			}
			for range count {
				if got := <-sent; got != "STATUS=waiting for "+status+"\nEXTEND_TIMEOUT_USEC=600000000" {
					t.Fatalf("sent %q", got)
				}
			}
		}
		ctx, terminate := context.WithCancel(t.Context())
		s := reportStartup(ctx, func(state string) { sent <- state })
		defer s.stop()
		time.Sleep(time.Hour)
		expect(361, "its stored data to be loaded")
		s.waitFor("n2:\nrefused")
		expect(1, "n2: refused")
		s.waitFor("n2:\nrefused")
		terminate()
		time.Sleep(time.Hour)
		expect(0, "")
	})
}
