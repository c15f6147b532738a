package mqtt

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/gobwas/ws"
	"github.com/gobwas/ws/wsutil"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// webSocket sends each write as one frame, and reads the payloads of binary frames.
type webSocket struct {
	net.Conn
	op     ws.OpCode
	unread []byte
}

func (w *webSocket) Write(b []byte) (int, error) {
	return len(b), wsutil.WriteClientMessage(w.Conn, w.op, b)
}

func (w *webSocket) Read(b []byte) (int, error) {
	for len(w.unread) == 0 {
		header, err := ws.ReadHeader(w.Conn)
		switch {
		case err != nil:
			return 0, err
		case header.OpCode == ws.OpClose:
			return 0, io.EOF
		case header.OpCode != ws.OpBinary:
			return 0, errors.New("the broker sent a frame that is not binary")
		}
		if w.unread, err = io.ReadAll(io.LimitReader(w.Conn, header.Length)); err != nil {
			return 0, err
		}
	}
	n := copy(b, w.unread)
	w.unread = w.unread[n:]
	return n, nil
}

func (b *node) dialWebSocket(subprotocols ...string) (*m.Client, *webSocket) {
	b.t.Helper()
	conn, _, handshake, err := ws.Dialer{Protocols: subprotocols}.Dial(b.t.Context(), b.WebMQTTURL())
	if err != nil {
		b.t.Fatal(err)
	}
	w := &webSocket{Conn: conn, op: ws.OpBinary}
	c := m.New(b.t, w, b.version)
	want(b.t, "subprotocol", handshake.Protocol, "mqtt")
	return c, w
}

func TestWebSocketSubprotocol(t *testing.T) {
	covers{v311: "6.0.0-3 6.0.0-4", v5: "6.0.0-3 6.0.0-4"}.run(t, func(t *testing.T, b *node) {
		c, _ := b.dialWebSocket("chat", "mqttv3.1", "mqtt")
		c.Connect(connectPacket)
		for _, offered := range [][]string{nil, {"chat"}} {
			if conn, _, _, err := (ws.Dialer{Protocols: offered}).Dial(t.Context(), b.WebMQTTURL()); err == nil {
				conn.Close()
				t.Errorf("the subprotocols %q were accepted", offered)
			}
		}
	})
}

func TestPacketsAreIndependentOfWebSocketFrames(t *testing.T) {
	covers{v311: "6.0.0-2", v5: "6.0.0-2", v31: true}.run(t, func(t *testing.T, b *node) {
		var stream []byte
		for _, p := range []m.Packet{connectPacket, asFilter("t"), msg("t", long(200), 0)} {
			stream = append(stream, p.Encode(b.version)...)
		}
		for _, size := range []int{1, 7, len(stream)} {
			c, _ := b.dialWebSocket("mqtt")
			for rest := stream; len(rest) > 0; rest = rest[min(size, len(rest)):] {
				c.SendRaw(rest[:min(size, len(rest))])
			}
			wantNext(t, c, m.Connack, 0)
			wantNext(t, c, m.Suback, 1)
			want(t, "payload", c.Receive().Payload, long(200))
		}
	})
}

func TestWebSocketTextFrameClosesTheConnection(t *testing.T) {
	covers{v311: "6.0.0-1", v5: "6.0.0-1"}.run(t, func(t *testing.T, b *node) {
		c, w := b.dialWebSocket("mqtt")
		c.Connect(connectPacket).Subscribe("t", 0)
		w.op = ws.OpText
		c.Send(msg("t", "this packet is valid UTF-8", 0))
		for _, p := range c.ExpectClose() {
			want(t, "packet before the close", p.Type, m.Disconnect)
		}
	})
}
