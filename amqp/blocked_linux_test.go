package amqp

import (
	"bytes"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
)

// TestDeadClientIsReleasedDuringAlarm checks that the deliveries of a client that dies with blocked
// publishes are requeued while the alarm lasts. They may be what keeps the alarm raised. Only Linux can
// detect a dead client without reading its socket.
func TestDeadClientIsReleasedDuringAlarm(t *testing.T) {
	for _, k := range []struct {
		name      string
		heartbeat uint16
		publishes int // of 10,000 bytes each
		closes    bool
		arrive    bool // the publishes arrive after the alarm
	}{
		{"closed after few publishes", 0, 5, true, true},
		// The unread rest, and the FIN after it, fit into any system's socket buffer.
		{"closed after more than the server reads", 0, 16, true, true},
		{"closed with unsent data", 1, 5000, true, false},
		{"hangs", 1, 15, false, false},
	} {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel() // the cases wait for heartbeats
			s := startServer(t, Options{})
			results := bytes.Repeat(appendPublish(nil, 1, "results", make([]byte, 10_000)), k.publishes)
			c := startBlockedWorker(t, s, k.heartbeat)
			sent := make(chan int)
			go func() { // ends with the socket at the latest
				n, _ := c.nc.Write(results)
				sent <- n
			}()
			want[*wire.ConnectionBlocked](c)
			if k.arrive {
				<-sent
			}
			if k.closes {
				c.nc.Close()
			}
			other := takeOverWork(t, s)
			s.opt.Broker.Alarms.Set(broker.DiskAlarm, false)
			if !k.arrive {
				if n := <-sent; k.closes && n == len(results) {
					t.Error("the server has read everything")
				}
				return
			}
			other.send(1, &wire.BasicConsume{Queue: "results"})
			want[*wire.BasicConsumeOk](other)
			for range k.publishes {
				want[*wire.BasicDeliver](other)
				other.body()
			}
		})
	}
}
