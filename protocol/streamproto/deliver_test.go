package streamproto_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// TestChunksFitInFrameMax reads the batches of a publisher that negotiated larger frames than the consumer.
func TestChunksFitInFrameMax(t *testing.T) {
	const frameMax = 8 << 10
	withVirtualTime(t, func(t *testing.T, n *node, publisher *client) {
		var want []string
		for i := range 100 {
			want = append(want, fmt.Sprint(i, strings.Repeat("x", 1000)))
		}
		want[50] = strings.Repeat("x", 2*frameMax) // cannot be split
		publisher.publish(0, 0, want...)

		ours, theirs := net.Pipe()
		defer ours.Close()
		n.server.ServeConn(theirs)
		c := &client{t: t, nc: ours}
		c.call(c.request(wire.PeerProperties).Count(0)).is(wire.OK)
		c.call(c.request(wire.SASLHandshake)).is(wire.OK)
		c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
		c.next(wire.Tune)
		c.send(command(wire.Tune | wire.Response).Uint32(frameMax).Uint32(0))
		c.call(c.request(wire.Open).Text("/")).is(wire.OK)
		c.subscribe(0, "s", first, 1).is(wire.OK)
		for offset := 0; offset < len(want); c.send(credit(0, 1)) {
			chunk, bodies := c.chunk()
			equal(t, "offset", chunk.Offset, uint64(offset))
			if size := len(chunk.Data[0]) + wire.DeliverOverhead; size > frameMax && len(bodies) > 1 {
				t.Fatalf("a frame with %d messages has %d bytes", len(bodies), size)
			}
			for _, body := range bodies {
				equal(t, "body", body, want[offset])
				offset++
			}
			if offset > 30 { // from here on, the delivery releases its page in the middle of the batch
				time.Sleep(time.Minute)
				synctest.Wait()
			}
		}
	})
}
