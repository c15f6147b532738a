package amqp

import (
	"bytes"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// TestVersion8 covers AMQP 0-8, which Graphite's carbon and python3-amqplib use. The frames follow
// its specification.
func TestVersion8(t *testing.T) {
	for _, header := range []string{"AMQP\x01\x01\x08\x00", "AMQP\x01\x01\x09\x01"} {
		withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
			c := pipe(t, s)
			c.write([]byte(header))
			if start := want[*wire.ConnectionStart](c); start.VersionMajor != 8 || start.VersionMinor != 0 {
				t.Errorf("%q: version %d-%d", header, start.VersionMajor, start.VersionMinor)
			}
			c.send(0, &wire.ConnectionStartOk{Mechanism: "AMQPLAIN",
				Response: string(message.AppendTable(nil,
					message.Table{{Name: "LOGIN", Value: "guest"}, {Name: "PASSWORD", Value: "guest"}})[4:])})
			want[*wire.ConnectionTune](c)
			c.send(0, &wire.ConnectionTuneOk{ChannelMax: 2047, FrameMax: 131072}, &wire.ConnectionOpen{VirtualHost: "/"})
			want[*wire.ConnectionOpenOk](c)
			exact := func(request, reply string) {
				t.Helper()
				c.write([]byte(request))
				if _, payload, err := c.next(); err != nil || !bytes.Equal(payload, []byte(reply)) {
					t.Errorf("%q: the reply is %q, %v, want %q", request, payload, err, reply)
				}
			}
			exact("\x01\x00\x01\x00\x00\x00\x05\x00\x14\x00\x0a\x00\xce", "\x00\x14\x00\x0b") // channel.open
			c.send(1, &wire.AccessRequest{Realm: "/data"})
			want[*wire.AccessRequestOk](c)
			c.declare(1, "q")
			exact("\x01\x00\x01\x00\x00\x00\x0b\x00\x3c\x00\x14\x00\x01\x01q\x01c\x00\xce", "\x00\x3c\x00\x15\x01c") // basic.consume
			c.write(appendPublish(nil, 1, "q", []byte("hello")))
			tag := want[*wire.BasicDeliver](c).DeliveryTag
			if body := c.body(); string(body) != "hello" {
				t.Errorf("got %q", body)
			}
			c.send(1, &wire.BasicAck{DeliveryTag: tag})
			exact("\x01\x00\x00\x00\x00\x00\x0b\x00\x0a\x00\x3c\x00\xc8\x00\x00\x00\x00\x00\xce", "\x00\x0a\x00\x3d") // connection.close
			c.expectClosed()
		})
	}
}

// TestVersion8CloseUsesItsMethodID checks that connection.close has the method ID that AMQP 0-8
// assigns to it.
func TestVersion8CloseUsesItsMethodID(t *testing.T) {
	withFakeClock(t, Options{}, func(t *testing.T, s *Server) {
		c := pipe(t, s)
		c.write([]byte(version8Header))
		want[*wire.ConnectionStart](c)
		c.send(0, &wire.ConnectionStartOk{Mechanism: "PLAIN", Response: "\x00guest\x00guest"})
		want[*wire.ConnectionTune](c)
		c.send(0, &wire.ConnectionTuneOk{ChannelMax: 2047, FrameMax: 131072}, &wire.ConnectionOpen{VirtualHost: "/"})
		want[*wire.ConnectionOpenOk](c)
		c.send(1, &wire.QueueDeclare{Queue: "q"}) // no channel is open
		if _, payload, err := c.next(); err != nil || !bytes.HasPrefix(payload, []byte("\x00\x0a\x00\x3c\x01\xf8")) {
			t.Errorf("got %q, %v", payload, err)
		}
		c.write([]byte("\x01\x00\x00\x00\x00\x00\x04\x00\x0a\x00\x3d\xce")) // close-ok
		c.expectClosed()
	})
}
