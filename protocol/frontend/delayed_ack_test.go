package frontend

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestQuickAcksFollowADelay(t *testing.T) {
	for name, tc := range map[string]struct {
		silence time.Duration
		output  uint64 // writes during the silence, which would have carried the acknowledgement
		want    int
	}{
		"delayed":   {silence: 40 * time.Millisecond, want: quickAcksPerDelay},
		"busy":      {silence: time.Millisecond},
		"idle":      {silence: time.Second},
		"responded": {silence: 40 * time.Millisecond, output: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, _ := net.Pipe()
			c := &Conn{in: newSocket(near, nil), out: &Writer{}}
			c.beforeRead()
			time.Sleep(tc.silence)
			c.out.writes += tc.output
			c.beforeRead() // as after a wake-up
			acks := 0
			for range 2 * quickAcksPerDelay {
				c.afterRead()
				c.out.writes++
				if c.beforeRead(); c.delayedAcks.ackedAtWrites == c.out.writes {
					acks++
				}
			}
			testkit.Equal(t, name, acks, tc.want)
		})
	}
}
