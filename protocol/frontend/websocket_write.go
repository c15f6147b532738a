package frontend

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/gobwas/ws"
)

// AppendWebSocketHeader appends the header of a WebSocket message of size bytes. The caller must append the message
// before it unlocks the Writer, because the reader adds control frames. A text message must be valid UTF-8.
func AppendWebSocketHeader(dst []byte, text bool, size int) []byte {
	if text {
		return appendFrameHeader(dst, ws.OpText, size)
	}
	return appendFrameHeader(dst, ws.OpBinary, size)
}

// WrapWebSocket makes b[start:] one WebSocket message, by inserting a header before it.
func WrapWebSocket(b []byte, start int, text bool) []byte {
	var space [ws.MaxHeaderSize]byte
	header := AppendWebSocketHeader(space[:0], text, len(b)-start)
	b = append(b, header...)
	copy(b[start+len(header):], b[start:])
	copy(b[start:], header)
	return b
}

// appendFrameHeader appends the header of a final, unmasked frame. Package ws can only write one to an io.Writer.
func appendFrameHeader(dst []byte, op ws.OpCode, size int) []byte {
	first := 0x80 | byte(op)
	switch {
	case size < 126:
		return append(dst, first, byte(size))
	case size <= math.MaxUint16:
		return append(dst, first, 126, byte(size>>8), byte(size))
	}
	return binary.BigEndian.AppendUint64(append(dst, first, 127), uint64(size))
}

// closeWebSocket appends a close frame with status 1000, unless one was sent. Later output is dropped. The client's
// response makes Socket.Read return io.EOF. closeWebSocket does nothing if the connection does not use WebSocket.
func (c *Conn) closeWebSocket() {
	if c.IsWebSocket() {
		c.sendClose(ws.StatusNormalClosure, "")
	}
}

// sendClose ends the output with a close frame, which has no payload if code is 0.
func (c *Conn) sendClose(code ws.StatusCode, reason string) {
	var payload []byte
	if code != 0 {
		payload = ws.NewCloseFrameBody(code, reason)
	}
	c.out.seal(append(appendFrameHeader(nil, ws.OpClose, len(payload)), payload...))
}

// maxUnsentPongBytes bounds the output for a client that sends pings and does not read.
const maxUnsentPongBytes = 64 << 10

var errUnreadPongs = errors.New("the client sends pings but does not read the pongs")

// pongBacklog counts the pongs in the segment that a Writer is filling.
type pongBacklog struct {
	writes uint64 // Writer.writes, which identifies the segment
	bytes  int
}

// send appends a pong, or returns false if too many are unsent.
func (p *pongBacklog) send(w *Writer, payload []byte) bool {
	s := w.Lock()
	defer w.Unlock()
	if p.writes != w.writes {
		*p = pongBacklog{writes: w.writes}
	}
	size := 2 + len(payload)
	if p.bytes += size; p.bytes > maxUnsentPongBytes {
		return false
	}
	s.Extend(append(appendFrameHeader(s.b, ws.OpPong, len(payload)), payload...))
	w.idleMark += uint64(size) // the client's protocol does not see a pong, so it does not replace a heartbeat
	return true
}
