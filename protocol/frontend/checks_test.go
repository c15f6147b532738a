package frontend

import (
	"net"
	"testing"
	"time"
)

func TestHeartbeatChecks(t *testing.T) {
	cases := []struct {
		name    string
		seconds time.Duration
		heard   []bool // before each check, half an interval apart
		dead    int    // the check that finds the client dead; 0 if none does
	}{
		{"off", 0, []bool{false, false, false, false, false, false, false, false}, 0},
		{"silent from the start", 10, []bool{false, false, false, false}, 4},
		{"silent after one frame", 10, []bool{true, false, false, false, false}, 5},
		{"a frame just in time", 10, []bool{false, false, false, true, false, false, false, true}, 0},
		{"always sending", 10, []bool{true, true, true, true, true, true, true, true}, 0},
	}
	for _, k := range cases {
		t.Run(k.name, func(t *testing.T) {
			near, _ := net.Pipe()
			c, interval := bareConn(t, near), k.seconds*time.Second
			c.SetHeartbeats(0, interval, nil)
			now, dead := c.heartbeat.nextCheck, 0
			for i, heard := range k.heard {
				c.in.heard = heard
				if next, err := c.checkHeartbeats(now.Add(-time.Millisecond)); next != now || err != nil {
					t.Errorf("check %d is due too early", i+1)
				}
				_, err := c.checkHeartbeats(now)
				if now = now.Add(interval / 2); err != nil && dead == 0 {
					dead = i + 1
				}
			}
			if dead != k.dead {
				t.Errorf("dead at check %d, want %d", dead, k.dead)
			}
		})
	}
}
