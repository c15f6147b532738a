package streamproto_test

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// connectWithFrameMax connects through a pipe, and negotiates a frame size.
func (n *node) connectWithFrameMax(frameMax uint32) *client {
	ours, theirs := net.Pipe()
	n.server.ServeConn(theirs)
	c := &client{t: n.t, nc: ours}
	c.authenticate("PLAIN", plain("guest", "guest")).is(wire.OK)
	c.next(wire.Tune)
	c.send(command(wire.Tune | wire.Response).Uint32(frameMax).Uint32(0))
	c.call(c.request(wire.Open).Text("/")).is(wire.OK)
	return c
}

// TestFirstChunkContainsRequestedOffset subscribes in the middle of a batch that must be split. The Java
// client skips earlier messages only in the first chunk.
func TestFirstChunkContainsRequestedOffset(t *testing.T) {
	withVirtualTime(t, func(t *testing.T, n *node, publisher *client) {
		publisher.publish(0, 0, slices.Repeat([]string{strings.Repeat("x", 100)}, 500)...)
		c := n.connectWithFrameMax(8 << 10)
		defer c.nc.Close()
		for id, offset := range []uint64{250, 350, 450} {
			c.subscribe(uint8(id), "s", at(offset), 1).is(wire.OK)
			if chunk, _ := c.chunk(); offset < chunk.Offset || offset >= chunk.Offset+uint64(chunk.Records) {
				t.Errorf("the first chunk for offset %d has %d messages from %d", offset, chunk.Records, chunk.Offset)
			}
		}
	})
}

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

		c := n.connectWithFrameMax(frameMax)
		defer c.nc.Close()
		c.subscribe(0, "s", first, 1).is(wire.OK)
		for offset := 0; offset < len(want); c.send(credit(0, 1)) {
			chunk, bodies := c.chunk()
			testkit.Equal(t, "offset", chunk.Offset, uint64(offset))
			if size := len(chunk.Data[0]) + wire.DeliverOverhead; size > frameMax && len(bodies) > 1 {
				t.Fatalf("a frame with %d messages has %d bytes", len(bodies), size)
			}
			for _, body := range bodies {
				testkit.Equal(t, "body", body, want[offset])
				offset++
			}
			if offset > 30 { // from here on, the delivery releases its page in the middle of the batch
				time.Sleep(time.Minute)
				synctest.Wait()
			}
		}
	})
}
