package streamproto_test

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// FuzzConnection sends arbitrary bytes on a connection that has a publisher and two subscriptions. The
// server must end that connection, and must continue to serve another.
func FuzzConnection(f *testing.F) {
	for _, frame := range []wire.Frame{
		publishFrame(0, 1, "a", "b"), credit(0, 1), storeOffset("app", "s", 1), updated(2, last),
		command(wire.Publish).Uint8(0).Count(1).Uint64(1).Raw(subBatch(f, entries.Gzip, 1, "m")),
		command(wire.Subscribe).Uint32(1).Uint8(2).Text("s").OffsetSpec(at(1)).Uint16(1).Properties(properties("filter.0", "a")),
		command(wire.Create).Uint32(1).Text("t").Properties(properties("max-age", "1D")),
		command(wire.Delete).Uint32(1).Text("s"),
		command(wire.Metadata).Uint32(1).Texts([]string{"s", "t"}),
		command(wire.ResolveOffsetSpec).Uint32(1).Text("s").OffsetSpec(last),
	} {
		f.Add(frame.End())
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		n := startNode(t)
		c := n.connect()
		c.declare(0, "app", "s").is(wire.OK)
		c.subscribe(0, "s", first, 1).is(wire.OK)
		c.subscribe(1, "s", first, 1, inGroup...).is(wire.OK)
		_, _ = c.nc.Write(input) // the server may have closed the socket
		_ = c.nc.(*net.TCPConn).CloseWrite()
		testkit.Check(t, c.nc.SetReadDeadline(time.Now().Add(testkit.WaitLimit)))
		_, _ = io.Copy(io.Discard, c.nc) // ends with EOF or a reset
		testkit.Equal(t, "listed", n.view(c), nil)
		n.connect().create("other stream").is(wire.OK)
	})
}
